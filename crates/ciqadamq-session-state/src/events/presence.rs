//! Follows the users' connections, and publishes their presence.

use super::publication::PendingEvent;
use super::user_event::Absence;
use crate::apply::Apply;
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

impl Apply<'_> {
    pub(crate) fn device_connected(&mut self, userid: &str) {
        if self.index.presence.add_device(userid) > 1 || !self.data.rules.tracks_presence {
            return;
        }
        let absence = self.take_absence(userid);
        let is_announced = absence.is_none_or(|absence| absence.announce_at.is_none());
        let mut at = self.now;
        // The times of a user's events rise strictly, also within one millisecond.
        if let Some(Absence { since, .. }) = absence.filter(|_| self.data.rules.orders_presence_times) {
            at = at.max(since.saturating_add(1));
            let earliest_absence = if is_announced { at.saturating_add(1) } else { since };
            if earliest_absence > self.now + 1 {
                self.data.reports.seen.insert(userid.into(), earliest_absence);
            }
        }
        if is_announced {
            self.publish_presence(userid, true, at);
        }
    }

    /// The event waits at least for the end of the change, in which a takeover attaches the next connection.
    pub(crate) fn device_left(&mut self, userid: &str, visit: Visit) {
        let has_other_devices = self.index.presence.remove_device(userid) > 0;
        let mut since = visit.last_seen;
        if self.data.rules.orders_presence_times {
            let seen = self.data.reports.seen.remove(userid).unwrap_or(Millis::MIN);
            since = since.max(seen).max(visit.began.saturating_add(1));
            if has_other_devices {
                self.data.reports.seen.insert(userid.into(), since);
            }
        }
        if has_other_devices || !self.data.rules.tracks_presence {
            return;
        }
        let announce_at = after(self.now, visit.grace_secs.max(self.data.policy.presence_grace_secs));
        self.set_absence(userid, Absence { since, announce_at: Some(announce_at) });
        self.departed_users.push(userid.into());
    }

    /// Announces or forgets an absent user, if that is due.
    pub(crate) fn check_absence(&mut self, userid: &str) {
        if self.data.absences.get(userid).is_none_or(|absence| absence.deadline() > self.now) {
            return;
        }
        if let Some(Absence { since, announce_at: Some(_) }) = self.take_absence(userid) {
            self.set_absence(userid, Absence { since, announce_at: None });
            self.publish_presence(userid, false, since);
        }
    }

    /// A user in its grace period goes offline at once.
    pub(crate) fn forget_presence(&mut self, userid: &str) {
        if let Some(Absence { since, announce_at: Some(_) }) = self.take_absence(userid) {
            self.publish_presence(userid, false, since);
        }
    }

    pub(crate) fn publish_presence(&mut self, userid: &str, online: bool, at: Millis) {
        if !self.index.has_event_takers() {
            return;
        }
        let event = UserEvent::Presence { userid: userid.into(), online, at };
        if self.data.rules.defers_presence_events {
            self.pending_events.push_back(PendingEvent::User(event));
        } else {
            self.publish_user_event(&event, self.data.policy.message_expiry_secs);
        }
    }

    pub(crate) fn set_absence(&mut self, userid: &str, absence: Absence) {
        self.index.add_absence(userid, absence);
        self.data.absences.insert(userid.into(), absence);
    }

    pub(crate) fn take_absence(&mut self, userid: &str) -> Option<Absence> {
        let absence = self.data.absences.remove(userid)?;
        self.index.remove_absence(userid, absence);
        Some(absence)
    }
}
