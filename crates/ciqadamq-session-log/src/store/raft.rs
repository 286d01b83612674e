//! The store as openraft's log storage.

use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_core::NodeId;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader, StorageError, StorageIOError, Vote};

use super::Store;
use super::entries::Slot;
use crate::types::{APPEND_BYTES_MAX, Entry, LogId, Types, weight};

type Result<T> = std::result::Result<T, StorageError<NodeId>>;

impl RaftLogReader<Types> for Arc<Store> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        read(self, start..end).await.map_err(read_error)
    }

    /// Only replication calls this. A new leader asks for long ranges that the follower already has, so entries on the
    /// disk are placeholders until [`Store::fill_in`] reads those that are sent.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>> {
        if let Some(error) = self.read_error.lock().take() {
            return Err(read_error(error));
        }
        let slots = self.entries.lock().slots(start..end, APPEND_BYTES_MAX);
        let entries: Vec<_> = slots.into_iter().map(Slot::cached_or_placeholder).collect();
        // A replication task that openraft has abandoned may ask for purged entries.
        Ok(if entries.first().is_some_and(|first| first.log_id.index == start) { entries } else { Vec::new() })
    }
}

impl RaftLogStorage<Types> for Arc<Store> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let mut entries = self.entries.lock();
        // A raft that starts has nothing queued.
        entries.committed = None;
        Ok(LogState { last_purged_log_id: entries.purged, last_log_id: entries.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<NodeId>) -> Result<()> {
        let (store, vote) = (self.clone(), vote.leader_id.into());
        if *store.vote.lock() == vote {
            return Ok(());
        }
        let _lap = self.appends.start(0);
        blocking(move || store.write_vote(vote)).await.map_err(write_error)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<()> {
        self.entries.lock().committed = committed;
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<NodeId>>> {
        let vote = self.vote();
        Ok(Some(Vote::new(vote.term, vote.node)))
    }

    async fn append<I: IntoIterator<Item = Entry> + Send>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Types>,
    ) -> Result<()> {
        let store = self.clone();
        let entries: Vec<Entry> = entries.into_iter().collect();
        let _lap = self.appends.start(entries.iter().map(weight).sum());
        flushed.log_io_completed(match store.try_write(entries) {
            Ok(result) => result,
            Err(entries) => blocking(move || store.write(entries)).await,
        });
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<()> {
        let store = self.clone();
        blocking(move || store.cut(from.index)).await.map_err(write_error)
    }

    async fn purge(&mut self, through: LogId) -> Result<()> {
        self.entries.lock().purge(through);
        Ok(())
    }
}

impl Store {
    /// Reads consecutive entries that may be placeholders. Returns `None` if the log no longer has them, or after an
    /// error, which openraft gets with its next request for entries.
    pub(crate) async fn fill_in(&self, entries: &[Entry]) -> Option<Vec<Entry>> {
        let range = entries.first()?.log_id.index..entries.last()?.log_id.index + 1;
        let loaded = read(self, range).await.map_err(|error| *self.read_error.lock() = Some(error)).ok()?;
        let id = |entry: &Entry| entry.log_id;
        loaded.iter().map(id).eq(entries.iter().map(id)).then_some(loaded)
    }
}

async fn read(store: &Store, range: Range<u64>) -> io::Result<Vec<Entry>> {
    let slots = store.entries.lock().slots(range, usize::MAX);
    let is_cached = slots.iter().all(Slot::is_cached);
    let read = move || slots.into_iter().map(Slot::read).collect();
    if is_cached { read() } else { blocking(read).await }
}

fn read_error(error: io::Error) -> StorageError<NodeId> {
    StorageIOError::read_logs(&error).into()
}

fn write_error(error: io::Error) -> StorageError<NodeId> {
    StorageIOError::write_logs(&error).into()
}
