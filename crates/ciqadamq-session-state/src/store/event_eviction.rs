//! Drops the push events and receipts that wait in the backend's queues: with their messages, or by age.
//!
//! An event holds the payload of its message, so the store frees nothing until both are gone.

use crate::apply::Apply;
use crate::{DiscardCause, PayloadId, ShareId, sessions};

/// A search passes this many messages of a queue for one unit of the budget.
pub(super) const MESSAGES_PER_SEARCH_STEP: usize = 4096;

/// An event in one of the backend's queues.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaitingEvent {
    pub(super) payload: PayloadId,
    pub(super) queue: ShareId,
    pub(super) position: usize,
}

/// The oldest among the first events of the queues.
pub(super) fn oldest_event(cx: &Apply<'_>) -> Option<WaitingEvent> {
    let first_in = |queue: &ShareId| {
        let (position, payload) = cx.data.shares.get(queue)?.backlog.items().first_event()?;
        Some(WaitingEvent { payload, queue: *queue, position })
    };
    cx.index.counts.ranking.event_queues.iter().filter_map(first_in).min()
}

/// Drops the events about messages that full queues have dropped, if no device holds the message any more.
///
/// It finds the events that were published with their messages. The others stay until [`oldest_event`] names them.
pub(crate) fn drop_events_of_dropped(cx: &mut Apply<'_>) {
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
