//! Drops the push events and receipts that have outlived their messages, so that they never stop the messages themselves.

use std::collections::BTreeSet;

use super::admission::{Demand, could_fit, fits};
use super::eviction::{DROPS_MAX, MESSAGES_PER_SEARCH_STEP};
use super::room::FAIR_SHARE;
use super::usage::WHOLE;
use crate::apply::Apply;
use crate::sessions::QueueRef;
use crate::{Delivery, DiscardCause, MessageEventKind, Overflow, Service, ShareId, Usage, sessions};

/// One search looks at this many messages of a queue.
const SEARCH_LEN: usize = 64;

/// Drops such events while the backend is over its share, or while a demand would otherwise be refused.
pub(super) fn drop_outlived_events(cx: &mut Apply<'_>, demand: &Demand) {
    if !cx.data.rules.drops_outlived_events {
        return;
    }
    let mut searched = BTreeSet::new();
    for _ in 0..DROPS_MAX {
        if !must_give_way(cx, demand) || cx.budgets.event_searches == 0 {
            return;
        }
        let Some(id) = fullest_queue(cx, &searched) else { return };
        match find_outlived(cx, id) {
            Some(position) => {
                sessions::drop_events(cx, id, position, 1, DiscardCause::Outlived);
                cx.settle();
            }
            None => drop(searched.insert(id)),
        }
    }
}

fn must_give_way(cx: &Apply<'_>, demand: &Demand) -> bool {
    let ranking = &cx.index.counts.ranking;
    if ranking.event_load.messages == 0 || ranking.event_load.share(&cx.limits) < FAIR_SHARE {
        return false;
    }
    // The backend's sum counts a message once for each queue, so the use of the store must confirm it.
    let used = cx.index.charged(cx.data).share(&cx.limits);
    let backend = ranking.backend_load + cx.index.unqueued(cx.data).of_backend(4);
    let is_over_share = |events: Usage| (backend + events).share(&cx.limits).min(used) > WHOLE / 2;
    // A store that can drop old messages keeps the events of a worker that is only restarting. All events count here,
    // because the estimate of the outlived ones is too low where several devices hold the same messages.
    let drops_by_age = cx.data.rules.keeps_events_within_share && cx.data.settings.overflow == Overflow::DropOldest;
    let is_spared = drops_by_age && !is_over_share(ranking.event_load);
    is_over_share(ranking.outlived_events(cx.index.payloads.usage()))
        || !is_spared && !fits(cx, demand, 0) && could_fit(cx, demand)
}

/// The queue with the most events. One whose consumer keeps up loses none.
fn fullest_queue(cx: &mut Apply<'_>, searched: &BTreeSet<ShareId>) -> Option<ShareId> {
    let queues = &cx.index.counts.ranking.event_queues;
    cx.budgets.event_searches = cx.budgets.event_searches.saturating_sub(queues.len() / SEARCH_LEN);
    let loads = queues.difference(searched).filter_map(|id| {
        let share = cx.data.shares.get(id)?;
        let repeats = share.backlog.repeats(cx.data.rules);
        let events = (share.events() - repeats.events).share(&cx.limits);
        let is_abandoned = || sessions::service_of(cx, QueueRef::Share(share)) == Service::Abandoned;
        (events >= FAIR_SHARE || is_abandoned()).then_some((events, *id))
    });
    loads.max().map(|(_, id)| id)
}

/// The position of the next outlived event. The search continues where the last one ended, and starts again at the end.
fn find_outlived(cx: &mut Apply<'_>, id: ShareId) -> Option<usize> {
    let share = cx.data.shares.get(&id)?;
    let items = share.backlog.items();
    let start = if share.event_cursor < items.len() { share.event_cursor } else { 0 };
    let found = items.iter_from(start).take(SEARCH_LEN).position(|queued| has_outlived(cx, &queued));
    let passed = found.unwrap_or(SEARCH_LEN);
    let work = passed + start / MESSAGES_PER_SEARCH_STEP;
    cx.budgets.event_searches = cx.budgets.event_searches.saturating_sub(work);
    sessions::set_event_cursor(cx, id, start + passed);
    found.map(|_| start + passed)
}

/// A receipt has always outlived its message. A push event has once its user's devices hold nothing that is as old.
fn has_outlived(cx: &Apply<'_>, queued: &Delivery) -> bool {
    queued.event().is_some_and(|event| {
        event.kind == MessageEventKind::Delivered || !sessions::may_hold(cx, &event.userid, queued.payload)
    })
}
