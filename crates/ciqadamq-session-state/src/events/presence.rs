//! Follows the users' connections, and publishes their presence.

use super::publication::{PendingEvent, publish_user_event};
use super::user_event::Absence;
use crate::apply::Apply;
use crate::state::{Data, Index};
use crate::timers::Timer;
use crate::types::after;
use crate::{Millis, UserEvent};

/// A connection that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Visit {
    pub(crate) began: Millis,
    /// The time of its last packet, as far as that is known.
    pub(crate) last_seen: Millis,
    /// The least time that its user stays online.
    pub(crate) grace_secs: u32,
}

pub(crate) fn device_connected(cx: &mut Apply<'_>, userid: &str) {
    if cx.index.presence.edit().add_device(userid) > 1 || !cx.data.rules.tracks_presence {
        return;
    }
    let absence = take_absence(cx, userid);
    let is_announced = absence.is_none_or(|absence| absence.announce_at.is_none());
    let mut at = cx.now;
    // The times of a user's events rise strictly, also within one millisecond.
    if let Some(Absence { since, .. }) = absence.filter(|_| cx.data.rules.orders_presence_times) {
        at = at.max(since.saturating_add(1));
        let earliest_absence = if is_announced { at.saturating_add(1) } else { since };
        if earliest_absence > cx.now + 1 {
            cx.data.reports.edit().seen.insert(userid.into(), earliest_absence);
        }
    }
    if is_announced {
        publish_presence(cx, userid, true, at);
    }
}

/// The event waits at least for the end of the change, in which a takeover attaches the next connection.
pub(crate) fn device_left(cx: &mut Apply<'_>, userid: &str, visit: Visit) {
    let has_other_devices = cx.index.presence.edit().remove_device(userid) > 0;
    let mut since = visit.last_seen;
    if cx.data.rules.orders_presence_times {
        let seen = cx.data.reports.edit().seen.remove(userid).unwrap_or(Millis::MIN);
        since = since.max(seen).max(visit.began.saturating_add(1));
        if has_other_devices {
            cx.data.reports.edit().seen.insert(userid.into(), since);
        }
    }
    if has_other_devices || !cx.data.rules.tracks_presence {
        return;
    }
    let announce_at = after(cx.now, visit.grace_secs.max(cx.data.settings.presence_grace_secs));
    set_absence(cx, userid, Absence { since, announce_at: Some(announce_at) });
    cx.departed_users.push(userid.into());
}

/// Announces or forgets an absent user, if that is due.
pub(crate) fn check_absence(cx: &mut Apply<'_>, userid: &str) {
    if cx.data.absences.get(userid).is_none_or(|absence| absence.deadline() > cx.now) {
        return;
    }
    if let Some(Absence { since, announce_at: Some(_) }) = take_absence(cx, userid) {
        set_absence(cx, userid, Absence { since, announce_at: None });
        publish_presence(cx, userid, false, since);
    }
}

/// A user in its grace period goes offline at once.
pub(crate) fn forget_presence(cx: &mut Apply<'_>, userid: &str) {
    if let Some(Absence { since, announce_at: Some(_) }) = take_absence(cx, userid) {
        publish_presence(cx, userid, false, since);
    }
}

fn publish_presence(cx: &mut Apply<'_>, userid: &str, online: bool, at: Millis) {
    if !cx.index.has_event_takers() {
        return;
    }
    let event = UserEvent::Presence { userid: userid.into(), online, at };
    if cx.data.rules.defers_presence_events {
        cx.pending_events.push_back(PendingEvent::User(event));
    } else {
        publish_user_event(cx, &event, cx.data.settings.message_expiry_secs);
    }
}

fn set_absence(cx: &mut Apply<'_>, userid: &str, absence: Absence) {
    index_absence(cx.index, userid, absence);
    cx.data.absences.edit().insert(userid.into(), absence);
}

fn take_absence(cx: &mut Apply<'_>, userid: &str) -> Option<Absence> {
    let absence = cx.data.absences.edit().remove(userid)?;
    cx.index.timers.cancel(Timer::Absence(userid.into()), absence.deadline());
    cx.index.presence.edit().remove_absence(userid);
    Some(absence)
}

fn index_absence(index: &mut Index, userid: &str, absence: Absence) {
    index.timers.set(Timer::Absence(userid.into()), absence.deadline());
    index.presence.edit().set_absence(userid, absence);
}

/// Derives the users' presence from a snapshot.
pub(crate) fn index_presence(data: &Data, index: &mut Index) {
    data.absences.iter().for_each(|(userid, absence)| index_absence(index, userid, *absence));
    for session in data.sessions.values().filter(|session| session.link.is_some()) {
        session.owner.userid.as_ref().inspect(|userid| _ = index.presence.edit().add_device(userid));
    }
}
