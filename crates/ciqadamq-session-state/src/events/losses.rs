//! Tells the backend of each session's first lost message since it last went online or offline.
//!
//! A loss waits in the state until its event finds room, so reporting it never drops anything.

use super::event::{EventTopic, Loss};
use crate::apply::Apply;
use crate::store::{COPY_BYTES, Demand, Quota};
use crate::{
    DiscardCause, HolderKind, LossReason, Matches, Message, PayloadId, QoS, SessionId, Usage, UserEvent, streams,
};

/// Losses that wait beyond one for each session. They are those of sessions that have ended.
const SURPLUS_MAX: usize = 100_000;

/// What the current change has dropped at QoS 1 and 2.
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

impl Apply<'_> {
    /// Records the losses that the current change has collected so far.
    pub(crate) fn note_losses(&mut self) {
        let Some(Losses { sessions, streams }) = self.out.losses.as_mut().map(std::mem::take) else { return };
        for (client_id, reason) in sessions {
            if let Some(&id) = self.index.clients.get(&client_id) {
                self.note_loss(id, reason);
            }
        }
        for (filter, payload, reason) in streams {
            if streams::record_loss(self, &filter, payload, reason) {
                self.data.reports.audits.insert(filter);
            }
        }
    }

    pub(crate) fn note_loss(&mut self, id: SessionId, reason: LossReason) {
        let session = self.data.sessions.get(&id).filter(|session| !session.standing.has_lost);
        let Some(session) = session.filter(|_| self.out.losses.is_some()) else { return };
        let is_wanted = |userid: &&str| self.index.has_match(&EventTopic::Dropped.of(userid));
        let Some(userid) = session.owner.userid.as_deref().filter(is_wanted) else { return };
        let loss = Loss { userid: userid.into(), client_id: session.client_id.clone(), reason, at: self.now };
        let losses = &mut self.data.reports.losses;
        if losses.len() >= self.data.sessions.len() + SURPLUS_MAX {
            self.out.trace(HolderKind::User, userid, DiscardCause::BackendFull, 1);
        } else if !losses.contains_key(&id) {
            losses.insert(id, loss);
        }
        if let Some(session) = self.data.sessions.get_mut(&id) {
            session.standing.has_lost = true;
        }
    }

    /// Lets a session whose connection has ended report its next loss, also if it has lost messages while it was online.
    pub(crate) fn renew_loss_report(&mut self, id: SessionId) {
        if !self.data.rules.renews_loss_reports {
            return;
        }
        self.note_losses();
        if let Some(session) = self.data.sessions.get_mut(&id) {
            session.standing.has_lost = false;
        }
    }

    /// Notes a loss if a stream has dropped a message that the session had not read. Call it before the cursor moves.
    pub(crate) fn check_stream_loss(&mut self, id: SessionId) {
        if self.out.losses.is_none() {
            return;
        }
        let streams = &self.data.streams;
        let is_behind = |session: &&crate::Session| session.cursor < streams.newest && !session.standing.has_lost;
        let Some(session) = self.data.sessions.get(&id).filter(is_behind) else { return };
        let mut losses = session.acknowledged_filters().filter_map(|filter| streams.by_filter.get(filter)?.loss);
        let missed = losses.find(|loss| session.cursor < loss.payload && session.attach_epoch.0 <= loss.last_id);
        drop(losses);
        if let Some(loss) = missed {
            self.note_loss(id, loss.reason);
        }
    }

    /// Checks the offline readers of the streams that have dropped unread messages, until the entry's budget is spent.
    pub(crate) fn audit_streams(&mut self) {
        while self.budget > 0
            && let Some(filter) = self.data.reports.audits.first().cloned()
        {
            self.spend(1);
            match streams::next_unchecked_reader(self, &filter) {
                Some(reader) => self.check_stream_loss(reader),
                None => drop(self.data.reports.audits.remove(&filter)),
            }
        }
    }

    /// Publishes the events of waiting losses, until the entry's budget is spent or there is no room.
    pub(crate) fn publish_losses(&mut self) {
        self.data.reports.are_losses_blocked = false;
        while self.budget > 0
            && let Some((id, loss)) = self.first_loss()
        {
            self.spend(1);
            let Loss { userid, client_id, reason, at } = loss;
            let event = UserEvent::Dropped { userid, client_id, reason, at };
            let expiry_secs = self.data.policy.message_expiry_secs;
            if self.event_message(&event, expiry_secs).is_some_and(|message| !self.has_room_for(&message)) {
                self.data.reports.are_losses_blocked = true;
                return;
            }
            self.data.reports.losses.remove(&id);
            self.publish_user_event(&event, expiry_secs);
        }
    }

    pub(crate) fn first_loss(&self) -> Option<(SessionId, Loss)> {
        self.data.reports.losses.iter().next().map(|(id, loss)| (*id, loss.clone()))
    }

    /// Whether the store, the groups and the named queues take an event without dropping anything.
    pub(crate) fn has_room_for(&self, event: &Message) -> bool {
        let matches = self.index.matches(self.data, &event.topic, "");
        let Matches { route, streams, queues, .. } = &matches;
        let copies = route.recipients.len() + route.shares.len() + streams.len() + queues.len();
        let usage = Usage { messages: 1, bytes: u64::from(event.size.get()) + copies as u64 * COPY_BYTES };
        let is_for_online = self.are_all_online(&matches, event.qos);
        let demand = Demand { is_for_online, ..Demand::new(usage, Quota::Event) };
        let room = self.room(Quota::Event);
        let mut shares = route.shares.iter().chain(queues).filter_map(|id| self.data.shares.get(id));
        let is_blocked = shares.any(|share| {
            let must_drop = !room.keeps_all(share.kind()) && room.is_full(share.backlog.load(), share.kind());
            must_drop || room.is_closed(share)
        });
        copies == 0 || !is_blocked && self.fits(&demand, demand.reserve_tenths())
    }
}
