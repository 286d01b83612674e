//! The end of connections and sessions: detach, revocation and deadlines.

use ciqadamq_core::Revision;

use crate::apply::Apply;
use crate::events::Visit;
use crate::timers::Timer;
use crate::types::after;
use crate::{
    CloseReason, Detach, DiscardCause, DropReason, Effect, EndReason, Epoch, Leave, LossReason, Millis, Notice, QoS,
    Session, SessionId, StreamNotice, amqp, delayed, events, retained, streams,
};

/// How long a user stays online for a login that is taking over their last connection.
const SUCCESSOR_WAIT_SECS: u32 = 5;
/// How long a revocation refuses logins that a lagging user directory has accepted.
const REVOCATION_SECS: u32 = 3600;

impl Apply<'_> {
    pub(crate) fn detach(&mut self, id: SessionId, leave: Leave) {
        let detach = leave.detach;
        self.unlink(id, leave, self.now);
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        self.out.unused.extend(session.will.take_if(|_| !detach.publish_will).map(|will| will.payload));
        if session.expiry_secs > 0 {
            session.expiry_secs = detach.expiry_secs.unwrap_or(session.expiry_secs);
        }
        if session.expiry_secs == 0 {
            return self.end(id, EndReason::Detached, true);
        }
        if detach.truncate {
            let reader = session.reader();
            session.keeps_backlog = false;
            let len_max = self.limits.queue_messages;
            let dropped = match self.data.rules.truncates_by_class {
                true => session.backlog.drop_while(|load| load.messages > len_max.into()),
                false => session.backlog.truncate(len_max as usize),
            };
            self.out.discard(Some(&session.client_id), dropped, DropReason::QueueFull);
            streams::move_reader(self, id, reader);
        }
        self.check_deadlines(id);
    }

    /// Takes a session offline without its node, which may have sent the whole window.
    pub(crate) fn close(&mut self, id: SessionId, reason: CloseReason) {
        self.close_at(id, reason, self.now);
    }

    pub(crate) fn close_at(&mut self, id: SessionId, reason: CloseReason, since: Millis) {
        if let Some((process, connection)) = self.data.sessions.get(&id).and_then(|session| session.connection()) {
            self.out.effects.addressed.push((process, Effect::Close(connection, reason)));
            let leave = Leave { detach: Detach::default(), unsent: u64::MAX, has_successor: false, idle_millis: 0 };
            self.unlink(id, leave, since);
        }
    }

    pub(crate) fn unlink(&mut self, id: SessionId, leave: Leave, since: Millis) {
        let epoch = Epoch(self.data.next_id());
        let lags = streams::lags(self, id);
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        let reader = session.reader();
        let Some(link) = session.link.take() else { return };
        self.index.connections.remove(&(link.process, session.epoch));
        let visit = Visit {
            began: session.since,
            last_seen: since.saturating_sub(leave.idle_millis.into()),
            grace_secs: if leave.has_successor { SUCCESSOR_WAIT_SECS } else { 0 },
        };
        session.epoch = epoch;
        session.since = since;
        session.keeps_backlog = lags;
        if self.data.wills.contains_key(&session.client_id) {
            // The connection was still waiting for its predecessor's Will, so it was never accepted.
            self.out.unused.extend(session.will.take().map(|will| will.payload));
        }
        for share in session.shares.iter() {
            if let Some(share) = self.data.shares.edit().get_mut(share) {
                share.online.remove(&id);
            }
        }
        if let Some(userid) = session.owner.userid.clone() {
            events::device_left(self, &userid, visit);
        }
        streams::move_reader(self, id, reader);
        events::check_stream_loss(self, id);
        events::renew_loss_report(self, id);
        self.take_back(id, &link, leave.unsent.max(link.start));
        amqp::leave_queues(self, id);
        if !self.index.watched.is_empty() {
            self.departed_sessions.push(id);
        }
    }

    pub(crate) fn end(&mut self, id: SessionId, reason: EndReason, publish_will: bool) {
        self.close(id, CloseReason::Administrative);
        if publish_will {
            // The end of the session cuts the Will Delay Interval short (MQTT-3.1.3-9).
            self.make_will_due(id);
        }
        match reason {
            EndReason::Expired if self.has_unacknowledged(id) => {
                events::note_loss(self, id, LossReason::SessionExpired)
            }
            // Its messages cause no push event.
            EndReason::Revoked | EndReason::Deleted => drop(events::leave_watches(self, id)),
            _ => {}
        }
        let unread = streams::skip_unread(self, id);
        if unread > 0 {
            self.out.notify(StreamNotice::Ended(unread, reason));
            self.trace_session(id, DiscardCause::Ended, unread);
        }
        while let Some(last) = self.data.sessions.get(&id).and_then(|session| session.subscriptions.last()) {
            if !self.unsubscribe(id, &last.key.clone()) {
                break;
            }
        }
        let Some(session) = self.data.sessions.remove(&id) else { return };
        self.index.remove_session(&session);
        let Session { client_id, owner, details, will, mut window, mut backlog, .. } = session;
        self.out.unused.extend(will.map(|will| will.payload));
        self.out.unused.extend(window.extract(|slot| slot.is_received).iter().map(|slot| slot.delivery.payload));
        let left = window.extract(|_| true).into_iter().map(|slot| slot.delivery).chain(backlog.truncate(0));
        self.out.discard(Some(&client_id), left, DropReason::Ended);
        self.out.tell(Effect::Notice(Notice::Ended { client_id, owner, details, reason }));
    }

    pub(crate) fn revoke(&mut self, username: &str, before: Revision, clear_retained: bool) {
        let until = after(self.now, REVOCATION_SECS);
        let floor = self.forget_revocation(username).map_or(before, |earlier| earlier.max(before));
        self.data.revocations.insert(username.into(), (floor, until));
        self.index.timers.set(Timer::Revocation(username.into()), until);

        for id in self.index.sessions_of(self.data, username).map(|session| session.id).collect::<Vec<_>>() {
            if self.data.sessions.get(&id).is_some_and(|session| session.owner.is_revoked_by(username, before)) {
                self.end(id, EndReason::Revoked, false);
            }
        }
        if clear_retained {
            delayed::remove_delayed_of(self, username, before);
        }
        let wills = self.data.wills.iter().filter(|(_, will)| will.owner.is_revoked_by(username, before));
        for client_id in wills.map(|(client_id, _)| client_id.clone()).collect::<Vec<_>>() {
            self.clear_will(&client_id);
        }
        for topic in self.index.retained_by_user.get(username).filter(|_| clear_retained).cloned().unwrap_or_default() {
            let owner = self.data.retained.get(&topic).and_then(|retained| retained.owner.as_ref());
            if owner.is_some_and(|owner| owner.is_revoked_by(username, before)) {
                retained::clear_retained(self, &topic);
            }
        }
    }

    /// Returns the first login revision that was valid.
    pub(crate) fn forget_revocation(&mut self, username: &str) -> Option<Revision> {
        let (floor, until) = self.data.revocations.remove(username)?;
        self.index.timers.cancel(Timer::Revocation(username.into()), until);
        Some(floor)
    }

    /// Acts on a session's deadlines that have passed, and schedules the next one.
    pub(crate) fn check_deadlines(&mut self, id: SessionId) {
        let Some(session) = self.data.sessions.get_mut(&id) else { return };
        if session.expires_at() <= self.now {
            return self.end(id, EndReason::Expired, true);
        }
        self.out.discard(Some(&session.client_id), session.backlog.expire(self.now), DropReason::Expired);
        if session.will_at() <= self.now {
            self.make_will_due(id);
        }
    }

    /// Whether a loss would be reported, and the session has QoS 1 or 2 messages of its own that its client has not got.
    pub(crate) fn has_unacknowledged(&self, id: SessionId) -> bool {
        let Some(session) = self.data.sessions.get(&id).filter(|_| self.out.losses.is_some()) else { return false };
        let sent = session.window.slots().iter().filter(|slot| !slot.is_received).map(|slot| slot.delivery.clone());
        let mut own = sent.chain(session.backlog.items().iter()).filter(|delivery| !delivery.is_shared());
        let mut streams = session.acknowledged_filters().filter_map(|filter| self.data.streams.by_filter.get(filter));
        own.any(|delivery| delivery.qos != QoS::AtMostOnce)
            || streams.any(|stream| stream.lanes[1].after(session.cursor).len() > 0)
    }

    pub(crate) fn suspend(&mut self, id: SessionId, is_suspended: bool) {
        if let Some(session) = self.data.sessions.get_mut(&id) {
            session.standing.is_suspended = is_suspended;
        }
        if is_suspended {
            events::leave_watches(self, id);
        }
    }

    /// The work of taking a session offline, or of ending it.
    pub(crate) fn cost_of(&self, id: SessionId) -> usize {
        const SESSION_COST: usize = 4;
        let parts = |session: &Session| session.subscriptions.len() + session.queued() + session.in_flight().len();
        SESSION_COST + self.data.sessions.get(&id).map_or(0, parts)
    }
}
