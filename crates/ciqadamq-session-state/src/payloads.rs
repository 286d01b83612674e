//! Reference counts of the content that the driver stores.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Add, AddAssign, SubAssign};

use crate::queue::MESSAGE_OVERHEAD;
use crate::{Limits, PayloadId};

/// The bytes that each further queue adds to a message.
pub(crate) const COPY_BYTES: u64 = 48;

/// The use of the store. A message counts once, however many queues hold it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Queued and Retained Messages.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The whole store, in the unit of [`Usage::share`].
pub(crate) const WHOLE: u64 = 1 << 24;

impl Usage {
    /// Its part of the store, from 0 to 1, by messages or by bytes, whichever is larger. A reserve takes it above 1.
    pub fn ratio(self, limits: &Limits) -> f64 {
        self.share(limits) as f64 / WHOLE as f64
    }

    /// One message.
    pub(crate) fn of(size: u32) -> Self {
        Self { messages: 1, bytes: size.into() }
    }

    /// The size of a queue, as its byte limit counts it.
    pub(crate) fn weight(self) -> u64 {
        self.bytes + self.messages * MESSAGE_OVERHEAD
    }

    /// Its part of the store, by messages or by bytes, whichever is larger. A store without limits has no parts.
    pub(crate) fn share(self, limits: &Limits) -> u64 {
        let part = |used: u64, limit: u64| {
            let part = (u128::from(used) * u128::from(WHOLE)).checked_div(limit.into()).unwrap_or(0);
            u64::try_from(part).unwrap_or(u64::MAX)
        };
        part(self.messages, limits.store_messages).max(part(self.bytes, limits.store_bytes))
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        self.messages -= other.messages;
        self.bytes -= other.bytes;
    }
}

/// Neighbouring identifiers share a block, which takes a third of the memory of an entry for each.
const BLOCK_IDS: u64 = 64;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Payloads {
    /// By identifier divided by [`BLOCK_IDS`]. Each is sorted, and none is empty.
    blocks: BTreeMap<u64, Vec<Count>>,
    pub(crate) usage: Usage,
    /// The references to each content after its first.
    copies: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct Count {
    /// The identifier within its block.
    offset: u8,
    references: u32,
    size: u32,
}

impl Payloads {
    /// Adds a reference. Content of size 0, such as an unpublished Will, does not count as a message.
    pub(crate) fn hold(&mut self, id: PayloadId, size: u32) {
        let (block, offset) = split(id);
        let block = self.blocks.entry(block).or_default();
        match block.binary_search_by_key(&offset, |count| count.offset) {
            Ok(at) => {
                block[at].references += 1;
                self.copies += 1;
            }
            Err(at) => {
                block.insert(at, Count { offset, references: 1, size });
                self.usage.messages += u64::from(size > 0);
                self.usage.bytes += u64::from(size);
            }
        }
    }

    /// Removes a reference, and returns whether it was the last.
    pub(crate) fn release(&mut self, id: PayloadId) -> bool {
        let (block, offset) = split(id);
        let Entry::Occupied(mut entry) = self.blocks.entry(block) else { return false };
        let block = entry.get_mut();
        let Ok(at) = block.binary_search_by_key(&offset, |count| count.offset) else { return false };
        if block[at].references > 1 {
            block[at].references -= 1;
            self.copies -= 1;
            return false;
        }
        let size = block.remove(at).size;
        self.usage.messages -= u64::from(size > 0);
        self.usage.bytes -= u64::from(size);
        if block.is_empty() {
            entry.remove();
        } else if block.len() <= block.capacity() / 8 {
            block.shrink_to_fit();
        }
        true
    }

    pub(crate) fn contains(&self, id: PayloadId) -> bool {
        let (block, offset) = split(id);
        self.blocks.get(&block).is_some_and(|block| block.binary_search_by_key(&offset, |count| count.offset).is_ok())
    }

    pub(crate) fn copies(&self) -> u64 {
        self.copies
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = PayloadId> {
        let blocks = self.blocks.iter();
        blocks.flat_map(|(block, all)| {
            all.iter().map(move |count| PayloadId(block * BLOCK_IDS + u64::from(count.offset)))
        })
    }
}

fn split(id: PayloadId) -> (u64, u8) {
    (id.0 / BLOCK_IDS, (id.0 % BLOCK_IDS) as u8)
}
