//! The sessions and undeclared groups that hold what users have sent to the backend.
//!
//! Such a message has no other copy, so its queue must not drop it, whether or not somebody has declared that queue.
//! A trusted login's persistent session, or a group with a trusted member, therefore becomes an *input queue* with its
//! first QoS 1 or 2 message from a user. The limits of the backend's queues then apply to all its messages.
//!
//! The broker's message expiry counts only while an input queue has no consumer. A consumer may come and go often, so
//! that must not change every waiting message. The messages carry only their own expiry instead. One timer notes which
//! identifiers have been given out by which time, and expires the messages of the queues that have long been unserved.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::delivery::enqueue;
use super::discards::{discard_shared, trace_missed};
use super::group_limits::{copy_for_group, renew_waiting, set_expiry};
use super::groups::enqueue_shared;
use super::index::{list_group, unlist_group};
use super::queue_ref::QueueRef;
use super::service::{Service, is_starting, service_of};
use super::subscribe::find_or_create_group;
use crate::apply::Apply;
use crate::queue::Backlog;
use crate::state::Data;
use crate::store::Room;
use crate::timers::Timer;
use crate::types::after;
use crate::{
    ClusterSettings, Delivery, DiscardCause, DropReason, GroupDeclaration, Millis, PayloadId, QoS, Route, SessionId,
    ShareId, SubscriptionKey, publish, store,
};

/// The message expiry is measured in this many steps, so a message expires at most two steps late.
const STEPS: u32 = 60;
/// The longest time between two reviews, after which changed settings take effect.
const REVIEW_SECS_MAX: u32 = 60;

/// The order of the fields is part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InputQueues {
    /// A session is listed under [`SessionId::as_queue`].
    ids: BTreeSet<ShareId>,
    /// Oldest first: an identifier, and a time by which all messages up to that one had arrived.
    arrivals: VecDeque<(PayloadId, Millis)>,
    /// `None` while no queue is listed.
    review_at: Option<Millis>,
}

impl InputQueues {
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    #[inline]
    pub(crate) fn contains(&self, id: ShareId) -> bool {
        self.ids.contains(&id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = ShareId> {
        self.ids.iter().copied()
    }

    pub(super) fn deadline(&self) -> Millis {
        self.review_at.unwrap_or(Millis::MAX)
    }

    /// A time by which a message had arrived. `None` if it is newer than the last step.
    pub(super) fn arrived_by(&self, payload: PayloadId) -> Option<Millis> {
        self.arrivals.iter().find(|(last, _)| payload <= *last).map(|(_, at)| *at)
    }

    /// Takes a step if one is due. Returns the newest identifier that is as old as the expiry.
    fn advance(&mut self, last: PayloadId, now: Millis, expiry_secs: u32) -> Option<PayloadId> {
        if self.arrivals.back().is_none_or(|(_, at)| after(*at, (expiry_secs / STEPS).max(1)) <= now) {
            self.arrivals.push_back((last, now));
        }
        let expired = self.arrivals.partition_point(|(_, at)| after(*at, expiry_secs) <= now);
        self.arrivals.drain(..expired.checked_sub(1)?);
        self.arrivals.front().map(|(last, _)| *last)
    }
}

/// Makes input queues of the backend's sessions and groups that get a user's QoS 1 or 2 message.
pub(crate) fn protect_recipients(cx: &mut Apply<'_>, route: &Route) {
    for recipient in route.recipients.iter().filter(|recipient| recipient.qos != QoS::AtMostOnce) {
        let session = cx.data.sessions.get(&recipient.session);
        if session.is_some_and(|session| session.is_trusted() && session.is_persistent && !session.is_input_queue) {
            protect_session(cx, recipient.session);
            // The driver still checks each message's own expiry at its delivery.
            set_own_expiries(cx, recipient.session, |_| Millis::MAX);
        }
    }
    for &id in &route.shares {
        if cx.data.shares.get(&id).is_some_and(|group| !group.is_lasting() && group.kind().is_backend) {
            set_group_protection(cx, id, true);
            renew_waiting(cx, id, None, GroupDeclaration::default());
        }
    }
}

/// Gives a message to a session that is an input queue, unless one of the backend's limits keeps it out.
pub(crate) fn enqueue_input(cx: &mut Apply<'_>, id: SessionId, delivery: Delivery, room: &Room) {
    if let Some(cause) = publish::obstacle(cx, id.as_queue(), &delivery, room) {
        return trace_missed(cx, id.as_queue(), cause, delivery.qos);
    }
    store::charge_input(cx, id.as_queue(), &delivery);
    enqueue(cx, id, delivery, room);
}

pub(crate) fn restore_input_sessions(cx: &mut Apply<'_>, client_ids: &[Box<str>]) {
    for client_id in client_ids {
        cx.index.clients.get(client_id).copied().inspect(|id| protect_session(cx, *id));
    }
}

/// Creates the group of a backup, and appends some of its messages. A group that is declared already adopts them.
pub(crate) fn restore_input_group(cx: &mut Apply<'_>, key: &SubscriptionKey, messages: Vec<Delivery>) {
    let id = find_or_create_group(cx, key);
    if cx.data.shares.get(&id).is_some_and(|group| !group.is_lasting()) {
        set_group_protection(cx, id, true);
    }
    for delivery in messages {
        enqueue_shared(cx, id, copy_for_group(cx, id, &delivery, delivery.expires_at), &Room::Unlimited);
    }
}

/// Makes an ordinary queue of a session whose new login is not trusted.
pub(super) fn unprotect_session(cx: &mut Apply<'_>, id: SessionId) {
    if !cx.data.input_queues.contains(id.as_queue()) {
        return;
    }
    forget_input_queue(cx, id.as_queue());
    cx.data.sessions.edit().get_mut(&id).into_iter().for_each(|session| session.is_input_queue = false);
    let deadline = after(cx.now, cx.data.settings.message_expiry_secs);
    set_own_expiries(cx, id, |own| own.min(deadline));
}

pub(super) fn set_group_protection(cx: &mut Apply<'_>, id: ShareId, is_input_queue: bool) {
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    unlist_group(cx.index, id, group);
    group.is_input_queue = is_input_queue;
    list_group(cx.index, id, group);
    if is_input_queue {
        group.ends_at = Millis::MAX;
        list_input_queue(cx, id);
    } else {
        forget_input_queue(cx, id);
    }
}

/// Call it when a session ends.
pub(super) fn forget_input_queue(cx: &mut Apply<'_>, id: ShareId) {
    cx.data.input_queues.edit().ids.remove(&id);
}

/// Expires the messages of the unserved input queues, and ends the abandoned groups that have no member.
pub(crate) fn review_input_queues(cx: &mut Apply<'_>) {
    if cx.data.input_queues.is_empty() {
        cx.data.input_queues.edit().arrivals.clear();
        return schedule_review(cx, None);
    }
    let (last, expiry_secs) = (PayloadId(cx.data.last_id), cx.data.settings.message_expiry_secs);
    let last_expired = cx.data.input_queues.edit().advance(last, cx.now, expiry_secs);
    let mut is_complete = true;
    // No consumer can connect during a start or a restore.
    if !is_starting(cx) && !cx.data.is_restoring() {
        for id in Vec::from_iter(cx.data.input_queues.ids()) {
            is_complete &= last_expired.is_none_or(|last| expire_up_to(cx, id, last));
            end_if_abandoned(cx, id);
        }
    }
    let secs = if is_complete { review_secs(&cx.data.settings) } else { 0 };
    schedule_review(cx, Some(after(cx.now, secs)));
}

impl Data {
    /// When the broker's expiry removes the first message of an input queue that stays without a consumer.
    pub(super) fn unserved_expiry(&self, queue: QueueRef<'_>) -> Option<Millis> {
        let first = queue.backlog().items().front().filter(|_| queue.is_input_queue())?;
        let arrival = self.input_queues.arrived_by(first.payload).or(self.history.map(|history| history.time))?;
        Some(after(arrival.max(self.unserved_since(queue)), self.settings.message_expiry_secs))
    }
}

fn protect_session(cx: &mut Apply<'_>, id: SessionId) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    session.is_input_queue = true;
    list_input_queue(cx, id.as_queue());
}

/// Changes the expiry of the messages that a session has not got from a group.
fn set_own_expiries(cx: &mut Apply<'_>, id: SessionId, change: impl Fn(Millis) -> Millis) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let expiry_of = |delivery: &Delivery| match delivery.is_shared() {
        true => delivery.expires_at,
        false => change(delivery.expires_at),
    };
    set_expiry(&mut session.backlog, expiry_of);
    session.window.relabel(|delivery| delivery.expires_at = expiry_of(delivery));
}

fn list_input_queue(cx: &mut Apply<'_>, id: ShareId) {
    cx.data.input_queues.edit().ids.insert(id);
    if cx.data.input_queues.review_at.is_none() {
        schedule_review(cx, Some(after(cx.now, 1)));
    }
}

fn schedule_review(cx: &mut Apply<'_>, at: Option<Millis>) {
    let earlier = std::mem::replace(&mut cx.data.input_queues.edit().review_at, at);
    cx.index.timers.change(|| Timer::InputQueues, earlier, at);
}

fn review_secs(settings: &ClusterSettings) -> u32 {
    let abandoned_after_secs = Some(settings.abandoned_after_secs).filter(|secs| *secs > 0).unwrap_or(u32::MAX);
    (settings.message_expiry_secs.min(abandoned_after_secs) / STEPS).clamp(1, REVIEW_SECS_MAX)
}

/// Expires the messages up to `last`, if their queue has had no consumer for the whole expiry. Returns `false` if the
/// budget has not sufficed.
fn expire_up_to(cx: &mut Apply<'_>, id: ShareId, last: PayloadId) -> bool {
    let is_expired = |backlog: &Backlog| backlog.items().front().is_some_and(|first| first.payload <= last);
    let has_expired_messages = |cx: &Apply<'_>| {
        let unserved = cx.data.queue_ref(id).filter(|queue| !queue.has_consumer() && is_expired(queue.backlog()));
        unserved
            .is_some_and(|queue| after(cx.data.unserved_since(queue), cx.data.settings.message_expiry_secs) <= cx.now)
    };
    if !has_expired_messages(cx) {
        return true;
    }
    // Take at least one message, because the timer itself may have spent the rest of the budget.
    let len_max = cx.budget.max(1);
    let take = |backlog: &mut Backlog| {
        Vec::from_iter(std::iter::from_fn(|| is_expired(backlog).then(|| backlog.pop())?).take(len_max))
    };
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        let expired = take(&mut group.backlog);
        cx.spend(expired.len());
        discard_shared(cx, id, expired, DiscardCause::Expired);
    } else if let Some(session) = cx.data.sessions.edit().get_mut(&SessionId(id.0)) {
        let expired = take(&mut session.backlog);
        cx.budget = cx.budget.saturating_sub(expired.len());
        cx.out.discard(Some(&session.client_id), expired, DropReason::Expired);
    }
    !has_expired_messages(cx)
}

/// The group's own timer then ends it, as it ends any undeclared group without members.
fn end_if_abandoned(cx: &mut Apply<'_>, id: ShareId) {
    let group = cx.data.shares.get(&id).filter(|group| group.members.is_empty());
    if group.is_none_or(|group| service_of(cx, QueueRef::Share(group)) != Service::Abandoned) {
        return;
    }
    set_group_protection(cx, id, false);
    if let Some(group) = cx.data.shares.edit().get_mut(&id) {
        group.ends_at = cx.now;
        group.is_left_by_backend = true;
    }
}
