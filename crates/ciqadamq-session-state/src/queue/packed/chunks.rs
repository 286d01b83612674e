//! A list of chunks, read and changed by the positions of their messages.

use std::collections::VecDeque;

use super::chunk::{CHUNK_LEN, Chunk};
use super::row::{Numbers, Row};
use super::sums::Neighbours;
use crate::amqp::Order;
use crate::{Delivery, Millis};

/// No chunk is empty, and only the first has had messages popped.
#[derive(Clone, Default)]
pub(super) struct Chunks(VecDeque<Chunk>);

impl Chunks {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn last(&self) -> Option<Numbers> {
        self.0.back()?.last()
    }

    pub(super) fn back(&self) -> Option<Delivery> {
        Some(self.0.back()?.delivery(self.last()?))
    }

    pub(super) fn iter_from(&self, at: usize) -> impl Iterator<Item = Delivery> + use<'_> {
        let (first, skipped) = self.locate(at).unwrap_or((self.0.len(), 0));
        let all = self.0.range(first..).flat_map(|chunk| chunk.numbers().map(move |numbers| (chunk, numbers)));
        all.skip(skipped).map(|(chunk, numbers)| chunk.delivery(numbers))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> + use<'_> {
        self.0.iter().flat_map(Chunk::rows)
    }

    pub(super) fn change_expiry(&mut self, change: impl Fn(Millis) -> Millis) {
        for chunk in &mut self.0 {
            let changed = |row: Row| Row { numbers: row.numbers.with_expiry(change(row.numbers.expires_at())), ..row };
            *chunk = Chunk::of(chunk.rows().map(changed));
        }
    }

    /// The first match from the position `start` on. `may_have` must accept every chunk that has a match.
    pub(super) fn find(
        &self,
        start: usize,
        may_have: impl Fn(&Chunk) -> bool,
        is_match: impl Fn(&Numbers) -> bool,
    ) -> Option<(usize, Numbers)> {
        let mut before = 0;
        for chunk in &self.0 {
            if before + chunk.len() > start && may_have(chunk) {
                let found = (before..).zip(chunk.numbers()).find(|(at, numbers)| *at >= start && is_match(numbers));
                if found.is_some() {
                    return found;
                }
            }
            before += chunk.len();
        }
        None
    }

    /// The messages of the chunks that `may_have` accepts, with their positions.
    pub(super) fn numbers_in(&self, may_have: impl Fn(&Chunk) -> bool) -> impl Iterator<Item = (usize, Numbers)> {
        let starts = self.0.iter().scan(0, |end, chunk| Some((std::mem::replace(end, *end + chunk.len()), chunk)));
        starts.filter(move |(_, chunk)| may_have(chunk)).flat_map(|(start, chunk)| (start..).zip(chunk.numbers()))
    }

    /// `Millis::MAX` without messages.
    pub(super) fn earliest_expiry(&self) -> Millis {
        // The first chunk's own value may be that of a popped message.
        let of_first = self.0.iter().take(1).flat_map(Chunk::numbers).map(|numbers| numbers.expires_at());
        of_first.chain(self.0.iter().skip(1).map(|chunk| chunk.earliest_expiry)).min().unwrap_or(Millis::MAX)
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        if let Some(last) = self.0.back_mut().filter(|last| last.has_room()) {
            return last.push(delivery.into());
        }
        if self.0.len() == self.0.capacity() {
            self.0.reserve_exact(self.0.len() / 4 + 1);
        }
        self.0.push_back(Chunk::of([delivery.into()]));
    }

    /// A position beyond the end appends.
    pub(super) fn insert(&mut self, at: usize, delivery: Delivery) {
        match self.locate(at) {
            Some((number, at)) => self.repack(number, |rows| rows.insert(at, delivery.into())),
            None => self.push(delivery),
        }
    }

    /// Like [`Self::insert`], for messages that follow each other.
    pub(super) fn insert_all(&mut self, at: usize, deliveries: impl IntoIterator<Item = Delivery>) {
        let (number, at) = self.locate(at).unwrap_or((self.0.len(), 0));
        let mut later = self.0.split_off(number);
        let mut joined: Vec<_> = later.pop_front().iter().flat_map(Chunk::rows).map(|row| row.to_delivery()).collect();
        joined.splice(at..at, deliveries);
        joined.into_iter().for_each(|delivery| self.push(delivery));
        self.0.append(&mut later);
    }

    /// Removes the messages from a position on.
    pub(super) fn split_off(&mut self, at: usize) -> Vec<Delivery> {
        let Some((number, at)) = self.locate(at) else { return Vec::new() };
        let later = self.0.split_off(number);
        let mut all = later.iter().flat_map(Chunk::rows).map(|row| row.to_delivery());
        all.by_ref().take(at).for_each(|delivery| self.push(delivery));
        all.collect()
    }

    pub(super) fn pop(&mut self) -> Option<Delivery> {
        let first = self.0.front_mut()?;
        let delivery = first.pop();
        if first.len() == 0 {
            self.remove_chunk(0);
        }
        delivery
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<Delivery> {
        let (number, at) = self.locate(at)?;
        Some(self.repack(number, |rows| rows.remove(at)).to_delivery())
    }

    /// The message with this order. The messages must be sorted, as for the next function.
    pub(super) fn get(&self, order: Order) -> Option<Delivery> {
        let chunk = self.0.get(self.0.partition_point(|chunk| chunk.newest < order))?;
        Some(chunk.delivery(chunk.numbers().find(|numbers| numbers.order() == order)?))
    }

    /// Removes the message with this order, and also returns its neighbours.
    pub(super) fn take(&mut self, order: Order) -> Option<(Delivery, Neighbours)> {
        let number = self.0.partition_point(|chunk| chunk.newest < order);
        let (delivery, [before, behind]) = self.0.get_mut(number)?.take(order)?;
        let before = before.or_else(|| self.0.get(number.checked_sub(1)?)?.last());
        let behind = behind.or_else(|| self.0.get(number + 1)?.numbers().next());
        // This frees the templates of the taken messages, and joins short chunks.
        if [0, 1, CHUNK_LEN / 4].contains(&self.0[number].len()) {
            self.repack(number, |_| ());
        }
        Some((delivery, [before, behind]))
    }

    /// Replaces the messages from a position on.
    pub(super) fn replace(&mut self, start: usize, mut new: impl ExactSizeIterator<Item = Delivery>) {
        let Some((first, mut skipped)) = self.locate(start) else { return };
        for chunk in self.0.range_mut(first..) {
            if new.len() == 0 {
                return;
            }
            let mut rows: Vec<_> = chunk.rows().collect();
            for (row, delivery) in rows[std::mem::take(&mut skipped)..].iter_mut().zip(&mut new) {
                *row = delivery.into();
            }
            *chunk = Chunk::of(rows);
        }
    }

    /// The chunk of a position, and the position within it.
    fn locate(&self, mut at: usize) -> Option<(usize, usize)> {
        for (number, chunk) in self.0.iter().enumerate() {
            if at < chunk.len() {
                return Some((number, at));
            }
            at -= chunk.len();
        }
        None
    }

    /// Adds one message to a chunk, or removes one.
    fn repack<T>(&mut self, mut number: usize, change: impl FnOnce(&mut Vec<Row>) -> T) -> T {
        let mut rows = Vec::with_capacity(CHUNK_LEN + 1);
        rows.extend(self.0[number].rows());
        let result = change(&mut rows);
        if rows.is_empty() {
            self.remove_chunk(number);
            return result;
        }
        if rows.len() > CHUNK_LEN {
            self.0.insert(number + 1, Chunk::of(rows.split_off(CHUNK_LEN / 2)));
        } else if number > 0 && self.0[number - 1].len() + rows.len() <= CHUNK_LEN {
            // A queue that drops only some of its messages would otherwise keep a chunk for each of the others.
            rows.splice(..0, self.0[number - 1].rows());
            self.remove_chunk(number);
            number -= 1;
        }
        self.0[number] = Chunk::of(rows);
        result
    }

    fn remove_chunk(&mut self, number: usize) {
        self.0.remove(number);
        if self.0.capacity() > 4 * (self.0.len() + 1) {
            self.0.shrink_to(2 * self.0.len());
        }
    }
}
