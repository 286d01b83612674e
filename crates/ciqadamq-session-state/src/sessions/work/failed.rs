//! What the operator sees of a work queue, and does with its failing and parked messages.

use ciqadamq_core::{FailedAction, FailedState, WorkFailure, WorkStatus};

use super::{order_of, scheduler};
use crate::apply::Apply;
use crate::sessions::discards::trace_shared;
use crate::state::Data;
use crate::{Delivery, DiscardCause, Reply, ShareId, State, SubscriptionKey, store};

impl State {
    /// `None` unless the group is a work queue.
    pub fn work_status(&self, key: &SubscriptionKey) -> Option<WorkStatus> {
        self.group_summary(key)?.work
    }

    /// The numbers and the failures of a work queue's failing or parked messages, from the number after `after` on.
    pub fn failed_messages(
        &self,
        id: ShareId,
        state: FailedState,
        after: u64,
    ) -> impl Iterator<Item = (u64, WorkFailure)> {
        let work = self.data.shares.get(&id).and_then(|group| group.work.as_ref());
        work.into_iter().flat_map(move |work| work.scheduler.failed(state, after))
    }

    /// A message of a work queue by its number. It [is shared](Delivery::is_shared) if a member holds it.
    pub fn work_message(&self, id: ShareId, number: u64) -> Option<Delivery> {
        message_at(&self.data, id, number)
    }

    /// Whether a message that a member holds has failed before, or comes from a failing lane.
    pub fn is_retry(&self, held: &Delivery) -> bool {
        let work = held.source().and_then(|source| self.data.shares.get(&source.share)?.work.as_ref());
        work.zip(held.job()).is_some_and(|(work, job)| work.scheduler.is_failing(job.lane, job.place))
    }

    /// The failures of a message that a member holds.
    pub fn failure_of(&self, held: &Delivery) -> Option<WorkFailure> {
        let work = self.data.shares.get(&held.source()?.share)?.work.as_ref()?;
        work.scheduler.failing(held.job()?.place)
    }

    /// The message whose age shows how far the consumers of a group or a queue are behind. In a work queue, that is none
    /// that is parked or waits because of a failure. It may be one that a reader inside the broker holds.
    pub fn oldest_due(&self, id: ShareId) -> Option<Delivery> {
        let queue = self.data.queue_ref(id)?;
        match queue.share().and_then(|share| share.work.as_ref()).filter(|work| !work.is_adopting) {
            Some(work) => self.work_message(id, work.scheduler.oldest_due()?),
            None => queue.backlog().items().front().cloned(),
        }
    }
}

pub(super) fn message_at(data: &Data, id: ShareId, number: u64) -> Option<Delivery> {
    let group = data.shares.get(&id)?;
    group.backlog.items().get(order_of(number)).or_else(|| {
        let (member, _) = group.work.as_ref()?.scheduler.held().find(|(_, place)| *place == number)?;
        let mut held = data.sessions.get(&member)?.in_flight().map(|(_, delivery)| delivery);
        held.find(|delivery| delivery.job().is_some_and(|job| job.place == number)).cloned()
    })
}

pub(in crate::sessions) fn handle_failed(
    cx: &mut Apply<'_>,
    id: ShareId,
    state: FailedState,
    action: FailedAction,
    places: &[u64],
) -> Reply {
    let Some(scheduler) = scheduler(cx.data, id) else { return Reply::NotFound };
    cx.changed_shares.insert(id);
    if action == FailedAction::Retry {
        return Reply::Handled(places.iter().filter(|place| scheduler.retry(state, **place)).count());
    }
    let deleted: Vec<_> = places.iter().copied().filter(|place| scheduler.delete(state, *place)).collect();
    remove_deleted(cx, id, &deleted)
}

/// Takes the messages that the scheduler has deleted out of the backlog.
pub(super) fn remove_deleted(cx: &mut Apply<'_>, id: ShareId, deleted: &[u64]) -> Reply {
    for place in deleted {
        if let Some(delivery) =
            cx.data.shares.edit().get_mut(&id).and_then(|group| group.backlog.take(order_of(*place)))
        {
            store::forget_input(cx, id, &delivery);
            cx.out.unused.push(delivery.payload);
        }
    }
    trace_shared(cx, id, DiscardCause::Purged, deleted.len());
    Reply::Handled(deleted.len())
}
