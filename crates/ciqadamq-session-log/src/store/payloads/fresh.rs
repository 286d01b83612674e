//! The payloads that are in memory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ciqadamq_session_state::{Blob, PayloadId};

use super::Payload;

const BLOCK_IDS: u64 = 128;

type Block = VecDeque<(PayloadId, Blob)>;

/// Payloads in memory, in blocks of neighbouring identifiers. A copy shares the blocks that have not changed since.
#[derive(Clone, Default)]
pub(super) struct Fresh {
    /// The key is the identifier divided by [`BLOCK_IDS`]. Each block is sorted, and none is empty.
    blocks: BTreeMap<u64, Arc<Block>>,
    bytes: u64,
}

impl Fresh {
    pub(super) fn last_id(&self) -> Option<PayloadId> {
        Some(self.blocks.last_key_value()?.1.back()?.0)
    }

    /// The total size of the payloads.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a payload that is not here yet.
    pub(super) fn insert(&mut self, id: PayloadId, content: Blob) {
        self.bytes += content.0.len() as u64;
        let block = Arc::make_mut(self.blocks.entry(id.0 / BLOCK_IDS).or_default());
        match block.back() {
            Some((last, _)) if *last > id => {
                block.insert(block.partition_point(|(known, _)| *known < id), (id, content))
            }
            _ => block.push_back((id, content)),
        }
    }

    pub(super) fn get(&self, id: PayloadId) -> Option<&Blob> {
        let block = self.blocks.get(&(id.0 / BLOCK_IDS))?;
        Some(&block[position(block, id)?].1)
    }

    /// Returns whether the payload was present.
    pub(super) fn remove(&mut self, id: PayloadId) -> bool {
        let Entry::Occupied(mut entry) = self.blocks.entry(id.0 / BLOCK_IDS) else { return false };
        let Some(at) = position(entry.get(), id) else { return false };
        let block = Arc::make_mut(entry.get_mut());
        self.bytes -= block.remove(at).map_or(0, |(_, content)| content.0.len() as u64);
        if block.is_empty() {
            entry.remove();
        } else if block.len() < block.capacity() / 8 {
            block.shrink_to_fit();
        }
        true
    }

    /// A copy of the payloads from this one on.
    pub(super) fn copy_from(&self, first: PayloadId) -> Self {
        let candidates = self.blocks.range(first.0 / BLOCK_IDS..).flat_map(|(_, block)| block.iter());
        candidates.filter(|(id, _)| *id >= first).cloned().collect()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = PayloadId> {
        self.blocks.values().flat_map(|block| block.iter().map(|(id, _)| *id))
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (PayloadId, Blob)> {
        self.blocks.into_values().flat_map(Arc::unwrap_or_clone)
    }

    pub(super) fn into_payloads(self) -> impl Iterator<Item = (PayloadId, Payload)> {
        self.into_entries().map(|(id, content)| (id, Payload::in_memory(content)))
    }
}

impl FromIterator<(PayloadId, Blob)> for Fresh {
    fn from_iter<I: IntoIterator<Item = (PayloadId, Blob)>>(entries: I) -> Self {
        let mut fresh = Self::default();
        entries.into_iter().for_each(|(id, content)| fresh.insert(id, content));
        fresh
    }
}

fn position(block: &Block, id: PayloadId) -> Option<usize> {
    block.binary_search_by_key(&id, |(known, _)| *known).ok()
}
