//! The index of the log's entries, with the newest ones cached.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use super::frames::Location;
use crate::types::{Entry, LogId, Vote, placeholder, weight};

pub(super) const CACHE_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) purged: Option<LogId>,
    /// The last committed entry. It is not stored on the disk.
    pub(crate) committed: Option<LogId>,
    /// The weight of all entries.
    pub(crate) bytes: usize,
    slots: VecDeque<Slot>,
    cache_bytes: usize,
    /// No entry before this index is cached.
    cache_start: u64,
}

#[derive(Clone)]
pub(crate) struct Slot {
    id: LogId,
    weight: usize,
    location: Option<Location>,
    cached: Option<Box<Entry>>,
}

impl Slot {
    pub(crate) fn is_cached(&self) -> bool {
        self.cached.is_some()
    }

    /// The entry if it is cached, and otherwise a placeholder with its identifier.
    pub(super) fn cached_or_placeholder(self) -> Entry {
        self.cached.map_or_else(|| placeholder(self.id), |entry| *entry)
    }

    pub(crate) fn read(self) -> io::Result<Entry> {
        match self.cached {
            Some(entry) => Ok(*entry),
            None => self.location.ok_or(io::ErrorKind::NotFound)?.read(),
        }
    }
}

impl Entries {
    pub(crate) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| slot.id).or(self.purged)
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.id.index)
    }

    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        self.slots.get(self.position(index)).map(|slot| slot.id).filter(|id| id.index == index)
    }

    /// The last entry that an earlier leader than this one has written.
    pub(crate) fn last_before(&self, leader: Vote) -> Option<LogId> {
        let count = self.slots.partition_point(|slot| Vote::from(slot.id.leader_id) < leader);
        self.slots.get(count.checked_sub(1)?).map(|slot| slot.id)
    }

    pub(crate) fn committed_bytes_after(&self, applied: Option<LogId>) -> usize {
        let slots = self.slots.range(self.position(applied.map_or(0, |id| id.index + 1))..);
        slots.take_while(|slot| Some(slot.id) <= self.committed).map(|slot| slot.weight).sum()
    }

    /// The first entries of a range: up to `bytes_max`, or a single larger one.
    pub(crate) fn slots(&self, range: Range<u64>, bytes_max: usize) -> Vec<Slot> {
        let mut bytes = 0;
        let slots = self.slots.range(self.position(range.start)..).take_while(|slot| {
            bytes += slot.weight;
            slot.id.index < range.end && (bytes <= bytes_max || bytes == slot.weight)
        });
        slots.cloned().collect()
    }

    /// Appends an entry. A gap in the indexes means that a snapshot replaced the earlier entries.
    pub(super) fn push(&mut self, entry: Entry, location: Option<Location>) {
        if self.slots.back().is_some_and(|last| last.id.index + 1 != entry.log_id.index) {
            self.truncate(0);
        }
        let weight = weight(&entry);
        self.bytes += weight;
        self.cache_bytes += weight;
        self.slots.push_back(Slot { id: entry.log_id, weight, location, cached: Some(Box::new(entry)) });
    }

    /// Shrinks the cache to its limit. All entries must be readable from their files.
    pub(super) fn evict(&mut self) {
        for slot in self.slots.range_mut(self.position(self.cache_start)..) {
            if self.cache_bytes <= CACHE_BYTES_MAX {
                break;
            }
            self.cache_bytes -= slot.cached.take().map_or(0, |_| slot.weight);
            self.cache_start = slot.id.index;
        }
    }

    pub(super) fn truncate(&mut self, from: u64) {
        self.remove(self.position(from)..self.slots.len());
        self.cache_start = self.cache_start.min(from);
    }

    pub(crate) fn purge(&mut self, through: LogId) {
        self.remove(0..self.position(through.index + 1));
        self.slots.shrink_to(2 * self.slots.len());
        self.purged = self.purged.max(Some(through));
    }

    fn remove(&mut self, positions: Range<usize>) {
        for slot in self.slots.drain(positions) {
            self.bytes -= slot.weight;
            self.cache_bytes -= slot.cached.map_or(0, |_| slot.weight);
        }
    }

    fn position(&self, index: u64) -> usize {
        index.saturating_sub(self.first_index().unwrap_or(0)).min(self.slots.len() as u64) as usize
    }
}
