//! Tracks whether one of the backend's queues has a consumer, and for how long it has had none.

use super::queue_ref::QueueRef;
use super::share::Share;
use super::subscribe::MEMBER_WAIT_SECS;
use crate::apply::Apply;
use crate::state::Data;
use crate::types::after;
use crate::{DiscardCause, Millis, ShareId, State};

/// How well one of the backend's queues is read. If several queues take the same message, the better served ones have
/// precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// The queue has had no consumer for [`crate::ClusterSettings::abandoned_after_secs`].
    Abandoned,
    /// The queue has no consumer now.
    Unserved,
    /// The queue has a consumer.
    Served,
}

impl State {
    /// How well a [`crate::SharedQueue`] is read at this log time. No queue is abandoned before version 6, and a
    /// durable declared group never is.
    pub fn service(&self, id: ShareId, now: Millis) -> Option<Service> {
        Some(self.data.service(self.data.queue_ref(id)?, now))
    }

    /// When a [`crate::SharedQueue`] without a consumer starts to lose messages, and why. The time may have passed.
    ///
    /// An abandoned queue misses only the messages that the store has no room for. The result is `None` for a durable
    /// declared group, and leaves out the limits of a declaration.
    pub fn first_loss(&self, id: ShareId) -> Option<(Millis, DiscardCause)> {
        let queue = self.data.queue_ref(id).filter(|queue| !queue.has_consumer() && !is_durable(*queue))?;
        let kind = queue.kind();
        let may_miss = kind.is_backend && !kind.is_rejecting && !queue.share().is_some_and(Share::is_closed);
        let abandonment = may_miss.then(|| (self.data.abandoned_at(queue), DiscardCause::Abandoned));
        let is_named = queue.share().is_some_and(|share| share.queue.is_some());
        let first = queue.backlog().items().front().filter(|_| !is_named);
        let expires_at = first.map(|first| first.expires_at).into_iter().chain(self.data.unserved_expiry(queue)).min();
        let expiry = expires_at.map(|at| (at, DiscardCause::Expired));
        let end = match queue {
            QueueRef::Session(session) => Some((session.expires_at(), DiscardCause::Ended)),
            QueueRef::Share(share) if is_named || share.declaration.is_some() => None,
            QueueRef::Share(group) => Some((self.end_of(group), DiscardCause::GroupEnded)),
        };
        [end, expiry, abandonment].into_iter().flatten().filter(|(at, _)| *at < Millis::MAX).min_by_key(|(at, _)| *at)
    }

    /// When an undeclared group ends unless a member returns.
    fn end_of(&self, group: &Share) -> Millis {
        let members = group.members.keys().filter_map(|id| self.session_by_id(*id));
        let ends = members.map(|member| after(member.expires_at(), MEMBER_WAIT_SECS));
        let abandonment = group.is_input_queue.then(|| self.data.abandoned_at(QueueRef::Share(group)));
        ends.chain(abandonment).max().unwrap_or(group.ends_at)
    }
}

impl Data {
    fn service(&self, queue: QueueRef<'_>, now: Millis) -> Service {
        if queue.has_consumer() {
            return Service::Served;
        }
        if self.abandoned_at(queue) <= now { Service::Abandoned } else { Service::Unserved }
    }

    /// When a queue without a consumer is abandoned.
    fn abandoned_at(&self, queue: QueueRef<'_>) -> Millis {
        let secs = self.settings.abandoned_after_secs;
        let can_be_abandoned = self.rules.abandons_queues && secs > 0 && !is_durable(queue);
        if can_be_abandoned { after(self.unserved_since(queue), secs) } else { Millis::MAX }
    }

    /// Since when a consumer could have connected to a queue that has none.
    pub(super) fn unserved_since(&self, queue: QueueRef<'_>) -> Millis {
        queue.served_at().max(*self.started_at)
    }
}

pub(crate) fn service_of(cx: &Apply<'_>, queue: QueueRef<'_>) -> Service {
    match cx.data.service(queue, cx.now) {
        Service::Abandoned if is_starting(cx) => Service::Unserved,
        service => service,
    }
}

/// Whether the cluster is starting, so that [`note_start`] follows.
pub(super) fn is_starting(cx: &Apply<'_>) -> bool {
    cx.data.member(cx.leader).is_none()
}

fn is_durable(queue: QueueRef<'_>) -> bool {
    queue.share().is_some_and(Share::is_durable)
}

/// No consumer could connect while the cluster was down, so the time until a queue is abandoned starts again.
pub(crate) fn note_start(cx: &mut Apply<'_>) {
    *cx.data.started_at.edit() = service_clock(cx);
}

/// A client that polls a queue serves it too.
pub(crate) fn note_poll(cx: &mut Apply<'_>, id: ShareId) {
    let clock = service_clock(cx);
    if let Some(share) = cx.data.shares.edit().get_mut(&id) {
        share.served_at = clock;
    }
}

/// The value for [`Share::served_at`]. It stays 0 under the versions whose snapshots have no place for it.
pub(super) fn service_clock(cx: &Apply<'_>) -> Millis {
    if cx.data.rules.has_backend_policy { cx.now } else { 0 }
}
