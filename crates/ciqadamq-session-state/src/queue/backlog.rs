//! The messages of a queue that no client has seen.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::delivery::Class;
use super::packed::{Compact, Packed, Repeats};
use crate::amqp::Order;
use crate::collections::{Empty, Sparse, impl_empty};
use crate::rules::Rules;
use crate::{Delivery, Millis, Usage};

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
        Usage { messages: self.items().len() as u64, bytes: self.bytes() }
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
        let mut counts = [0_usize; 3];
        for class in CLASSES {
            for queued in self.items().iter().filter(|queued| queued.class() == class) {
                if !is_too_much(load) {
                    break;
                }
                load -= Usage::of(queued.size);
                counts[class as usize] += 1;
            }
        }
        self.extract(|queued| {
            let left = &mut counts[queued.class() as usize];
            let is_dropped = *left > 0;
            *left -= usize::from(is_dropped);
            is_dropped
        })
    }

    /// Inserts a message regardless of the limit.
    pub(crate) fn insert(&mut self, at: usize, delivery: Delivery) {
        let sweep_at = self.deadline().min(delivery.expires_at);
        let waiting = &mut *self.0;
        waiting.bytes += u64::from(delivery.size);
        waiting.sweep_at = Some(sweep_at);
        waiting.items.insert(at, delivery);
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
        if let Some(waiting) = self.0.allocated() {
            waiting.sweep_at = waiting.items.earliest_expiry().map(|at| at.max(now.saturating_add(SWEEP_INTERVAL)));
        }
        expired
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
