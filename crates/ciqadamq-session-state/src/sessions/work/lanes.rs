//! Shows a reader the messages that it holds, and the lanes of the queue that an edit has replaced by its own.

use std::collections::BTreeMap;

use super::order_of;
use crate::scheduler::{LaneId, Place, Scheduler};
use crate::sessions::Share;
use crate::{Delivery, Millis, ShareId, State};

/// The copies of one message in two queues get their places in one step, and are at most this far apart.
const COPY_DISTANCE: Place = 16;

/// The messages of a reader's work queue that wait in their lanes or are held. The parked ones are not among them.
///
/// All work queues take their messages' [numbers](Delivery::work_place) from one counter, as groups do their identifiers.
#[derive(Debug)]
pub struct WorkLanes<'a> {
    group: &'a Share,
    scheduler: &'a Scheduler,
    held: BTreeMap<(LaneId, Place), &'a Delivery>,
}

impl State {
    /// The messages of a work queue that a reader inside the broker holds, in the order in which it got them.
    pub fn held_by_reader(&self, id: ShareId) -> impl Iterator<Item = &Delivery> {
        let holders = self.reader_queue(id).into_iter().flat_map(|(_, scheduler)| scheduler.holders());
        let held = holders.filter_map(|holder| self.session_by_id(holder)).flat_map(|session| session.in_flight());
        let is_of_queue = move |delivery: &&Delivery| delivery.source().is_some_and(|source| source.share == id);
        held.map(|(_, delivery)| delivery).filter(is_of_queue)
    }

    /// `None` unless the group is a reader's work queue that has such messages. This visits all that the reader holds.
    pub fn work_lanes(&self, id: ShareId) -> Option<WorkLanes<'_>> {
        let (group, scheduler) = self.reader_queue(id).filter(|(_, scheduler)| scheduler.has_lanes())?;
        let mut held = BTreeMap::new();
        for delivery in self.held_by_reader(id) {
            held.extend(delivery.job().map(|job| ((job.lane, job.place), delivery)));
        }
        Some(WorkLanes { group, scheduler, held })
    }

    /// The lanes that wait for room in a reader's window, each with the number of its next message.
    pub fn ready_lanes(&self, id: ShareId) -> impl Iterator<Item = (u64, u64)> {
        self.reader_queue(id).into_iter().flat_map(|(_, scheduler)| {
            scheduler.ready_lanes().filter_map(move |lane| Some((lane, scheduler.waiting_in(lane, 0).next()?)))
        })
    }

    fn reader_queue(&self, id: ShareId) -> Option<(&Share, &Scheduler)> {
        let group = self.data.shares.get(&id)?;
        let scheduler = &group.work.as_ref()?.scheduler;
        scheduler.is_for_reader().then_some((group, scheduler))
    }
}

impl WorkLanes<'_> {
    /// The number of the oldest message in a [lane](Delivery::work_lane).
    pub fn oldest_in(&self, lane: u64) -> Option<u64> {
        let held = self.held.range((lane, 0)..=(lane, Place::MAX)).next().map(|((_, place), _)| *place);
        held.into_iter().chain(self.scheduler.waiting_in(lane, 0).next()).min()
    }

    /// Whether it has a copy of another work queue's message. It may miss one of a long list, or one that was restored.
    pub fn has_copy_of(&self, other: &Delivery) -> bool {
        let Some(job) = other.job() else { return false };
        let first = job.place.saturating_sub(COPY_DISTANCE);
        let last = job.place.saturating_add(COPY_DISTANCE);
        let is_copy = |own: &Delivery| {
            own.payload == other.payload && own.event() == other.event() && own.userid() == other.userid()
        };
        let mut held = self.held.range((job.lane, first)..=(job.lane, last));
        let places = self.scheduler.waiting_in(job.lane, first).take_while(|place| *place <= last);
        let mut waiting = places.filter_map(|place| self.group.backlog.items().get(order_of(place)));
        held.any(|(_, own)| is_copy(own)) || waiting.any(|own| is_copy(&own))
    }

    /// Whether the queue has had a connected member at this log time or later.
    pub fn is_in_use_since(&self, time: Millis) -> bool {
        !self.group.online.is_empty() || self.group.served_at >= time
    }
}
