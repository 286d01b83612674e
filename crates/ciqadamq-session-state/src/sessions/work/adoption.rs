//! Gives lanes and places to the messages that a group had when it became a work queue.
//!
//! The state cannot read a message, so the leader's driver reads each [`Adoption`] and proposes the [`Origin`]s. The newest
//! messages go first, because that keeps the backlog sorted. A message that no member holds at QoS 1 is adopted if it returns.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{WorkQueue, append, lane_of_topic, order_of, scheduler, with_place};
use crate::apply::Apply;
use crate::queue::Job;
use crate::scheduler::{LaneId, Place};
use crate::state::Data;
use crate::store::user_key;
use crate::types::UniqueId;
use crate::{Delivery, PayloadId, QoS, Reply, SessionId, ShareId, State, SubscriptionKey, store};

/// The most messages that one change adopts.
const BATCH: usize = 2000;

/// A payload, and the key of the user whose copy it is.
type CopyId = (PayloadId, Option<u64>);
/// Pairs of a message and its adopted form. The events about one message may have the same key.
type Replacements = BTreeMap<CopyId, Vec<(Delivery, Delivery)>>;

/// The next messages of a work queue that wait for [`crate::GroupChange::Adopt`].
#[derive(Debug)]
pub struct Adoption {
    /// The group.
    pub key: SubscriptionKey,
    /// The change needs the origin of the first of these, and stops at the first without one. The list is empty if the
    /// state knows all of the next senders.
    pub unknown: Vec<Delivery>,
}

/// The lane of a message. The order of the fields is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    copy: CopyId,
    lane: LaneId,
}

impl Origin {
    /// `userid` is that of the sender, or `None` for the backend.
    pub fn new(message: &Delivery, topic: &str, userid: Option<&str>) -> Self {
        let lane = userid.map_or_else(|| lane_of_topic(topic), user_key);
        Self { copy: copy_id(message), lane }
    }
}

impl State {
    /// One for each work queue that still has messages without a lane.
    pub fn adoptions(&self) -> impl Iterator<Item = Adoption> {
        let data = &self.data;
        data.unfinished_work.iter().filter(|id| free_places(data, **id).is_some()).filter_map(|id| {
            let group = data.shares.get(id)?;
            let messages = next_batch(data, *id).into_iter().map(|(_, message)| message);
            Some(Adoption {
                key: group.key.clone(),
                unknown: messages.filter(|message| known_lane(data, *id, message).is_none()).collect(),
            })
        })
    }

    /// Whether a work queue waits for another entry, and not for the driver.
    pub(crate) fn has_unfinished_work_queue(&self) -> bool {
        self.data.unfinished_work.iter().any(|id| free_places(&self.data, *id).is_none())
    }
}

/// Reserves the places, so that new messages come behind the adopted ones. This visits all sessions, because
/// a former member may still hold messages.
pub(super) fn begin(cx: &mut Apply<'_>, id: ShareId) {
    let start = cx.data.next_id();
    let held: usize = cx.data.sessions.values().map(|session| session.window.shared()).sum();
    let count = waiting_before(cx.data, id, start) + held;
    cx.data.last_id += count as u64;
    let free = start..cx.data.last_id;
    continue_with(cx.data, id, free);
}

/// Ends an adoption that has nothing left to do, and returns whether all messages have lanes.
pub(super) fn try_finish(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(free) = free_places(cx.data, id) else { return true };
    let first = cx.data.shares.get(&id).and_then(|group| group.backlog.items().front());
    let has_waiting = first.is_some_and(|first| first.order() < order_of(free.start));
    let is_done = free.is_empty() || !has_waiting && held_before(cx.data, id, free.start).next().is_none();
    work_mut(cx.data, id).into_iter().for_each(|work| work.is_adopting = !is_done);
    is_done
}

pub(in crate::sessions) fn adopt(cx: &mut Apply<'_>, id: ShareId, origins: &[Origin]) -> Reply {
    let Some(mut free) = free_places(cx.data, id) else { return Reply::NotFound };
    let lanes: BTreeMap<_, _> = origins.iter().map(|origin| (origin.copy, origin.lane)).collect();
    let end = free.end;
    let mut waiting = Vec::new();
    let mut held = BTreeMap::<SessionId, Replacements>::new();
    for (holder, old) in next_batch(cx.data, id) {
        let Some(lane) = known_lane(cx.data, id, &old).or_else(|| lanes.get(&copy_id(&old)).copied()) else { break };
        free.end -= 1;
        let new = with_job(cx, id, &old, lane, free.end);
        if let Some(member) = holder {
            held.entry(member).or_default().entry(copy_id(&old)).or_default().push((old, new));
            scheduler(cx.data, id).into_iter().for_each(|scheduler| scheduler.add_held(member, lane, free.end, cx.now));
        } else {
            store::forget_input(cx, id, &old);
            store::charge_job(cx, id, &new);
            scheduler(cx.data, id).into_iter().for_each(|scheduler| scheduler.add(lane, free.end));
            waiting.push(new);
        }
    }
    held.into_iter().for_each(|(member, replacements)| relabel_held(cx.data, member, replacements));
    waiting.reverse();
    let start = waiting_before(cx.data, id, free.start) - waiting.len();
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        group.backlog.relabel(start, waiting);
    }
    let adopted = (end - free.end) as usize;
    continue_with(cx.data, id, free);
    cx.changed_shares.insert(id);
    Reply::Handled(adopted)
}

/// Takes a message that comes back from an attempt which the scheduler has not followed.
pub(in crate::sessions) fn take_back(cx: &mut Apply<'_>, id: ShareId, delivery: Delivery) {
    let free = work_mut(cx.data, id).map(|work| work.free_places.clone()).unwrap_or_default();
    if delivery.order() >= order_of(free.start) || spare_places(cx.data, id, &free) == 0 {
        return append(cx, id, delivery, None);
    }
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        group.backlog.insert_in_order(delivery);
    }
    continue_with(cx.data, id, free);
    cx.changed_shares.insert(id);
}

/// The next messages to adopt, newest first, each with the member that holds it.
fn next_batch(data: &Data, id: ShareId) -> Vec<(Option<SessionId>, Delivery)> {
    let Some((group, free)) = data.shares.get(&id).zip(free_places(data, id)) else { return Vec::new() };
    let end = waiting_before(data, id, free.start);
    let start = end.saturating_sub(BATCH);
    let mut waiting: Vec<_> = group.backlog.items().iter_from(start).take(end - start).collect();
    let mut held: Vec<_> = held_before(data, id, free.start).take(spare_places(data, id, &free)).collect();
    held.sort_by_key(|(_, message)| message.order());
    let newest = std::iter::from_fn(|| {
        let newest_waiting = waiting.last().map(Delivery::order);
        match held.pop_if(|(_, message)| Some(message.order()) > newest_waiting) {
            Some((member, message)) => Some((Some(member), message.clone())),
            None => Some((None, waiting.pop()?)),
        }
    });
    newest.take(BATCH).collect()
}

/// The free places that the backlog does not need.
fn spare_places(data: &Data, id: ShareId, free: &Range<Place>) -> usize {
    ((free.end - free.start) as usize).saturating_sub(waiting_before(data, id, free.start))
}

fn waiting_before(data: &Data, id: ShareId, place: Place) -> usize {
    data.shares.get(&id).map_or(0, |group| group.backlog.items().position_for(order_of(place)))
}

/// It leaves out QoS 2, because such an exchange must end as it has begun.
fn held_before(data: &Data, id: ShareId, place: Place) -> impl Iterator<Item = (SessionId, &Delivery)> {
    let online = data.shares.get(&id).into_iter().flat_map(|group| &group.online);
    let members = online.filter_map(|member| data.sessions.get(member));
    members.flat_map(|member| member.in_flight().map(|(_, held)| (member.id, held))).filter(move |(_, held)| {
        let is_own = held.source().is_some_and(|source| source.share == id);
        is_own && held.qos == QoS::AtLeastOnce && held.order() < order_of(place)
    })
}

/// The state knows the topic of an event, and the sender of a message that counts against a quota.
fn known_lane(data: &Data, id: ShareId, message: &Delivery) -> Option<LaneId> {
    if let Some(event) = message.event() {
        return Some(lane_of_topic(&event.topic()));
    }
    let (user, _) = data.input.sender_in(id, message)?;
    Some(user)
}

fn with_job(cx: &Apply<'_>, id: ShareId, old: &Delivery, lane: LaneId, place: Place) -> Delivery {
    let mut job = Job { lane, ..old.job().cloned().unwrap_or_default() };
    if let Some((user, userid)) = cx.data.input.sender_in(id, old).filter(|_| old.event().is_none()) {
        job.payer = Some(user);
        job.sender = Some(Arc::from(userid));
    }
    with_place(old.clone().with_job(Some(job)), UniqueId { boot: cx.leader.boot, serial: place })
}

fn relabel_held(data: &mut Data, member: SessionId, mut replacements: Replacements) {
    let Some(session) = data.sessions.edit().get_mut(&member) else { return };
    session.window.relabel(|held| {
        if let Some(pairs) = replacements.get_mut(&copy_id(held))
            && let Some(at) = pairs.iter().position(|(old, _)| old == held)
        {
            *held = pairs.swap_remove(at).1;
        }
    });
}

fn copy_id(message: &Delivery) -> CopyId {
    (message.payload, message.userid().map(user_key))
}

/// `None` unless an adoption is under way.
fn free_places(data: &Data, id: ShareId) -> Option<Range<Place>> {
    let work = data.shares.get(&id)?.work.as_ref()?;
    work.is_adopting.then(|| work.free_places.clone())
}

fn continue_with(data: &mut Data, id: ShareId, free: Range<Place>) {
    if let Some(work) = work_mut(data, id) {
        work.free_places = free;
        work.is_adopting = true;
    }
}

fn work_mut(data: &mut Data, id: ShareId) -> Option<&mut WorkQueue> {
    data.shares.edit().get_mut(&id)?.work.as_deref_mut()
}
