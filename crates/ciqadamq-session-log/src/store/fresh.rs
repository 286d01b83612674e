//! The payloads that are in memory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ciqadamq_session_state::{Blob, PayloadId};

const BLOCK_IDS: u64 = 128;

type Block = VecDeque<(PayloadId, Blob)>;

/// A copy shares the blocks that have not changed since.
#[derive(Clone, Default)]
pub(super) struct Fresh {
    /// By identifier divided by [`BLOCK_IDS`]. Each is sorted, and none is empty.
    blocks: BTreeMap<u64, Arc<Block>>,
    bytes: u64,
}

impl Fresh {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// The size of their content.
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

    /// Returns whether it was here.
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
        let mut newer = Self::default();
        let candidates = self.blocks.range(first.0 / BLOCK_IDS..).flat_map(|(_, block)| block.iter());
        candidates.filter(|(id, _)| *id >= first).for_each(|(id, content)| newer.insert(*id, content.clone()));
        newer
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = PayloadId> {
        self.blocks.values().flat_map(|block| block.iter().map(|(id, _)| *id))
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (PayloadId, Blob)> {
        self.blocks.into_values().flat_map(Arc::unwrap_or_clone)
    }
}

fn position(block: &Block, id: PayloadId) -> Option<usize> {
    block.binary_search_by_key(&id, |(known, _)| *known).ok()
}
