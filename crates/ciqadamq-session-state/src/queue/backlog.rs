//! The messages of a queue that no client has seen.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::delivery::{Class, Source};
use super::packed::{Compact, Packed, Repeats};
use crate::amqp::Order;
use crate::collections::{Empty, Sparse, impl_empty};
use crate::rules::Rules;
use crate::{Delivery, Millis, PayloadId, Usage};

/// The least time between two searches of one backlog for expired messages.
pub(crate) const SWEEP_INTERVAL: Millis = 1000;
/// The longest time between two checks of a backlog that is too long to search.
const SWEEP_INTERVAL_MAX: Millis = 60_000;
/// Bytes that each message adds to a queue's size, apart from its content.
pub(crate) const MESSAGE_OVERHEAD: u64 = 320;
/// Removing one message from the middle of a backlog takes about as long as copying this many.
const MESSAGES_PER_REPACK: usize = 32;
/// In the order of dropping.
const CLASSES: [Class; 3] = [Class::AtMostOnce, Class::Fanout, Class::Private];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Backlog(Sparse<Waiting>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Waiting {
    items: Packed,
    bytes: u64,
    sweep_at: Option<Millis>,
}

impl_empty!(Waiting = Waiting { items: Packed::new(), bytes: 0, sweep_at: None });

impl Serialize for Compact<&Backlog> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Waiting { items, bytes, sweep_at } = &*self.0.0;
        (Compact(items), bytes, sweep_at).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Compact<Backlog> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (Compact(items), bytes, sweep_at) = Deserialize::deserialize(deserializer)?;
        Ok(Self(Backlog(Waiting { items, bytes, sweep_at }.into())))
    }
}

impl Backlog {
    pub(crate) fn items(&self) -> &Packed {
        &self.0.items
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.0.sweep_at.unwrap_or(Millis::MAX)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// The bytes that count against `x-max-length-bytes`.
    pub(crate) fn body_bytes(&self) -> u64 {
        self.0.bytes - self.items().sums().envelope_bytes
    }

    pub(crate) fn load(&self) -> Usage {
        Usage::new(self.items().len() as u64, self.bytes())
    }

    /// The part of [`Self::load`] that does not count against the backend's share.
    pub(crate) fn repeats(&self, rules: Rules) -> Repeats {
        if rules.counts_list_payloads_once { self.items().sums().repeats } else { Repeats::default() }
    }

    /// Removes the oldest message of the lowest class, unless that class is above `class_max`.
    pub(crate) fn drop_one(&mut self, class_max: Class) -> Option<Delivery> {
        let mut classes = CLASSES.into_iter().filter(|class| *class <= class_max);
        self.remove(classes.find_map(|class| self.items().first_of(class))?)
    }

    /// Removes messages in the order of [`Self::drop_one`] for as long as what is left meets a condition.
    pub(crate) fn drop_while(&mut self, is_too_much: impl Fn(Usage) -> bool) -> Vec<Delivery> {
        let mut load = self.load();
        if !is_too_much(load) {
            return Vec::new();
        }
        let mut positions = Vec::new();
        for (at, size) in CLASSES.into_iter().flat_map(|class| self.items().sizes_of(class)) {
            load -= Usage::of(size);
            positions.push(at);
            if !is_too_much(load) {
                break;
            }
        }
        positions.sort_unstable();
        if positions.len() > self.items().len() / MESSAGES_PER_REPACK {
            let mut positions = positions.into_iter().peekable();
            let mut all = 0..;
            return self.extract(|_| all.next().is_some_and(|at| positions.next_if_eq(&at).is_some()));
        }
        // Each removal moves the later messages forward.
        let dropped = (0..).zip(positions).filter_map(|(earlier, at)| self.remove(at - earlier)).collect();
        self.renew_deadline();
        dropped
    }

    /// Inserts a message regardless of the limit.
    pub(crate) fn insert(&mut self, at: usize, delivery: Delivery) {
        let sweep_at = self.deadline().min(delivery.expires_at);
        let waiting = &mut *self.0;
        waiting.bytes += u64::from(delivery.size);
        waiting.sweep_at = Some(sweep_at);
        waiting.items.insert(at, delivery);
    }

    /// Like [`Self::insert`], for messages that follow each other. The cost hardly depends on the position.
    pub(crate) fn insert_all(&mut self, at: usize, deliveries: Vec<Delivery>) {
        let Some(earliest_expiry) = deliveries.iter().map(|delivery| delivery.expires_at).min() else { return };
        let sweep_at = self.deadline().min(earliest_expiry);
        let waiting = &mut *self.0;
        waiting.bytes += deliveries.iter().map(|delivery| u64::from(delivery.size)).sum::<u64>();
        waiting.sweep_at = Some(sweep_at);
        waiting.items.insert_all(at, deliveries);
    }

    /// Inserts a message at its place in the order, regardless of the limit.
    pub(crate) fn insert_in_order(&mut self, delivery: Delivery) {
        self.insert(self.items().position_for(delivery.order()), delivery);
    }

    /// Like [`Self::insert_in_order`], but behind the other copies of a list.
    pub(crate) fn append_in_order(&mut self, delivery: Delivery, rules: Rules) {
        if rules.keeps_list_order {
            self.insert(self.items().position_behind(delivery.order()), delivery);
        } else {
            self.insert_in_order(delivery);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        self.remove(0)
    }

    pub(crate) fn remove(&mut self, at: usize) -> Option<Delivery> {
        self.remove_with(|items| items.remove(at))
    }

    /// See [`Packed::take`].
    pub(crate) fn take(&mut self, order: Order) -> Option<Delivery> {
        self.remove_with(|items| items.take(order))
    }

    /// See [`Packed::relabel`].
    pub(crate) fn relabel(&mut self, start: usize, new: Vec<Delivery>) {
        if let Some(waiting) = self.0.allocated() {
            waiting.items.relabel(start, new);
        }
    }

    fn remove_with(&mut self, remove: impl FnOnce(&mut Packed) -> Option<Delivery>) -> Option<Delivery> {
        let waiting = self.0.allocated()?;
        let delivery = remove(&mut waiting.items)?;
        waiting.bytes -= u64::from(delivery.size);
        if waiting.items.is_empty() {
            *self = Self::default();
        }
        Some(delivery)
    }

    /// Removes the oldest messages until `len` are left.
    pub(crate) fn truncate(&mut self, len: usize) -> Vec<Delivery> {
        (len..self.items().len()).filter_map(|_| self.pop()).collect()
    }

    /// Unpacks at most `len_max` messages at a time. An empty backlog has one empty part.
    pub(crate) fn into_parts(mut self, len_max: usize) -> impl Iterator<Item = Vec<Delivery>> {
        let parts = self.items().len().div_ceil(len_max).max(1);
        (0..parts).map(move |_| self.truncate(self.items().len().saturating_sub(len_max)))
    }

    /// Removes the messages that meet a condition, oldest first.
    pub(crate) fn extract(&mut self, mut condition: impl FnMut(&Delivery) -> bool) -> Vec<Delivery> {
        let mut removed = Vec::new();
        for delivery in std::mem::take(self).items().iter() {
            if condition(&delivery) { removed.push(delivery) } else { self.insert(self.items().len(), delivery) }
        }
        removed
    }

    /// Like [`Self::extract`], for the messages from some groups or queues. A backlog without any such is not unpacked.
    pub(crate) fn extract_shared(&mut self, condition: impl Fn(Source) -> bool) -> Vec<Delivery> {
        if self.items().sums().shared > 0 {
            return self.extract(|delivery| delivery.source().is_some_and(&condition));
        }
        self.renew_deadline();
        Vec::new()
    }

    /// Removes an end of the backlog that has all messages that are newer than `payload`.
    pub(crate) fn split_off_newer(&mut self, payload: PayloadId) -> Vec<Delivery> {
        // The order of a message from a group or a queue may differ from its age.
        let is_ordered_by_age = self.items().sums().shared == 0;
        let at = if is_ordered_by_age { self.position_behind(payload) } else { 0 };
        let Some(waiting) = self.0.allocated().filter(|_| at > 0) else { return self.truncate(0) };
        let newer = waiting.items.split_off(at);
        waiting.bytes -= newer.iter().map(|delivery| u64::from(delivery.size)).sum::<u64>();
        self.renew_deadline();
        newer
    }

    /// The position of the first message that is newer than `payload`, or the end.
    pub(crate) fn position_behind(&self, payload: PayloadId) -> usize {
        self.items().position_behind(Order::new(0, (payload, u32::MAX)))
    }

    /// Sets the deadline as [`Self::extract`] does. It is part of the state, so a shortcut must not leave another one.
    fn renew_deadline(&mut self) {
        if let Some(waiting) = self.0.allocated() {
            waiting.sweep_at = waiting.items.earliest_expiry();
        }
    }

    /// Gives each message a new expiry for its present one.
    pub(crate) fn change_expiry(&mut self, change: impl Fn(Millis) -> Millis) {
        if let Some(waiting) = self.0.allocated() {
            waiting.items.change_expiry(change);
            waiting.sweep_at = waiting.items.earliest_expiry();
        }
    }

    /// Sets the deadline by the first message alone, for a backlog that is too long to search.
    pub(crate) fn schedule_by_first(&mut self, now: Millis) {
        let Some(waiting) = self.0.allocated() else { return };
        // A message behind the first may expire earlier, and become the first meanwhile.
        let latest = now.saturating_add(SWEEP_INTERVAL_MAX);
        waiting.sweep_at = waiting.items.front().map(|first| first.expires_at.min(latest));
    }

    pub(crate) fn expire(&mut self, now: Millis) -> Vec<Delivery> {
        if self.deadline() > now {
            return Vec::new();
        }
        let expired = self.remove_expired(now);
        self.schedule_sweep(now);
        expired
    }

    /// Like [`Self::expire`], for at most `count_max` messages. The deadline stays due while there may be more.
    pub(crate) fn expire_some(&mut self, now: Millis, count_max: usize) -> Vec<Delivery> {
        let (mut expired, mut start) = (Vec::new(), 0);
        while self.deadline() <= now && expired.len() < count_max {
            let Some(at) = self.items().next_expired(start, now) else {
                self.schedule_sweep(now);
                break;
            };
            expired.extend(self.remove(at));
            start = at;
        }
        expired
    }

    fn schedule_sweep(&mut self, now: Millis) {
        if let Some(waiting) = self.0.allocated() {
            waiting.sweep_at = waiting.items.earliest_expiry().map(|at| at.max(now.saturating_add(SWEEP_INTERVAL)));
        }
    }

    /// Removes the expired messages one by one, until rebuilding the queue would be less work.
    fn remove_expired(&mut self, now: Millis) -> Vec<Delivery> {
        let mut expired = Vec::new();
        let mut repacks_left = self.items().len() / MESSAGES_PER_REPACK;
        let mut start = 0;
        while let Some(at) = self.items().next_expired(start, now) {
            if at > 0 {
                let Some(left) = repacks_left.checked_sub(1) else {
                    expired.extend(self.extract(|delivery| delivery.expires_at <= now));
                    break;
                };
                repacks_left = left;
            }
            expired.extend(self.remove(at));
            start = at;
        }
        expired
    }
}
