//! Reference counts of the content that the driver stores.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use ahash::RandomState;

use crate::{Delivery, PayloadId, Usage};

/// Neighbouring identifiers share a block, in which each takes eight bytes.
const BLOCK_IDS: u64 = u64::BITS as u64;
/// A table of this many blocks is not worth shrinking.
const SMALL_TABLE: usize = 64;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Payloads {
    /// By identifier divided by [`BLOCK_IDS`]. No block is empty.
    blocks: HashMap<u64, Block, RandomState>,
    messages: u64,
    bytes: u64,
    /// The references to each content after its first.
    copies: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Block {
    /// One bit for each identifier.
    present: u64,
    /// One for each bit that is set.
    counts: Vec<Count>,
}

#[derive(Debug, PartialEq, Eq)]
struct Count {
    references: u32,
    size: u32,
}

impl Block {
    /// The position of an identifier's count, or the place for it.
    fn find(&self, bit: u64) -> Result<usize, usize> {
        let at = (self.present & (bit - 1)).count_ones() as usize;
        if self.present & bit == 0 { Err(at) } else { Ok(at) }
    }
}

impl Payloads {
    /// Adds a reference. Content of size 0, such as an unpublished Will, does not count as a message.
    pub(crate) fn hold(&mut self, id: PayloadId, size: u32) {
        let (number, bit) = split(id);
        let block = self.blocks.entry(number).or_default();
        match block.find(bit) {
            Ok(at) => {
                block.counts[at].references += 1;
                self.copies += 1;
            }
            Err(at) => {
                block.present |= bit;
                block.counts.insert(at, Count { references: 1, size });
                self.messages += u64::from(size > 0);
                self.bytes += u64::from(size);
            }
        }
    }

    pub(crate) fn hold_all(&mut self, all: impl IntoIterator<Item: Borrow<Delivery>>) {
        all.into_iter().for_each(|delivery| self.hold(delivery.borrow().payload, delivery.borrow().size));
    }

    /// Removes a reference, and returns whether it was the last.
    pub(crate) fn release(&mut self, id: PayloadId) -> bool {
        debug_assert!(self.contains(id), "{id:?} is released more often than it was held");
        let (number, bit) = split(id);
        let Entry::Occupied(mut entry) = self.blocks.entry(number) else { return false };
        let block = entry.get_mut();
        let Ok(at) = block.find(bit) else { return false };
        if block.counts[at].references > 1 {
            block.counts[at].references -= 1;
            self.copies -= 1;
            return false;
        }
        block.present &= !bit;
        let size = block.counts.remove(at).size;
        self.messages -= u64::from(size > 0);
        self.bytes -= u64::from(size);
        if block.counts.is_empty() {
            entry.remove();
            if self.blocks.capacity() > SMALL_TABLE.max(8 * self.blocks.len()) {
                self.blocks.shrink_to(2 * self.blocks.len());
            }
        } else if 2 * block.counts.len().max(2) < block.counts.capacity() {
            block.counts.shrink_to_fit();
        }
        true
    }

    pub(crate) fn contains(&self, id: PayloadId) -> bool {
        self.references(id) > 0
    }

    pub(crate) fn references(&self, id: PayloadId) -> usize {
        let (number, bit) = split(id);
        let count = self.blocks.get(&number).and_then(|block| block.counts.get(block.find(bit).ok()?));
        count.map_or(0, |count| count.references as usize)
    }

    pub(crate) fn copies(&self) -> u64 {
        self.copies
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage::new(self.messages, self.bytes)
    }

    /// In ascending order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = PayloadId> {
        let mut blocks: Vec<_> = self.blocks.iter().map(|(number, block)| (*number, block.present)).collect();
        blocks.sort_unstable();
        blocks.into_iter().flat_map(|(number, present)| {
            let offsets = (0..BLOCK_IDS).filter(move |offset| present >> offset & 1 == 1);
            offsets.map(move |offset| PayloadId(number * BLOCK_IDS + offset))
        })
    }
}

/// The number of an identifier's block, and its bit there.
fn split(id: PayloadId) -> (u64, u64) {
    (id.0 / BLOCK_IDS, 1 << (id.0 % BLOCK_IDS))
}
