//! The limits of earlier cluster versions. Their results must not change.

use super::admission::{Demand, Quota, could_fit, fits};
use super::eviction::DROPS_MAX;
use super::ranking::QueueId;
use super::room::{Budget, QueueKind};
use crate::apply::Apply;
use crate::queue::MESSAGE_OVERHEAD;
use crate::{DropReason, Limits, Overflow, Refusal, Usage, sessions, streams};

/// Without `Rules::has_one_admission`, a full store drops from the largest queue that nobody reads.
pub(super) fn admit_by_size(cx: &mut Apply<'_>, demand: &Demand) -> Result<(), Refusal> {
    if matches!(demand.quota, Quota::Event | Quota::Delayed { .. }) {
        return Ok(());
    }
    if cx.data.settings.overflow == Overflow::DropOldest && could_fit(cx, demand) {
        drop_from_largest(cx, demand, if demand.is_for_online { demand.reserve_tenths() } else { 0 });
    }
    if fits(cx, demand, demand.reserve_tenths()) { Ok(()) } else { Err(Refusal::StoreFull) }
}

fn drop_from_largest(cx: &mut Apply<'_>, demand: &Demand, reserve_tenths: u64) {
    let mut shared = None;
    for _ in 0..DROPS_MAX {
        if fits(cx, demand, reserve_tenths) {
            return;
        }
        let own = cx.index.counts.ranking.offline_queues.last().copied();
        let largest_shared = shared.get_or_insert_with(|| largest_shared_queue(cx));
        let is_larger = |(weight, _): &mut (u64, QueueId)| own.is_none_or(|(own, _)| own < *weight);
        if let Some((_, victim)) = largest_shared.take_if(is_larger) {
            shared = None;
            drop_from(cx, victim);
        } else if let Some((_, id)) = own {
            drop_from(cx, QueueId::Session(id));
        } else {
            return;
        }
        cx.settle();
    }
}

fn largest_shared_queue(cx: &Apply<'_>) -> Option<(u64, QueueId)> {
    let shares = cx.data.shares.iter().filter(|(_, share)| share.online.is_empty());
    let share = shares.map(|(id, share)| (share.backlog.load().weight(), *id)).max().filter(|(weight, _)| *weight > 0);
    let lanes = cx.data.streams.by_filter.iter().flat_map(|(filter, stream)| {
        let unprotected = stream.lanes.iter().enumerate().filter(|(_, lane)| lane.is_front_unprotected());
        unprotected.map(move |(at, lane)| (lane.load().weight(), filter, at))
    });
    let lane = lanes.max().map(|(weight, filter, at)| (weight, QueueId::Lane(Box::new((filter.clone(), at)))));
    share.map(|(weight, id)| (weight, QueueId::Share(id))).into_iter().chain(lane).max_by_key(|(weight, _)| *weight)
}

fn drop_from(cx: &mut Apply<'_>, victim: QueueId) {
    match victim {
        QueueId::Session(id) => sessions::drop_oldest(cx, id),
        QueueId::Share(id) => {
            let oldest = sessions::pop_shared(cx, id);
            cx.out.discard(None, oldest, DropReason::QueueFull);
        }
        QueueId::Lane(lane) => streams::evict_from_stream(cx, &lane.0, Some(lane.1)),
    }
}

/// The limits of the queues without `Rules::budgets_backlogs`. A full queue drops its oldest message, whatever its class.
///
/// [`Limits::queue_bytes`] is lowered to what is left of the budget.
#[derive(Clone, Copy)]
pub(crate) struct LegacyRoom(Limits);

impl LegacyRoom {
    pub(crate) fn new(limits: Limits, Budget(left): Budget) -> Self {
        let queue_bytes = limits.queue_bytes.min(left.messages.saturating_mul(MESSAGE_OVERHEAD)).min(left.bytes);
        Self(Limits { queue_bytes, ..limits })
    }

    pub(crate) fn is_full(&self, load: Usage, kind: QueueKind) -> bool {
        let Self(limits) = self;
        let length = kind.lengths.map_or(u64::MAX, |count| limits.queue_messages.saturating_mul(count).max(1).into());
        let is_heavy = load.weight() >= limits.queue_bytes;
        let may_grow = kind.is_online || load.messages > length;
        load.messages >= length && (is_heavy || !may_grow)
    }

    /// Whether a stream's lane that had the load `before` must drop a message, now that it has taken one.
    pub(crate) fn lane_overflows(&self, load: Usage, before: Usage) -> bool {
        let Self(limits) = self;
        load.messages > limits.queue_messages.max(1).into() && load.weight() > limits.queue_bytes.max(before.weight())
    }
}
