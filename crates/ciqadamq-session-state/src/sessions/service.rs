//! Tracks whether a group or a named queue has a consumer, and for how long it has had none.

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
    /// How well a group or a named queue is read at this log time. No queue is abandoned before version 6, and a
    /// durable declared group never is.
    pub fn service(&self, id: ShareId, now: Millis) -> Option<Service> {
        Some(self.data.service(self.data.shares.get(&id)?, now))
    }

    /// When a group or a named queue without a consumer starts to lose messages, and why. The time may have passed.
    ///
    /// An abandoned queue misses only the messages that the store has no room for. The result is `None` for a durable
    /// declared group, and leaves out the limits of a declaration.
    pub fn first_loss(&self, id: ShareId) -> Option<(Millis, DiscardCause)> {
        let share = self.data.shares.get(&id).filter(|share| share.online.is_empty() && !share.is_durable())?;
        let kind = share.kind();
        let is_group = share.queue.is_none();
        let may_miss = kind.is_backend && !kind.is_rejecting && !share.is_closed();
        let abandonment = may_miss.then(|| (self.data.abandoned_at(share), DiscardCause::Abandoned));
        let first = share.backlog.items().front().filter(|_| is_group);
        let expiry = first.map(|first| (first.expires_at, DiscardCause::Expired));
        let end = (is_group && share.declaration.is_none()).then(|| (self.end_of(share), DiscardCause::GroupEnded));
        [end, expiry, abandonment].into_iter().flatten().filter(|(at, _)| *at < Millis::MAX).min_by_key(|(at, _)| *at)
    }

    /// When an undeclared group ends unless a member returns.
    fn end_of(&self, group: &Share) -> Millis {
        let members = group.members.keys().filter_map(|id| self.session_by_id(*id));
        members.map(|member| after(member.expires_at(), MEMBER_WAIT_SECS)).max().unwrap_or(group.ends_at)
    }
}

impl Data {
    fn service(&self, share: &Share, now: Millis) -> Service {
        if !share.online.is_empty() {
            return Service::Served;
        }
        if self.abandoned_at(share) <= now { Service::Abandoned } else { Service::Unserved }
    }

    /// When a queue without a consumer is abandoned.
    fn abandoned_at(&self, share: &Share) -> Millis {
        let secs = self.settings.abandoned_after_secs;
        let can_be_abandoned = self.rules.abandons_queues && secs > 0 && !share.is_durable();
        if can_be_abandoned { after(share.served_at.max(*self.started_at), secs) } else { Millis::MAX }
    }
}

pub(crate) fn service_of(cx: &Apply<'_>, share: &Share) -> Service {
    match cx.data.service(share, cx.now) {
        // The cluster is starting, and `note_start` follows.
        Service::Abandoned if cx.data.member(cx.leader).is_none() => Service::Unserved,
        service => service,
    }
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
