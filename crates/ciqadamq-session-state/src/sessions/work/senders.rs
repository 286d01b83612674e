//! What the operator sees of a work queue's lanes, and does with them.

use std::sync::Arc;

use super::failed::{message_at, remove_deleted};
use super::scheduler;
use crate::apply::Apply;
use crate::scheduler::{LaneId, Place, Scheduler};
use crate::state::Data;
use crate::store::user_key;
use crate::{Delivery, Millis, Reply, ShareId, State};

/// One lane of a work queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneStatus {
    /// Its [number](Delivery::work_lane).
    pub id: u64,
    /// `None` for the lane of a topic, and if the sender is not known.
    pub sender: Option<Arc<str>>,
    /// Its oldest message.
    pub first: Option<Delivery>,
    /// Whether that message has failed. Otherwise any wait is for messages that are gone.
    pub is_first_failing: bool,
    /// Its messages that wait or are held. The parked ones have left it.
    pub messages: usize,
    /// When its wait ends. `None` if it does not wait.
    pub retry_at: Option<Millis>,
}

/// The [lane](Delivery::work_lane) of the messages that an ordinary user sends.
pub fn lane_of_sender(userid: &str) -> u64 {
    user_key(userid)
}

impl State {
    /// The lanes after this one that wait or are being retried because of a failure, by their numbers.
    pub fn delayed_lanes(&self, id: ShareId, after: Option<u64>) -> impl Iterator<Item = u64> {
        scheduler_of(&self.data, id).into_iter().flat_map(move |scheduler| scheduler.delayed_lanes(after))
    }

    /// `None` if the lane is empty and does not wait.
    pub fn lane_status(&self, id: ShareId, lane: u64) -> Option<LaneStatus> {
        let scheduler = scheduler_of(&self.data, id)?;
        let place = scheduler.held_in(lane).chain(scheduler.waiting_in(lane, 0).take(1)).min();
        let first = place.and_then(|place| message_at(&self.data, id, place));
        let sender = first.as_ref().and_then(|first| first.job()?.sender.as_ref()).or(scheduler.former_sender(lane));
        let status = LaneStatus {
            id: lane,
            sender: sender.filter(|sender| lane_of_sender(sender) == lane).cloned(),
            is_first_failing: place.is_some_and(|place| scheduler.failing(place).is_some()),
            first,
            messages: scheduler.len_of(lane),
            retry_at: scheduler.wait_end(lane),
        };
        (status.messages > 0 || status.retry_at.is_some()).then_some(status)
    }

    /// The numbers of all messages that came in a lane, also the failed ones that have left it. They are in no order.
    pub fn messages_of_lane(&self, id: ShareId, lane: u64) -> impl Iterator<Item = u64> {
        scheduler_of(&self.data, id).into_iter().flat_map(move |scheduler| {
            let outside = scheduler.failed_outside(lane).filter(move |place| is_from(&self.data, id, lane, *place));
            scheduler.waiting_in(lane, 0).chain(scheduler.held_in(lane)).chain(outside)
        })
    }
}

pub(in crate::sessions) fn resume_lanes(cx: &mut Apply<'_>, id: ShareId, lanes: &[u64]) -> Reply {
    let Some(scheduler) = scheduler(cx.data, id) else { return Reply::NotFound };
    cx.changed_shares.insert(id);
    let mut resumed = 0;
    for &lane in lanes {
        resumed += usize::from(scheduler.wait_end(lane).is_some());
        scheduler.resume(lane);
    }
    Reply::Handled(resumed)
}

pub(in crate::sessions) fn empty_lane(cx: &mut Apply<'_>, id: ShareId, lane: LaneId, places: &[Place]) -> Reply {
    let deleted: Vec<_> = places.iter().copied().filter(|place| is_from(cx.data, id, lane, *place)).collect();
    let Some(scheduler) = scheduler(cx.data, id) else { return Reply::NotFound };
    cx.changed_shares.insert(id);
    deleted.iter().for_each(|place| scheduler.delete_from(lane, *place));
    remove_deleted(cx, id, &deleted)
}

fn is_from(data: &Data, id: ShareId, lane: LaneId, place: Place) -> bool {
    let message = message_at(data, id, place);
    message.as_ref().and_then(Delivery::job).is_some_and(|job| job.lane == lane && job.place == place)
}

fn scheduler_of(data: &Data, id: ShareId) -> Option<&Scheduler> {
    Some(&data.shares.get(&id)?.work.as_ref()?.scheduler)
}
