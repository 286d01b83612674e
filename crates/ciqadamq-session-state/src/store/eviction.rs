//! Makes room in a full store, first from the queue that [`super::ranking::Ranking::too_large`] names, and then by age.

use super::admission::{Demand, fits};
use super::event_eviction::oldest_event;
use super::purged::release_one_purged;
use super::ranking::QueueId;
use crate::apply::Apply;
use crate::{DiscardCause, sessions, streams};

/// The most messages that are dropped for one new message.
pub(super) const DROPS_MAX: usize = 50_000;

pub(super) fn evict_for(cx: &mut Apply<'_>, demand: &Demand, reserve_tenths: u64) {
    for _ in 0..DROPS_MAX {
        if fits(cx, demand, reserve_tenths) {
            return;
        }
        // What this change has dropped so far may be enough.
        cx.settle();
        if fits(cx, demand, reserve_tenths) || !release_one_purged(cx) && !evict_one(cx) {
            return;
        }
        cx.settle();
    }
}

/// Returns `false` if nothing may be dropped.
fn evict_one(cx: &mut Apply<'_>) -> bool {
    let ranking = &cx.index.counts.ranking;
    let too_large = ranking.too_large();
    let oldest = ranking.by_age.first();
    // An event that is older than every waiting message is all that still holds its payload.
    let event = if too_large.is_none() { oldest_event(cx) } else { None };
    let event = event.filter(|event| oldest.is_none_or(|(age, _)| event.payload < *age));
    let mut has_dropped = true;
    match (event, too_large.or_else(|| oldest.map(|(_, id)| id.clone()))) {
        (Some(event), _) => sessions::drop_events(cx, event.queue, event.position, 1, DiscardCause::StoreFull),
        (_, Some(QueueId::Session(id))) => has_dropped = sessions::evict_from_session(cx, id),
        (_, Some(QueueId::Share(id))) => sessions::evict_from_share(cx, id),
        (_, Some(QueueId::Lane(lane))) => streams::evict_from_stream(cx, &lane.0, None),
        (None, None) => return false,
    }
    *cx.data.evicted.edit() += u64::from(has_dropped);
    true
}
