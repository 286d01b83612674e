//! The messages of named queues: their limits, their expiry, and what connections do with them.
//!
//! [`Apply::dispatch`] hands them out, as it does a group's.

use super::{Apply, Quota};
use crate::room::Room;
use crate::session::Share;
use crate::types::after_millis;
use crate::{Delivery, DropReason, Flow, Matches, QoS, Refusal, SessionId, ShareId};

/// How a message enters its queues.
#[derive(Clone, Copy)]
pub(super) struct Entering {
    pub(super) expiry_millis: Option<u64>,
    /// Its publisher learns of a refusal. Otherwise a queue that rejects it drops its own copy.
    pub(super) is_refusable: bool,
}

impl Apply<'_> {
    /// Refuses a message that a named queue rejects, or that one of the backend's queues has no room for.
    pub(super) fn check_queue_limits(&self, matches: &Matches, size: u32, quota: Quota) -> Result<(), Refusal> {
        let mut shares = matches.queues.iter().chain(&matches.route.shares).filter_map(|id| self.data.shares.get(id));
        let refuses = |share: &Share| rejects(share, size, &self.room(quota));
        if shares.any(refuses) { Err(Refusal::StoreFull) } else { Ok(()) }
    }

    /// A queue keeps a message until it is settled, whatever its QoS.
    pub(super) fn enqueue_named(&mut self, id: ShareId, delivery: &Delivery, entering: Entering, room: &Room) {
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        let ttl = share.queue.as_ref().and_then(|queue| queue.settings.message_ttl_millis);
        // With a limit of 0, a consumer that has credit now still gets it.
        let lifetime = ttl.into_iter().chain(entering.expiry_millis).min().map(|millis| millis.max(1));
        let copy =
            Delivery { expires_at: after_millis(self.now, lifetime), ..delivery.with(QoS::AtLeastOnce, false, &[]) };
        self.index.payloads.hold(copy.payload, copy.size);
        if rejects(share, copy.size, room) {
            return self.out.discard(None, [copy], DropReason::QueueFull);
        }
        let kind = share.kind();
        // Its length is limited only by its own settings, which `dispatch` applies.
        self.out.discard(None, room.push(&mut share.backlog, copy, kind), DropReason::QueueFull);
        self.changed_shares.insert(id);
    }

    /// Gives a session the next message that has not expired.
    pub(super) fn assign_next(&mut self, id: ShareId, session: SessionId) {
        if self.data.sessions.get(&session).is_none_or(|session| !self.may_consume(session)) {
            return;
        }
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        let Some(session) = self.data.sessions.get_mut(&session) else { return };
        let end = session.window.end();
        while session.window.end() == end && !share.backlog.items().is_empty() {
            self.out.offer_shared(session, id, share, self.now);
        }
    }

    pub(super) fn apply_flow(&mut self, session: SessionId, flow: &Flow) {
        if self.data.sessions.get(&session).is_some_and(|session| !self.may_consume(session)) {
            // Its queues have waited for these settlements.
            let memberships = self.index.memberships.range((session, ShareId(0))..=(session, ShareId(u64::MAX)));
            self.changed_shares.extend(memberships.map(|(_, queue)| queue));
        }
        for position in &flow.removed {
            let removed = self.take_assigned(session, *position);
            self.out.unused.extend(removed.map(|delivery| delivery.payload));
        }
        for (position, was_sent) in &flow.returned {
            if let Some(delivery) = self.take_assigned(session, *position) {
                self.give_back(delivery, *was_sent);
            }
        }
        for (id, limit) in &flow.limits {
            let member = self.data.queue_mut(*id).and_then(|queue| queue.members.get_mut(&session));
            if let Some(member) = member.filter(|member| member.consumers > 0) {
                member.limit = *limit;
                self.changed_shares.insert(*id);
            }
        }
        // A plugin may have sent the session other messages.
        self.refill(session);
    }

    /// Only the oldest messages expire, so the cost does not depend on the length. No consumer gets an expired one.
    pub(super) fn expire_queue(&mut self, id: ShareId) {
        let Some(share) = self.data.shares.get_mut(&id) else { return };
        while self.budget > 0 && share.backlog.items().front().is_some_and(|first| first.expires_at <= self.now) {
            self.budget -= 1;
            self.out.discard(None, share.backlog.pop(), DropReason::Expired);
        }
        self.changed_shares.insert(id);
        if share.ends_at <= self.now {
            self.delete_queue(id);
        }
    }

    fn take_assigned(&mut self, session: SessionId, position: u64) -> Option<Delivery> {
        let delivery = self.data.sessions.get_mut(&session)?.window.settle(position)?;
        let queue = delivery.source().and_then(|source| self.data.queue_mut(source.share));
        if let Some(member) = queue.and_then(|queue| queue.members.get_mut(&session)) {
            member.unsettled = member.unsettled.saturating_sub(1);
        }
        Some(delivery)
    }
}

fn rejects(share: &Share, size: u32, room: &Room) -> bool {
    let queue = share.queue.as_ref().filter(|queue| queue.settings.rejects_publish);
    queue.is_some_and(|queue| queue.overflows(&share.backlog, 1, size.into()))
        || room.is_closed(share.backlog.load(), share.kind())
}
