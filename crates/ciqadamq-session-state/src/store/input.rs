//! Counts the messages that wait in the backend's queues against the users who have sent them.
//!
//! A queue hands out its messages in order. A message has therefore left when the queue's first one comes after it.
//! The order of fields is part of the format.

use std::collections::BTreeSet;
use std::ops::Bound::Included;

use serde::{Deserialize, Serialize};

use super::accounts::Payer;
use super::admission::Quota;
use crate::amqp::Order;
use crate::apply::Apply;
use crate::collections::{PagedMap, Table};
use crate::queue::Job;
use crate::sessions::QueueRef;
use crate::state::Data;
use crate::{Delivery, Message, PayloadId, QoS, Service, SessionId, ShareId, Usage, sessions};

/// A queue, and the place of a message in it.
type Key = (ShareId, Order);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Input {
    /// The user key of each message's sender, and the message's size.
    messages: PagedMap<Key, (u64, u32)>,
    /// The senders by user key. Each has at least one message.
    senders: Table<u64, SenderInput>,
    /// The queues from which some of `messages` may have left.
    changed: BTreeSet<ShareId>,
    /// The sums of `messages` by user key and queue. No sum is zero.
    #[serde(skip)]
    in_queues: PagedMap<(u64, ShareId), Usage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SenderInput {
    userid: Box<str>,
    load: Usage,
}

impl Input {
    /// The number of counted messages in all queues.
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn sender_count(&self) -> usize {
        self.senders.len()
    }

    /// A message counts once for each queue.
    pub(crate) fn load_of(&self, user: u64) -> Usage {
        self.senders.get(&user).map(|sender| sender.load).unwrap_or_default()
    }

    fn load_in(&self, user: u64, queue: ShareId) -> Usage {
        self.in_queues.get(&(user, queue)).copied().unwrap_or_default()
    }

    /// A user's load in each queue that has its messages.
    pub(crate) fn loads_of(&self, user: u64) -> impl Iterator<Item = (ShareId, Usage)> {
        let own = self.in_queues.range_from(Included(&(user, ShareId(0))));
        own.take_while(move |((found, _), _)| *found == user).map(|((_, queue), load)| (*queue, *load))
    }

    /// Derives the sums that a snapshot leaves out.
    pub(crate) fn with_sums(mut self) -> Self {
        for ((queue, _), (user, size)) in self.messages.iter() {
            add_load(&mut self.in_queues, (*user, *queue), *size);
        }
        self
    }

    pub(crate) fn loads(&self) -> impl Iterator<Item = (u64, Usage)> {
        self.senders.iter().map(|(user, sender)| (*user, sender.load))
    }

    pub(crate) fn userid_of(&self, user: u64) -> Option<&str> {
        self.senders.get(&user).map(|sender| &*sender.userid)
    }

    /// The user key and the userid against which a waiting message counts.
    pub(crate) fn sender_in(&self, queue: ShareId, delivery: &Delivery) -> Option<(u64, &str)> {
        let &(user, _) = self.messages.get(&(queue, delivery.order()))?;
        Some((user, self.userid_of(user)?))
    }

    /// Counts a message against its sender. The events about one message count once.
    fn insert(&mut self, key: Key, user: u64, userid: &str, size: u32) {
        if self.messages.get(&key).is_some() {
            return;
        }
        self.messages.insert(key, (user, size));
        self.changed.insert(key.0);
        add_load(&mut self.in_queues, (user, key.0), size);
        match self.senders.get_mut(&user) {
            Some(known) => known.load += Usage::of(size),
            None => self.senders.insert(user, SenderInput { userid: userid.into(), load: Usage::of(size) }),
        }
    }

    fn remove(&mut self, key: Key) {
        let Some((user, size)) = self.messages.remove(&key) else { return };
        if let Some(load) = self.in_queues.get_mut(&(user, key.0)) {
            *load -= Usage::of(size);
            if load.messages == 0 {
                self.in_queues.remove(&(user, key.0));
            }
        }
        let Some(sender) = self.senders.get_mut(&user) else { return };
        sender.load -= Usage::of(size);
        if sender.load.messages == 0 {
            self.senders.remove(&user);
        }
    }

    pub(crate) fn note_change(&mut self, queue: ShareId) {
        if self.oldest_in(queue).is_some() {
            self.changed.insert(queue);
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Forgets the messages that have left their queues, each for one unit of `budget`.
    ///
    /// `first_in` gives the place of a queue's first message.
    fn forget_taken(&mut self, budget: &mut usize, first_in: impl Fn(ShareId) -> Option<Order>) {
        while let Some(&queue) = self.changed.first() {
            let first = first_in(queue);
            while let Some(taken) = self.oldest_in(queue).filter(|oldest| first.is_none_or(|first| *oldest < first)) {
                let Some(left) = budget.checked_sub(1) else { return };
                *budget = left;
                self.remove((queue, taken));
            }
            self.changed.pop_first();
        }
    }

    /// The queue of each message.
    pub(crate) fn queues(&self) -> impl Iterator<Item = ShareId> {
        self.messages.iter().map(|((queue, _), _)| *queue)
    }

    /// Whether the senders' loads are the sums of their messages.
    pub(crate) fn is_consistent(&self) -> bool {
        let mut sums = std::collections::BTreeMap::<u64, Usage>::new();
        self.messages.values().for_each(|(user, size)| *sums.entry(*user).or_default() += Usage::of(*size));
        self.loads().eq(sums)
    }

    fn oldest_in(&self, queue: ShareId) -> Option<Order> {
        let ((found, place), _) = self.messages.range_from(Included(&(queue, Order::FIRST))).next()?;
        (*found == queue).then_some(*place)
    }
}

fn add_load(loads: &mut PagedMap<(u64, ShareId), Usage>, key: (u64, ShareId), size: u32) {
    match loads.get_mut(&key) {
        Some(load) => *load += Usage::of(size),
        None => loads.insert(key, Usage::of(size)),
    }
}

/// The user who has caused the messages that now enter queues.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) payer: Payer,
    /// Whether the user's messages in all queues together have reached the quota, and the current one may be refused
    /// for that.
    pub(crate) is_over_quota: bool,
    /// The quota applies only in the queues that are served at least this well.
    pub(crate) service_min: Service,
}

/// The user who has published a message, unless that is the backend.
pub(crate) fn sender_of(cx: &Apply<'_>, message: &Message, quota: Quota) -> Option<Sender> {
    if !cx.data.rules.limits_senders {
        return None;
    }
    let publisher = || {
        let id = cx.requester.or_else(|| cx.index.clients.get(&message.publisher).copied())?;
        cx.data.sessions.get(&id)?.payer()
    };
    match quota {
        Quota::Client => Some(as_sender(cx, publisher()?)),
        // A QoS 0 message for offline recipients arrives as a plugin's does.
        Quota::Plugin if message.qos == QoS::AtMostOnce => Some(as_sender(cx, publisher()?)),
        Quota::Will => Some(as_sender(cx, cx.deferred_sender.clone()?)),
        // The message was acknowledged when it was stored, so it counts but is never refused.
        Quota::Delayed { .. } => Some(Sender { is_over_quota: false, ..as_sender(cx, cx.deferred_sender.clone()?) }),
        Quota::Plugin | Quota::Event | Quota::Stored => None,
    }
}

/// Records who pays for a Will or a delayed message when it is published.
pub(crate) fn defer_sender(cx: &mut Apply<'_>, payload: PayloadId, payer: Option<Payer>) {
    if let Some(payer) = payer.filter(|_| cx.data.rules.limits_senders) {
        cx.data.deferred_senders.edit().insert(payload, payer);
    }
}

pub(crate) fn forget_deferred_sender(cx: &mut Apply<'_>, payload: PayloadId) {
    cx.data.deferred_senders.edit().remove(&payload);
}

pub(crate) fn as_sender(cx: &Apply<'_>, payer: Payer) -> Sender {
    let is_over_quota = reaches_quota(cx, cx.data.input.load_of(payer.key));
    Sender { payer, is_over_quota, service_min: Service::Abandoned }
}

/// Whether a queue takes no more messages from the current sender.
pub(crate) fn is_over_quota_in(cx: &Apply<'_>, id: ShareId, queue: QueueRef<'_>) -> bool {
    let Some(sender) = cx.sender.as_ref().filter(|sender| sender.is_over_quota) else { return false };
    let is_summed = !cx.data.rules.limits_senders_per_queue;
    has_quota(cx, sender, queue) && (is_summed || reaches_quota(cx, cx.data.input.load_in(sender.payer.key, id)))
}

/// Whether the sender's message counts in a queue. A length limit of its own makes the quota unnecessary, except in a
/// work queue, where one waiting lane could displace all others.
pub(crate) fn has_quota(cx: &Apply<'_>, sender: &Sender, queue: QueueRef<'_>) -> bool {
    let is_limited = queue.share().is_some_and(|share| share.has_length_limit() && share.work.is_none());
    let is_exempt = || is_limited || sessions::service_of(cx, queue) < sender.service_min;
    queue.kind().is_backend && !(cx.data.rules.limits_senders_per_queue && is_exempt())
}

fn reaches_quota(cx: &Apply<'_>, load: Usage) -> bool {
    let quota = cx.data.settings.input_quota(&cx.limits);
    let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
    has_reached(load.messages, quota.messages) || has_reached(load.bytes, quota.bytes)
}

/// Counts a message against its sender, if it will wait. Call it before the message enters the queue.
pub(crate) fn charge_input(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    let is_counted = delivery.event().is_none() || !cx.data.rules.limits_senders_per_queue;
    let Some(sender) = cx.sender.as_ref().filter(|_| is_counted) else { return };
    let Some(queue) = cx.data.queue_ref(id).filter(|queue| has_quota(cx, sender, *queue)) else { return };
    if !queue.has_consumer() || !queue.backlog().items().is_empty() {
        cx.data.input.edit().insert((id, delivery.order()), sender.payer.key, &sender.payer.userid, delivery.size);
    }
}

/// Counts a message of a work queue against its sender, each time that it enters the backlog.
pub(crate) fn charge_job(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    if let Some(Job { payer: Some(user), sender: Some(userid), .. }) = delivery.job() {
        cx.data.input.edit().insert((id, delivery.order()), *user, userid, delivery.size);
    }
}

/// Stops counting a message that has left its queue from another place than the front.
pub(crate) fn forget_input(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    cx.data.input.edit().remove((id, delivery.order()));
}

/// Stops counting the messages that the fronts of their queues have passed, within the entry's budget.
pub(crate) fn forget_taken_input(cx: &mut Apply<'_>) {
    let Data { input, shares, sessions, .. } = &mut *cx.data;
    if input.has_work() {
        let first_in = |id: ShareId| {
            let session = || sessions.get(&SessionId(id.0)).filter(|session| session.is_input_queue);
            let backlog = shares.get(&id).map(|share| &share.backlog).or_else(|| Some(&session()?.backlog))?;
            Some(backlog.items().front()?.order())
        };
        input.edit().forget_taken(&mut cx.budgets.releases, first_in);
    }
}
