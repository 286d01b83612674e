//! Tells the backend of each session's first lost message since it last went online or offline.
//!
//! A loss waits in the state until its event finds room, so reporting it never drops anything.

use ciqadamq_core::EventKind;

use super::event::Loss;
use super::publication::{event_message, publish_user_event};
use crate::apply::Apply;
use crate::sessions::QueueRef;
use crate::store::{Demand, Quota};
use crate::{
    DiscardCause, HolderKind, LossReason, Matches, Message, PayloadId, QoS, SessionId, Usage, UserEvent, gaps, publish,
    sessions, store, streams,
};

/// The most waiting losses beyond one for each session. The surplus comes from sessions that have ended.
const SURPLUS_MAX: usize = 100_000;

/// The messages that the current change has dropped at QoS 1 and 2.
#[derive(Default)]
pub(crate) struct Losses {
    /// By Client Identifier.
    sessions: Vec<(Box<str>, LossReason)>,
    /// By filter.
    streams: Vec<(Box<str>, PayloadId, LossReason)>,
}

impl Losses {
    pub(crate) fn of_session(&mut self, client_id: &str, qos: QoS, reason: LossReason) {
        if qos != QoS::AtMostOnce && self.sessions.last().is_none_or(|(last, _)| **last != *client_id) {
            self.sessions.push((client_id.into(), reason));
        }
    }

    pub(crate) fn of_stream(&mut self, filter: &str, qos: QoS, payload: PayloadId, reason: LossReason) {
        if qos != QoS::AtMostOnce {
            self.streams.push((filter.into(), payload, reason));
        }
    }
}

/// Records the losses that the current change has collected so far.
pub(crate) fn note_losses(cx: &mut Apply<'_>) {
    let Some(Losses { sessions, streams }) = cx.out.losses.as_mut().map(std::mem::take) else { return };
    for (client_id, reason) in sessions {
        if let Some(&id) = cx.index.clients.get(&client_id) {
            note_loss(cx, id, reason);
        }
    }
    for (filter, payload, reason) in streams {
        if streams::record_loss(cx, &filter, payload, reason) {
            cx.data.reports.edit().audits.insert(filter);
        }
    }
}

pub(crate) fn note_loss(cx: &mut Apply<'_>, id: SessionId, reason: LossReason) {
    let session = cx.data.sessions.get(&id).filter(|session| !session.standing.has_lost);
    let Some(session) = session.filter(|_| cx.out.losses.is_some()) else { return };
    let is_wanted = |userid: &&str| cx.index.has_match(&EventKind::Dropped.topic(userid));
    let Some(userid) = session.owner.userid.as_deref().filter(is_wanted) else { return };
    let loss = Loss { userid: userid.into(), client_id: session.client_id.clone(), reason, at: cx.now };
    let losses = &mut cx.data.reports.edit().losses;
    if losses.len() >= cx.data.sessions.len() + SURPLUS_MAX {
        cx.out.trace(HolderKind::User, userid, DiscardCause::BackendFull, 1);
    } else if !losses.contains_key(&id) {
        losses.insert(id, loss);
    }
    sessions::set_has_lost(cx, id, true);
}

/// Lets a session whose connection has ended report its next loss, also if it has lost messages while it was online.
pub(crate) fn renew_loss_report(cx: &mut Apply<'_>, id: SessionId) {
    if !cx.data.rules.renews_loss_reports {
        return;
    }
    note_losses(cx);
    sessions::set_has_lost(cx, id, false);
}

/// Notes a loss if a stream has dropped a message that the session had not read. Call it before the cursor moves.
pub(crate) fn check_stream_loss(cx: &mut Apply<'_>, id: SessionId) {
    gaps::check_streams(cx, id);
    if cx.out.losses.is_none() {
        return;
    }
    let streams = &cx.data.streams;
    let is_behind = |session: &&crate::Session| session.cursor < streams.newest && !session.standing.has_lost;
    let Some(session) = cx.data.sessions.get(&id).filter(is_behind) else { return };
    let mut losses = session.acknowledged_filters().filter_map(|filter| streams.by_filter.get(filter)?.loss);
    let missed = losses.find(|loss| session.cursor < loss.payload && session.attach_epoch.0 <= loss.last_id);
    drop(losses);
    if let Some(loss) = missed {
        note_loss(cx, id, loss.reason);
    }
}

/// Checks the offline readers of the streams that have dropped unread messages, until the entry's budget is spent.
pub(crate) fn audit_streams(cx: &mut Apply<'_>) {
    while cx.budget > 0
        && let Some(filter) = cx.data.reports.audits.first().cloned()
    {
        cx.spend(1);
        match streams::next_unchecked_reader(cx, &filter) {
            Some(reader) => check_stream_loss(cx, reader),
            None => drop(cx.data.reports.edit().audits.remove(&filter)),
        }
    }
}

/// Publishes the events of waiting losses, until the entry's budget is spent or there is no room.
pub(crate) fn publish_losses(cx: &mut Apply<'_>) {
    cx.data.reports.edit().are_losses_blocked = false;
    while cx.budget > 0
        && let Some((id, loss)) = first_loss(cx)
    {
        cx.spend(1);
        let Loss { userid, client_id, reason, at } = loss;
        let event = UserEvent::Dropped { userid, client_id, reason, at };
        let expiry_secs = cx.data.settings.message_expiry_secs;
        if event_message(cx, &event, expiry_secs).is_some_and(|message| !has_room_for(cx, &message)) {
            cx.data.reports.edit().are_losses_blocked = true;
            return;
        }
        cx.data.reports.edit().losses.remove(&id);
        publish_user_event(cx, &event, expiry_secs);
    }
}

fn first_loss(cx: &Apply<'_>) -> Option<(SessionId, Loss)> {
    cx.data.reports.losses.iter().next().map(|(id, loss)| (*id, loss.clone()))
}

/// Whether the store, the groups and the named queues take an event without dropping anything.
fn has_room_for(cx: &Apply<'_>, event: &Message) -> bool {
    let matches = cx.index.matches(cx.data, &event.topic, "");
    let Matches { route, queues, .. } = &matches;
    let copies = matches.copies();
    let usage = Usage::of(event.size.get()) + Usage::of_copies(copies as u64);
    let is_for_online = publish::are_all_online(cx, &matches, event.qos);
    let demand = Demand { is_for_online, ..Demand::new(usage, Quota::Event) };
    let room = store::room(cx, Quota::Event);
    let mut shares = route.shares.iter().chain(queues).filter_map(|id| cx.data.shares.get(id));
    let is_blocked = shares.any(|share| {
        let must_drop = !room.keeps_all(share.kind()) && room.is_full(share.backlog.load(), share.kind());
        must_drop || room.is_closed(QueueRef::Share(share))
    });
    copies == 0 || !is_blocked && store::fits(cx, &demand, demand.reserve_tenths())
}
