//! A sequence of deliveries that takes about ten bytes for each.
//!
//! Replicas divide equal sequences into different chunks, so no result may depend on that division.

mod chunk;
mod chunks;
mod compact;
mod differences;
mod row;
mod sums;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::chunk::Chunk;
use self::chunks::Chunks;
pub(crate) use self::compact::Compact;
use self::row::Numbers;
pub(crate) use self::sums::Repeats;
use self::sums::{Neighbours, Sums};
use super::delivery::Class;
use crate::amqp::Order;
use crate::collections::Exact;
use crate::{Delivery, Millis, PayloadId};

/// The encoding is that of a `Vec`. [`Compact`] has a shorter one.
#[derive(Clone, Default)]
pub(crate) struct Packed {
    /// The first message. It is not packed, because most decisions need only this one.
    front: Option<Delivery>,
    rest: Chunks,
    by_class: [u32; 3],
    /// An upper limit for the order of the messages.
    newest: Order,
    /// The payload of the first message of [`Class::Fanout`], if there is one.
    first_fanout: PayloadId,
    /// `None` until a message that contributes to the sums has been inserted.
    sums: Option<Box<Sums>>,
}

impl Packed {
    pub(crate) const fn new() -> Self {
        Self {
            front: None,
            rest: Chunks::new(),
            by_class: [0; 3],
            newest: Order::FIRST,
            first_fanout: PayloadId(0),
            sums: None,
        }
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
        self.rest.back().or_else(|| self.front.clone())
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = Delivery> + use<'_> {
        Exact::new(self.iter_from(0), self.len())
    }

    pub(crate) fn iter_from(&self, at: usize) -> impl Iterator<Item = Delivery> + use<'_> {
        self.front.iter().take(usize::from(at == 0)).cloned().chain(self.rest.iter_from(at.saturating_sub(1)))
    }

    pub(crate) fn sums(&self) -> Sums {
        self.sums.as_deref().copied().unwrap_or_default()
    }

    /// The position and the payload of the first push event or receipt.
    pub(crate) fn first_event(&self) -> Option<(usize, PayloadId)> {
        self.find(0, |chunk| chunk.has_had_event, Numbers::is_event).map(|(at, event)| (at, event.payload()))
    }

    /// The positions of the events about a message, if they stand at that message's place in the order.
    pub(crate) fn events_about(&self, payload: PayloadId) -> Range<usize> {
        let start = self.position_for(Order::new(0, (payload, 0)));
        let end = self.find(start, |_| true, |queued| queued.payload() != payload || !queued.is_event());
        start..end.map_or(self.len(), |(at, _)| at)
    }

    /// The position of the first message of a class.
    pub(crate) fn first_of(&self, class: Class) -> Option<usize> {
        self.find_class(class).map(|(at, _)| at)
    }

    /// The positions and the sizes of the messages of a class. The search reads only the chunks that have had one.
    pub(crate) fn sizes_of(&self, class: Class) -> impl Iterator<Item = (usize, u32)> + use<'_> {
        let front = self.front.iter().map(|front| (0, Numbers::of(front)));
        let rest = self.rest.numbers_in(move |chunk| chunk.may_have(class)).map(|(at, numbers)| (at + 1, numbers));
        let all = front.chain(rest).filter(move |(_, numbers)| numbers.class() == class);
        all.take(self.by_class[class as usize] as usize).map(|(at, numbers)| (at, numbers.size()))
    }

    /// The payload of the first message of [`Class::Fanout`]. This needs no search.
    pub(crate) fn first_fanout(&self) -> Option<PayloadId> {
        (self.by_class[Class::Fanout as usize] > 0).then_some(self.first_fanout)
    }

    /// The number of messages of [`Class::Fanout`].
    pub(crate) fn fanout_len(&self) -> u64 {
        self.by_class[Class::Fanout as usize] as u64
    }

    /// The position of the first message that does not come before this place, or the end.
    pub(crate) fn position_for(&self, place: Order) -> usize {
        self.position_by_order(|order| order >= place)
    }

    /// The position of the first message that comes after this place, or the end.
    pub(crate) fn position_behind(&self, place: Order) -> usize {
        self.position_by_order(|order| order > place)
    }

    /// `None` for an empty queue.
    pub(crate) fn earliest_expiry(&self) -> Option<Millis> {
        Some(self.front.as_ref()?.expires_at.min(self.rest.earliest_expiry()))
    }

    /// A position beyond the end appends.
    pub(crate) fn insert(&mut self, at: usize, delivery: Delivery) {
        let is_last = at >= self.len();
        let neighbours = if is_last { [self.last(), None] } else { self.neighbours(at) };
        self.change_sums(Sums::of(&delivery, neighbours), Sums::of_neighbours(neighbours));
        let class = delivery.class();
        let may_lead_fanout = class == Class::Fanout && (!is_last || self.first_fanout().is_none());
        self.by_class[class as usize] += 1;
        self.newest = self.newest.max(delivery.order());
        match (&mut self.front, at.checked_sub(1)) {
            (None, _) => self.front = Some(delivery),
            _ if is_last => self.rest.push(delivery),
            (Some(front), None) => self.rest.insert(0, std::mem::replace(front, delivery)),
            (Some(_), Some(at)) => self.rest.insert(at, delivery),
        }
        if may_lead_fanout {
            self.find_first_fanout();
        }
    }

    /// Inserts messages that follow each other, and unpacks only one chunk for all of them.
    pub(crate) fn insert_all(&mut self, at: usize, deliveries: Vec<Delivery>) {
        if at >= self.len() {
            return deliveries.into_iter().for_each(|delivery| self.insert(usize::MAX, delivery));
        }
        let [mut before, behind] = self.neighbours(at);
        for delivery in &deliveries {
            self.change_sums(Sums::of(delivery, [before, behind]), Sums::of_neighbours([before, behind]));
            self.by_class[delivery.class() as usize] += 1;
            self.newest = self.newest.max(delivery.order());
            before = Some(Numbers::of(delivery));
        }
        match at.checked_sub(1) {
            Some(at) => self.rest.insert_all(at, deliveries),
            None => {
                let mut all = deliveries.into_iter().chain(self.front.take());
                self.front = all.next();
                self.rest.insert_all(0, all);
            }
        }
        self.find_first_fanout();
    }

    pub(crate) fn remove(&mut self, at: usize) -> Option<Delivery> {
        let removed = match at.checked_sub(1) {
            None => std::mem::replace(&mut self.front, self.rest.pop())?,
            Some(at) => self.rest.remove(at)?,
        };
        if self.sums.is_some() || at > 0 {
            self.subtract(&removed, self.neighbours(at));
        }
        self.uncount(&removed);
        Some(removed)
    }

    /// Removes the messages from a position on, which must not be the first.
    pub(crate) fn split_off(&mut self, at: usize) -> Vec<Delivery> {
        let removed = self.rest.split_off(at - 1);
        let mut before = self.last();
        for delivery in &removed {
            self.subtract(delivery, [before, None]);
            self.by_class[delivery.class() as usize] -= 1;
            before = Some(Numbers::of(delivery));
        }
        removed
    }

    /// The message with this order. Like [`Self::take`], it needs sorted messages, and does not pass those before it.
    pub(crate) fn get(&self, order: Order) -> Option<Delivery> {
        self.front.as_ref().filter(|front| front.order() == order).cloned().or_else(|| self.rest.get(order))
    }

    /// Removes the message with this order.
    pub(crate) fn take(&mut self, order: Order) -> Option<Delivery> {
        if self.front.as_ref()?.order() == order {
            return self.remove(0);
        }
        let (taken, [before, behind]) = self.rest.take(order)?;
        self.subtract(&taken, [before.or_else(|| self.front.as_ref().map(Numbers::of)), behind]);
        self.uncount(&taken);
        Some(taken)
    }

    /// Replaces the messages from a position on by the same ones with other jobs.
    pub(crate) fn relabel(&mut self, start: usize, new: Vec<Delivery>) {
        self.newest = new.iter().map(Delivery::order).fold(self.newest, Order::max);
        let mut new = new.into_iter();
        if start == 0 && new.len() > 0 {
            self.front = new.next();
        }
        self.rest.replace(start.saturating_sub(1), new);
    }

    /// Gives each message a new expiry for its present one. This unpacks no template.
    pub(crate) fn change_expiry(&mut self, change: impl Fn(Millis) -> Millis) {
        if let Some(front) = &mut self.front {
            front.expires_at = change(front.expires_at);
        }
        self.rest.change_expiry(change);
    }

    /// The position of the first expired message from `start` on. The search reads only the chunks that have had one.
    pub(crate) fn next_expired(&self, start: usize, now: Millis) -> Option<usize> {
        Some(self.find(start, |chunk| chunk.earliest_expiry <= now, |queued| queued.expires_at() <= now)?.0)
    }

    fn last(&self) -> Option<Numbers> {
        self.rest.last().or_else(|| self.front.as_ref().map(Numbers::of))
    }

    /// The messages between which a new one at this position would stand.
    fn neighbours(&self, at: usize) -> Neighbours {
        let get = |at: usize| Some(self.find(at, |_| true, |_| true)?.1);
        [at.checked_sub(1).and_then(get), get(at)]
    }

    fn subtract(&mut self, removed: &Delivery, neighbours: Neighbours) {
        self.change_sums(Sums::of_neighbours(neighbours), Sums::of(removed, neighbours));
    }

    fn uncount(&mut self, removed: &Delivery) {
        self.by_class[removed.class() as usize] -= 1;
        if removed.class() == Class::Fanout && removed.payload == self.first_fanout {
            self.find_first_fanout();
        }
    }

    fn change_sums(&mut self, added: Sums, removed: Sums) {
        if added != removed {
            let sums = self.sums.get_or_insert_default();
            sums.add(&added);
            sums.subtract(&removed);
        }
    }

    fn find_first_fanout(&mut self) {
        self.first_fanout = self.find_class(Class::Fanout).map(|(_, first)| first.payload()).unwrap_or_default();
    }

    fn find_class(&self, class: Class) -> Option<(usize, Numbers)> {
        if self.by_class[class as usize] == 0 {
            return None;
        }
        self.find(0, |chunk| chunk.may_have(class), |queued| queued.class() == class)
    }

    /// `is_late` must accept every order above one that it accepts.
    fn position_by_order(&self, is_late: impl Fn(Order) -> bool) -> usize {
        if !is_late(self.newest) {
            return self.len();
        }
        self.find(0, |chunk| is_late(chunk.newest), |queued| is_late(queued.order())).map_or(self.len(), |(at, _)| at)
    }

    /// The first match from the position `start` on. `may_have` must accept every chunk that has a match.
    fn find(
        &self,
        start: usize,
        may_have: impl Fn(&Chunk) -> bool,
        is_match: impl Fn(&Numbers) -> bool,
    ) -> Option<(usize, Numbers)> {
        let front = Numbers::of(self.front.as_ref()?);
        if start == 0 && is_match(&front) {
            return Some((0, front));
        }
        self.rest.find(start.saturating_sub(1), may_have, is_match).map(|(at, found)| (at + 1, found))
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
