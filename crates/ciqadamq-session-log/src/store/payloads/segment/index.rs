//! Where each payload of a segment is, in eight bytes.

use std::sync::Arc;

use ciqadamq_session_state::PayloadId;

/// The place of one record, with its head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) id: PayloadId,
    pub(super) offset: u32,
    pub(super) len: u32,
}

/// The slots of a segment, in ascending order of identifiers. A copy shares its memory, except for the `live` bits once
/// a payload is released.
#[derive(Clone)]
pub(super) struct Index {
    /// A record ends where the next entry begins. Each gap, and the end, therefore has an entry that is not live.
    entries: Arc<[Entry]>,
    /// The high halves of the identifiers, each with the position of its first entry.
    highs: Arc<[(u32, usize)]>,
    /// One bit for each entry.
    live: Arc<[u64]>,
    live_bytes: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    low: u32,
    offset: u32,
}

impl Index {
    pub(super) fn new(slots: &[Slot]) -> Self {
        let mut entries = Vec::with_capacity(slots.len() + 1);
        let mut highs: Vec<(u32, usize)> = Vec::new();
        let mut live = Vec::new();
        for (number, slot) in slots.iter().enumerate() {
            let (high, low) = split(slot.id);
            let at = entries.len();
            if highs.last().is_none_or(|(last, _)| *last != high) {
                highs.push((high, at));
            }
            entries.push(Entry { low, offset: slot.offset });
            let end = slot.offset + slot.len;
            if slots.get(number + 1).is_none_or(|next| next.offset != end) {
                entries.push(Entry { low, offset: end });
            }
            live.resize(entries.len().div_ceil(64), 0);
            live[at / 64] |= 1 << (at % 64);
        }
        let live_bytes = slots.iter().map(|slot| u64::from(slot.len)).sum();
        Self { entries: entries.into(), highs: highs.into(), live: live.into(), live_bytes }
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Includes the released payloads.
    pub(super) fn last_id(&self) -> Option<PayloadId> {
        Some(join(self.highs.last()?.0, self.entries.last()?.low))
    }

    pub(super) fn get(&self, id: PayloadId) -> Option<Slot> {
        self.slot(self.position(id)?)
    }

    /// Includes the released payloads.
    pub(super) fn contains(&self, id: PayloadId) -> bool {
        self.position(id).is_some()
    }

    /// Returns the slot if it was live.
    pub(super) fn release(&mut self, id: PayloadId) -> Option<Slot> {
        let at = self.position(id)?;
        let slot = self.slot(at)?;
        Arc::make_mut(&mut self.live)[at / 64] &= !(1 << (at % 64));
        self.live_bytes -= u64::from(slot.len);
        Some(slot)
    }

    /// The slots that are live now.
    pub(super) fn live(&self) -> impl Iterator<Item = Slot> + use<> {
        let index = self.clone();
        (0..self.entries.len()).filter_map(move |at| index.slot(at))
    }

    fn position(&self, id: PayloadId) -> Option<usize> {
        let (high, low) = split(id);
        let run = self.highs.binary_search_by_key(&high, |(high, _)| *high).ok()?;
        let start = self.highs[run].1;
        let end = self.highs.get(run + 1).map_or(self.entries.len(), |(_, start)| *start);
        let at = start + self.entries[start..end].partition_point(|entry| entry.low < low);
        (at < end && self.entries[at].low == low).then_some(at)
    }

    fn slot(&self, at: usize) -> Option<Slot> {
        if self.live[at / 64] >> (at % 64) & 1 == 0 {
            return None;
        }
        let (high, _) = self.highs[self.highs.partition_point(|(_, start)| *start <= at) - 1];
        let Entry { low, offset } = self.entries[at];
        Some(Slot { id: join(high, low), offset, len: self.entries[at + 1].offset - offset })
    }
}

fn split(id: PayloadId) -> (u32, u32) {
    ((id.0 >> 32) as u32, id.0 as u32)
}

fn join(high: u32, low: u32) -> PayloadId {
    PayloadId(u64::from(high) << 32 | u64::from(low))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_each_slot_across_gaps_and_distant_identifiers() {
        let slot = |number: u32| Slot {
            id: PayloadId(7 + u64::from(number) * (1 << 27)),
            offset: 24 + number * 100,
            len: if number.is_multiple_of(3) { 60 } else { 100 },
        };
        let slots: Vec<_> = (0..200).map(slot).collect();
        let mut index = Index::new(&slots);
        let copy = index.clone();
        for (at, slot) in slots.iter().enumerate() {
            assert_eq!(index.get(PayloadId(slot.id.0 + 1)), None);
            assert_eq!(index.release(slot.id), Some(*slot));
            assert_eq!((index.get(slot.id), index.release(slot.id)), (None, None));
            assert!(index.live().eq(slots[at + 1..].iter().copied()));
        }
        assert!(copy.live().eq(slots.iter().copied()));
        assert_eq!(index.last_id(), Some(slot(199).id));
        assert_eq!(Index::new(&[]).last_id(), None);
    }
}
