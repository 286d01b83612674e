//! Work queues: moves messages between a group's backlog and its members, as the group's [`Scheduler`] decides.
//!
//! The waiting and the parked messages stay in the backlog, so the limits, expiry and purges of a group apply to them.

mod adoption;
mod declaration;
mod failed;
mod lanes;
mod senders;
mod timeouts;

use std::ops::Range;
use std::sync::Arc;

use ciqadamq_core::WorkFailure;
use serde::{Deserialize, Serialize};

pub use self::adoption::{Adoption, Origin};
pub(super) use self::adoption::{adopt, take_back};
pub(super) use self::declaration::configure;
pub(crate) use self::declaration::{begin_judging, restore_work};
pub(super) use self::failed::handle_failed;
pub use self::lanes::WorkLanes;
pub use self::senders::{LaneStatus, lane_of_sender};
pub(super) use self::senders::{empty_lane, resume_lanes};
pub use self::timeouts::FailingMember;
pub(super) use self::timeouts::{disconnect_overdue, note_progress};
use super::discards::discard_shared;
use super::queue_ref::QueueRef;
use super::share::Share;
use crate::amqp::Order;
use crate::apply::Apply;
use crate::queue::Job;
use crate::scheduler::{Attempt, LaneId, Place, Scheduler};
use crate::state::Data;
use crate::store::user_key;
use crate::types::UniqueId;
use crate::{Delivery, Millis, PayloadId, QoS, Recipient, Session, SessionId, ShareId, store};

/// The lane of a message that a backup has caught before its adoption.
const UNKNOWN_LANE: LaneId = 0;

/// The order of the fields is part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WorkQueue {
    pub(crate) scheduler: Scheduler,
    /// The unused places for the messages that are older than the work queue.
    free_places: Range<Place>,
    /// Whether some of those messages wait for their lanes. No message leaves meanwhile.
    pub(crate) is_adopting: bool,
}

/// Gives a new message its lane and its sender, if the group is a work queue.
pub(crate) fn with_lane(cx: &Apply<'_>, id: ShareId, delivery: Delivery, topic: &str) -> Delivery {
    let Some(group) = cx.data.shares.get(&id).filter(|group| group.work.is_some()) else { return delivery };
    let mut job = Job::default();
    if let Some(sender) = cx.sender.as_ref().filter(|_| delivery.event().is_none()) {
        job.lane = sender.payer.key;
        job.sender = Some(Arc::from(&*sender.payer.userid));
        job.payer = store::has_quota(cx, sender, QueueRef::Share(group)).then_some(sender.payer.key);
    } else {
        job.lane = lane_of_topic(topic);
        // An event is published when the request that has caused it is over.
        job.sender = cx.requester.and_then(|id| cx.data.sessions.get(&id)?.owner.userid.as_deref()).map(Arc::from);
    }
    delivery.with_job(Some(job))
}

/// Continues the work that earlier entries had no budget for.
pub(crate) fn continue_work_queues(cx: &mut Apply<'_>) {
    cx.changed_shares.append(cx.data.unfinished_work.edit());
}

/// Appends a message, and takes over its reference.
pub(super) fn append(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery, parked: Option<WorkFailure>) {
    let delivery = with_place(delivery, cx.unique_id());
    let Some((job, scheduler)) = delivery.job().zip(scheduler(cx.data, id)) else { return };
    match parked {
        Some(failure) => scheduler.add_parked(job.lane, job.place, failure),
        None => scheduler.add(job.lane, job.place),
    }
    keep(cx, id, delivery);
}

/// Call it for each message that leaves a backlog, other than for a member.
pub(super) fn forget(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    if let Some(job) = delivery.job()
        && let Some(scheduler) = scheduler(cx.data, id)
    {
        scheduler.note_loss(job.lane, job.place, job.sender.as_ref());
        scheduler.remove(job.lane, job.place);
    }
}

/// Takes the message that a group drops for its length. One sender's flood must not displace the messages of others.
pub(super) fn take_excess(group: &mut Share) -> Option<Delivery> {
    let Some(work) = &mut group.work else { return group.backlog.pop() };
    let victim = match work.scheduler.victim() {
        Some(place) => group.backlog.take(order_of(place))?,
        None => group.backlog.pop()?,
    };
    if let Some(job) = victim.job() {
        work.scheduler.note_loss(job.lane, job.place, job.sender.as_ref());
        work.scheduler.remove(job.lane, job.place);
    }
    Some(victim)
}

/// Call it for each message that leaves a window. It takes over the reference of a work queue's message, and returns any other.
#[inline]
pub(super) fn finish(cx: &mut Apply<'_>, member: SessionId, delivery: Delivery, attempt: Attempt) -> Option<Delivery> {
    let Some((job, source)) = delivery.job().zip(delivery.source()) else { return Some(delivery) };
    let scheduler = scheduler(cx.data, source.share);
    match scheduler.and_then(|scheduler| end_attempt(scheduler, member, job, attempt, cx.now)) {
        Some(true) => keep(cx, source.share, delivery.with(source.qos, source.retain, &[])),
        Some(false) => cx.out.unused.push(delivery.payload),
        None => return Some(delivery),
    }
    cx.changed_shares.insert(source.share);
    None
}

/// Gives the members all that they may have.
pub(super) fn dispatch(cx: &mut Apply<'_>, id: ShareId) {
    let has_ended_waits = end_waits(cx, id);
    let has_assigned_all = adoption::try_finish(cx, id) && assign(cx, id);
    if !has_ended_waits || !has_assigned_all {
        cx.data.unfinished_work.edit().insert(id);
    }
}

/// Returns `false` if the budget was not enough.
fn end_waits(cx: &mut Apply<'_>, id: ShareId) -> bool {
    while end_wait(cx, id) {
        cx.spend(1);
        if cx.budget == 0 {
            return false;
        }
    }
    true
}

/// Returns whether a wait was due, or due for a review.
fn end_wait(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(Share { work: Some(work), backlog, .. }) = cx.data.shares.edit().get_mut(&id) else { return false };
    let expiry_of = |place| Some(backlog.items().get(order_of(place))?.expires_at);
    work.scheduler.end_wait(cx.now) || work.scheduler.review_vacancy(expiry_of)
}

/// Returns `false` if the budget was not enough. Only expired messages spend it, because the windows limit the others.
fn assign(cx: &mut Apply<'_>, id: ShareId) -> bool {
    while let Some((to, delivery)) = take_next(cx, id) {
        if delivery.expires_at <= cx.now {
            let cause = cx.data.shares.get(&id).map(Share::expiry_cause);
            cause.inspect(|cause| discard_shared(cx, id, [delivery], *cause));
            cx.spend(1);
            if cx.budget == 0 {
                return false;
            }
        } else {
            store::forget_input(cx, id, &delivery);
            if let Some(session) = cx.data.sessions.edit().get_mut(&to.session) {
                cx.out.offer(session, delivery.copy_for_member(id, &to), cx.now);
            }
        }
    }
    true
}

/// Takes the scheduler's choice out of the backlog.
fn take_next(cx: &mut Apply<'_>, id: ShareId) -> Option<(Recipient, Delivery)> {
    let Data { sessions, shares, rules, .. } = &mut *cx.data;
    let Share { work, backlog, members, .. } = shares.edit().get_mut(&id)?;
    let scheduler = &mut work.as_mut()?.scheduler;
    // A member's other subscriptions may fill its window for good, so its first message from here needs no room.
    let has_room = |member, held| {
        sessions.get(&member).is_some_and(|session| session.has_room_for_shared() || held == 0 && session.has_free_id())
    };
    // The count of bytes can visit all that a reader holds, so it is made only if it matters.
    let counts_bytes = scheduler.is_for_reader() && scheduler.next_retry(cx.now, &has_room).is_some();
    let mut readers = members.keys().filter_map(|member| sessions.get(member));
    let allows_retry = !counts_bytes || readers.all(|reader| has_bytes_for_retry(reader, scheduler));
    let (member, place) = scheduler.next(cx.now, allows_retry, has_room)?;
    if rules.shortens_relief {
        scheduler.shorten_relief(member);
    }
    // A QoS 0 message needs an acknowledgement too. Otherwise the next message would fail for the crash that it causes.
    let delivery = Delivery { qos: QoS::AtLeastOnce, ..backlog.take(order_of(place))? };
    if let Some(job) = delivery.job().filter(|_| delivery.expires_at <= cx.now) {
        end_attempt(scheduler, member, job, Attempt::Discarded, cx.now);
    }
    Some((Recipient::new(member, members.get(&member)?), delivery))
}

fn end_attempt(scheduler: &mut Scheduler, member: SessionId, job: &Job, attempt: Attempt, now: Millis) -> Option<bool> {
    if attempt == Attempt::Discarded {
        scheduler.note_loss(job.lane, job.place, job.sender.as_ref());
    }
    scheduler.finish(member, job.place, attempt, now)
}

/// Failing lanes get half of a reader's window, in bytes too.
fn has_bytes_for_retry(reader: &Session, scheduler: &Scheduler) -> bool {
    let half = reader.link.as_ref().map_or(u64::MAX, |link| link.window_bytes / 2);
    let retries =
        reader.in_flight().filter(|(_, held)| held.job().is_some_and(|job| scheduler.is_failing(job.lane, job.place)));
    reader.window.load().bytes < half || retries.map(|(_, held)| u64::from(held.size)).sum::<u64>() < half
}

fn keep(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery) {
    store::charge_job(cx, id, &delivery);
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        group.backlog.insert_in_order(delivery);
    }
    cx.changed_shares.insert(id);
}

/// A message without a lane gets that of its event, or the unknown one.
fn with_place(mut delivery: Delivery, new: UniqueId) -> Delivery {
    if delivery.job().is_none() {
        let lane = delivery.event().map_or(UNKNOWN_LANE, |event| lane_of_topic(&event.topic()));
        delivery = delivery.with_job(Some(Job { lane, ..Job::default() }));
    }
    if let Some(job) = delivery.job_mut() {
        job.place = new.serial;
        if job.id == UniqueId::default() {
            job.id = new;
        }
    }
    delivery
}

/// It differs from the lane of a userid with the same text.
fn lane_of_topic(topic: &str) -> LaneId {
    !user_key(topic)
}

fn order_of(place: Place) -> Order {
    Order::new(0, (PayloadId(place), 0))
}

fn scheduler(data: &mut Data, id: ShareId) -> Option<&mut Scheduler> {
    Some(&mut data.shares.edit().get_mut(&id)?.work.as_mut()?.scheduler)
}
