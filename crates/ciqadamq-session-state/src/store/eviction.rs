//! Makes room in a full store: first from the queue that [`super::ranking::Ranking::too_large`] names, and then by age.
//!
//! A push event or a receipt holds the payload of its message, so the store frees nothing until both are gone. The events
//! that wait in the backend's queues are therefore dropped with their messages, or by age.

use super::admission::{Demand, could_fit, fits};
use super::purged::release_one_purged;
use super::ranking::QueueId;
use crate::apply::Apply;
use crate::queue::{Backlog, Class};
use crate::sessions::Victim;
use crate::{DiscardCause, Overflow, PayloadId, ShareId, sessions, streams};

/// The most messages that are dropped for one new message.
pub(super) const DROPS_MAX: usize = 50_000;

/// Drops messages for a demand that does not fit, if the policy allows that. Returns whether the demand now fits.
pub(super) fn evict_for(cx: &mut Apply<'_>, demand: &Demand, reserve_tenths: u64) -> bool {
    // A restore holds each payload until its end, so a drop would free almost nothing.
    let is_restoring = cx.data.rules.spares_restored_messages && cx.data.is_restoring();
    if cx.data.settings.overflow != Overflow::DropOldest || is_restoring || !could_fit(cx, demand) {
        return false;
    }
    // The messages that this change has dropped so far may be enough.
    cx.settle();
    let mut drops = 0;
    while !fits(cx, demand, reserve_tenths) {
        if drops == DROPS_MAX || !release_one_purged(cx) && !evict_one(cx) {
            return false;
        }
        drops += 1;
        cx.settle();
    }
    true
}

/// Returns `false` if nothing may be dropped.
fn evict_one(cx: &mut Apply<'_>) -> bool {
    let ranking = &cx.index.counts.ranking;
    let too_large = ranking.too_large();
    // An event that is older than every waiting message is all that still holds its payload.
    let event = if too_large.is_none() { oldest_event(cx) } else { None };
    let event = event.filter(|event| ranking.oldest_message().is_none_or(|age| event.payload < age));
    let mut has_dropped = true;
    match (event, too_large.map(|id| (id, Victim::LowestClass)).or_else(|| oldest_victim(cx))) {
        (Some(event), _) => sessions::drop_events(cx, event.queue, event.position, 1, DiscardCause::StoreFull),
        (_, Some((QueueId::Session(id), victim))) => has_dropped = sessions::evict_from_session(cx, id, victim),
        (_, Some((QueueId::Share(id), victim))) => sessions::evict_from_share(cx, id, victim),
        (_, Some((QueueId::Lane(lane), _))) => streams::evict_from_stream(cx, &lane.0, None),
        (None, None) => return false,
    }
    *cx.data.evicted.edit() += u64::from(has_dropped);
    true
}

/// The next message to go by age. A private message outlasts the newer fan-out messages of its queue. If too many do,
/// they go before another queue's newer private message.
fn oldest_victim(cx: &Apply<'_>) -> Option<(QueueId, Victim)> {
    let ranking = &cx.index.counts.ranking;
    let (age, id) = ranking.by_age.first()?;
    Some(match ranking.oldest_excess_keeper(cx.index.unqueued(cx.data)) {
        Some((kept_age, keeper)) if kept_age < age && !has_fanout(cx, id) => (keeper.clone(), Victim::Oldest),
        _ => (id.clone(), Victim::LowestClass),
    })
}

/// Whether a queue would drop a fan-out message before its private ones.
fn has_fanout(cx: &Apply<'_>, id: &QueueId) -> bool {
    let waits_in = |backlog: &Backlog| backlog.items().first_fanout().is_some();
    match id {
        QueueId::Session(id) => cx.data.sessions.get(id).is_some_and(|session| {
            let sent = session.window.oldest_message().filter(|_| session.may_drop_sent());
            waits_in(&session.backlog) || sent.is_some_and(|slot| slot.delivery.class() == Class::Fanout)
        }),
        QueueId::Share(id) => cx.data.shares.get(id).is_some_and(|share| waits_in(&share.backlog)),
        QueueId::Lane(_) => true,
    }
}

/// A search passes this many messages of a queue for one unit of the budget.
pub(super) const MESSAGES_PER_SEARCH_STEP: usize = 4096;

/// An event in one of the backend's queues.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WaitingEvent {
    payload: PayloadId,
    queue: ShareId,
    position: usize,
}

/// The oldest among the first events of the queues.
fn oldest_event(cx: &Apply<'_>) -> Option<WaitingEvent> {
    let first_in = |queue: &ShareId| {
        let (position, payload) = cx.data.shares.get(queue)?.backlog.items().first_event()?;
        Some(WaitingEvent { payload, queue: *queue, position })
    };
    cx.index.counts.ranking.event_queues.iter().filter_map(first_in).min()
}

/// Drops the events about messages that full queues have dropped, if no device holds the message any more.
///
/// The search finds the events that were published with their messages. The others stay until [`oldest_event`] names
/// them.
pub(crate) fn drop_events_of_dropped(cx: &mut Apply<'_>) {
    if cx.index.counts.ranking.event_queues.is_empty() {
        return cx.out.dropped.clear();
    }
    for payload in std::mem::take(&mut cx.out.dropped) {
        let references = cx.index.payloads.references(payload);
        if references == 0 || cx.budgets.event_searches == 0 {
            continue;
        }
        let mut found = Vec::new();
        for id in &cx.index.counts.ranking.event_queues {
            let Some(items) = cx.data.shares.get(id).map(|share| share.backlog.items()) else { continue };
            let positions = items.events_about(payload);
            let work = positions.start / MESSAGES_PER_SEARCH_STEP;
            cx.budgets.event_searches = cx.budgets.event_searches.saturating_sub(work);
            found.push((*id, positions));
        }
        if found.iter().map(|(_, positions)| positions.len()).sum::<usize>() == references {
            for (id, positions) in found {
                sessions::drop_events(cx, id, positions.start, positions.len(), DiscardCause::MessageDropped);
            }
        }
    }
}
