//! A sequence of deliveries that takes about ten bytes for each.
//!
//! Replicas divide equal sequences into different chunks, so no result may depend on that division.

mod chunk;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::chunk::{CHUNK_LEN, Chunk};
use super::delivery::Class;
use crate::amqp::Order;
use crate::collections::Exact;
use crate::{Delivery, PayloadId, Usage};

/// The encoding is that of a `Vec`.
#[derive(Clone, Default)]
pub(crate) struct Packed {
    /// The first message. It is not packed, because most decisions need only this one.
    front: Option<Delivery>,
    /// The other messages. A snapshot shares the chunks that have not changed since it was taken. No chunk is empty.
    chunks: VecDeque<Arc<Chunk>>,
    by_class: [u32; 3],
    /// An upper limit for the order of the messages.
    newest: Order,
    /// `None` until a message that contributes to the sums has been inserted.
    sums: Option<Box<Sums>>,
}

/// Sums to which only events and the messages of named queues contribute.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sums {
    /// See [`Delivery::envelope_bytes`].
    pub(crate) envelope_bytes: u64,
    /// See [`Delivery::history_bytes`].
    pub(crate) history_bytes: u64,
    /// The push events and receipts.
    pub(crate) events: Usage,
}

impl Sums {
    /// `None` for an ordinary message.
    fn of(delivery: &Delivery) -> Option<Self> {
        let is_event = delivery.event().is_some();
        (is_event || delivery.trail().is_some()).then(|| Self {
            envelope_bytes: delivery.envelope_bytes(),
            history_bytes: delivery.history_bytes(),
            events: if is_event { Usage::of(delivery.size) } else { Usage::default() },
        })
    }
}

impl Packed {
    pub(crate) const fn new() -> Self {
        Self { front: None, chunks: VecDeque::new(), by_class: [0; 3], newest: Order::FIRST, sums: None }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_class.iter().map(|count| *count as usize).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.front.is_none()
    }

    pub(crate) fn front(&self) -> Option<&Delivery> {
        self.front.as_ref()
    }

    pub(crate) fn back(&self) -> Option<Delivery> {
        self.chunks.back().map_or_else(|| self.front.clone(), |last| last.iter().last())
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Delivery> + use<'_> {
        Exact::new(self.front.iter().cloned().chain(self.chunks.iter().flat_map(|chunk| chunk.iter())), self.len())
    }

    pub(crate) fn sums(&self) -> Sums {
        self.sums.as_deref().copied().unwrap_or_default()
    }

    /// The position and the payload of the first push event or receipt.
    pub(crate) fn first_event(&self) -> Option<(usize, PayloadId)> {
        let at = self.position(|chunk| chunk.has_had_event, |delivery| delivery.event().is_some())?;
        Some((at, self.iter_from(at).next()?.payload))
    }

    /// The positions of the events about a message, if they stand at that message's place in the order.
    pub(crate) fn events_about(&self, payload: PayloadId) -> Range<usize> {
        let start = self.position_for(Order::new(0, (payload, 0)));
        let events = self.iter_from(start).take_while(|queued| queued.payload == payload && queued.event().is_some());
        start..start + events.count()
    }

    /// The position of the first message of a class.
    pub(crate) fn first_of(&self, class: Class) -> Option<usize> {
        if self.by_class[class as usize] == 0 {
            return None;
        }
        self.position(|chunk| chunk.may_have(class), |delivery| delivery.class() == class)
    }

    /// The position of the first message that does not come before this place, or the end.
    pub(crate) fn position_for(&self, place: Order) -> usize {
        if place > self.newest {
            return self.len();
        }
        self.position(|chunk| chunk.newest >= place, |delivery| delivery.order() >= place).unwrap_or(self.len())
    }

    /// A position beyond the end appends.
    pub(crate) fn insert(&mut self, at: usize, delivery: Delivery) {
        let is_last = at >= self.len();
        self.by_class[delivery.class() as usize] += 1;
        self.newest = self.newest.max(delivery.order());
        if let Some(added) = Sums::of(&delivery) {
            let sums = self.sums.get_or_insert_default();
            sums.envelope_bytes += added.envelope_bytes;
            sums.history_bytes += added.history_bytes;
            sums.events += added.events;
        }
        match (&mut self.front, at.checked_sub(1)) {
            (None, _) => self.front = Some(delivery),
            _ if is_last => self.append(delivery),
            (Some(front), None) => {
                let second = std::mem::replace(front, delivery);
                self.insert_packed(0, second);
            }
            (Some(_), Some(at)) => self.insert_packed(at, delivery),
        }
    }

    pub(crate) fn remove(&mut self, at: usize) -> Option<Delivery> {
        let removed = match at.checked_sub(1) {
            None => {
                let second = self.pop_packed();
                std::mem::replace(&mut self.front, second)?
            }
            Some(at) => {
                let (chunk, at) = self.locate(at)?;
                self.repack(chunk, |all| all.remove(at))
            }
        };
        self.by_class[removed.class() as usize] -= 1;
        if let Some((sums, removed)) = self.sums.as_mut().zip(Sums::of(&removed)) {
            sums.envelope_bytes -= removed.envelope_bytes;
            sums.history_bytes -= removed.history_bytes;
            sums.events -= removed.events;
        }
        Some(removed)
    }

    pub(crate) fn iter_from(&self, at: usize) -> impl Iterator<Item = Delivery> + use<'_> {
        let front = self.front.clone().filter(|_| at == 0);
        let end = (self.chunks.len(), 0);
        let (chunk, skipped) = if at < self.len() { self.locate(at.saturating_sub(1)).unwrap_or(end) } else { end };
        front.into_iter().chain(self.chunks.range(chunk..).flat_map(|chunk| chunk.iter()).skip(skipped))
    }

    fn append(&mut self, delivery: Delivery) {
        match self.chunks.back_mut().filter(|last| last.has_room()) {
            Some(last) => Arc::make_mut(last).push(delivery),
            None => {
                if self.chunks.is_empty() {
                    self.chunks.reserve_exact(1);
                }
                self.chunks.push_back(Arc::new(Chunk::of([delivery])));
            }
        }
    }

    fn insert_packed(&mut self, at: usize, delivery: Delivery) {
        match self.locate(at) {
            Some((chunk, at)) => self.repack(chunk, |all| all.insert(at, delivery)),
            None => self.append(delivery),
        }
    }

    fn pop_packed(&mut self) -> Option<Delivery> {
        let first = Arc::make_mut(self.chunks.front_mut()?);
        let delivery = first.pop();
        if first.len() == 0 {
            self.chunks.pop_front();
        }
        delivery
    }

    /// The chunk of a position among the packed messages, and the position within it.
    fn locate(&self, mut at: usize) -> Option<(usize, usize)> {
        for (number, chunk) in self.chunks.iter().enumerate() {
            if at < chunk.len() {
                return Some((number, at));
            }
            at -= chunk.len();
        }
        None
    }

    /// Adds one message to a chunk, or removes one.
    fn repack<T>(&mut self, number: usize, change: impl FnOnce(&mut Vec<Delivery>) -> T) -> T {
        let mut all: Vec<_> = self.chunks[number].iter().collect();
        let result = change(&mut all);
        if all.len() > CHUNK_LEN {
            self.chunks.insert(number + 1, Arc::new(Chunk::of(all.split_off(CHUNK_LEN / 2))));
        }
        if all.is_empty() {
            self.chunks.remove(number);
        } else {
            self.chunks[number] = Arc::new(Chunk::of(all));
        }
        result
    }

    /// `may_have` must accept every chunk that has a match.
    fn position(&self, may_have: impl Fn(&Chunk) -> bool, is_match: impl Fn(&Delivery) -> bool) -> Option<usize> {
        if is_match(self.front.as_ref()?) {
            return Some(0);
        }
        let mut before = 1;
        for chunk in &self.chunks {
            if may_have(chunk)
                && let Some(at) = chunk.iter().position(|delivery| is_match(&delivery))
            {
                return Some(before + at);
            }
            before += chunk.len();
        }
        None
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.by_class == other.by_class && self.iter().eq(other.iter())
    }
}

impl Eq for Packed {}

impl fmt::Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Deliveries)
    }
}

struct Deliveries;

impl<'de> Visitor<'de> for Deliveries {
    type Value = Packed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence of deliveries")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut deliveries: A) -> Result<Packed, A::Error> {
        let mut packed = Packed::new();
        while let Some(delivery) = deliveries.next_element()? {
            packed.insert(usize::MAX, delivery);
        }
        Ok(packed)
    }
}
