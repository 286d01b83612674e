//! Tracks whether a group or a named queue has a consumer, and for how long it has had none.

use super::share::Share;
use crate::apply::Apply;
use crate::state::Data;
use crate::types::after;
use crate::{Millis, ShareId, State};

/// How well one of the backend's queues is read. If several queues take the same message, the better served ones have
/// precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Service {
    /// The queue has had no consumer for [`crate::BackendPolicy::abandoned_after_secs`].
    Abandoned,
    /// The queue has no consumer now.
    Unserved,
    /// The queue has a consumer.
    Served,
}

impl State {
    /// How well a group or a named queue is read at this log time. No queue is abandoned before version 6.
    pub fn service(&self, id: ShareId, now: Millis) -> Option<Service> {
        Some(self.data.service(self.data.shares.get(&id)?, now))
    }
}

impl Data {
    fn service(&self, share: &Share, now: Millis) -> Service {
        if !share.online.is_empty() {
            return Service::Served;
        }
        let secs = self.backend_policy.abandoned_after_secs;
        let abandoned_at = after(share.served_at.max(*self.started_at), secs);
        let is_abandoned = self.rules.abandons_queues && secs > 0 && abandoned_at <= now;
        if is_abandoned { Service::Abandoned } else { Service::Unserved }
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
