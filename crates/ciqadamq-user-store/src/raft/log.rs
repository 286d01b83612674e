//! Log, vote and incarnation on sled.
//!
//! | tree | key | value |
//! | --- | --- | --- |
//! | default | `format` | 1, 4 bytes big endian |
//! | default | `incarnation` | 8 random bytes, made with the directory |
//! | default | `writes` | number of commits so far, 8 bytes big endian |
//! | default | `vote` | the last vote |
//! | default | `purged` | the last entry that was dropped because a snapshot has it |
//! | `log` | index, 8 bytes big endian | the entry |
//!
//! Every commit is one sled transaction over both trees, with one flush and one fsync. A separate file records the
//! number of commits. If the log has fewer, it has lost some: a node with peers then abstains until it has caught up,
//! and any other node refuses to start.
//!
//! An entry is purged only after the users on disk include it.

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ciqadamq_consensus::leadership::contradicts;
use ciqadamq_consensus::runtime::{random, spawn_blocking};
use ciqadamq_core::{NodeId, Revision};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    AnyError, ErrorSubject, ErrorVerb, LogId, LogState, OptionalSend, RaftLogReader, RaftTypeConfig, StorageError,
    StorageIOError, Vote,
};
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use sled::transaction::{TransactionError, Transactional};
use sled::{Batch, Db, Tree};
use tokio::sync::watch;

use super::disk_watch::{Database, DiskWatch};
use super::error::LogError;
use super::machine::Progress;
use super::standing::Standing;
use super::types::{Entry, Incarnation, Types, decode, encode};
use super::wire;
use crate::OpenError;
use crate::database::{open_sled, reopen_sled};
use crate::disk::{self, Disk, LowSpace};
use crate::error::WriteError;
use crate::rewrite::{Rewrite, Sealed};

const FORMAT: u32 = 1;
const CACHE_BYTES: u64 = 4 * 1024 * 1024;

/// The most entries to read for one call to another node. Together with the batch limit, this keeps the call below its
/// size limit.
const READ_MAX: usize = 32;

/// The log of this node. Clones are the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    path: PathBuf,
    incarnation: Incarnation,
    /// `None` if a rewrite has failed to open its files. Take `writer` first.
    trees: RwLock<Option<Trees>>,
    /// The last entry that is durable in the state machine.
    applied: watch::Receiver<Option<LogId<NodeId>>>,
    /// Locked for each write.
    writer: Mutex<Writer>,
    /// Separate from the writer's lock, so that readers do not wait for the disk.
    extent: Mutex<Extent>,
    disk_watch: Arc<DiskWatch>,
}

struct Trees {
    db: Db,
    log: Tree,
}

/// What the log holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    /// The number of commits so far.
    pub(crate) writes: u64,
    pub(crate) vote: Option<Vote<NodeId>>,
    pub(crate) last: Option<LogId<NodeId>>,
    purged: Option<LogId<NodeId>>,
    /// A purge that waits for the state machine. It is in memory only, and hides the entries from openraft.
    deferred_purge: Option<LogId<NodeId>>,
    /// The last entry that openraft has committed since the log was opened.
    committed: Option<LogId<NodeId>>,
}

impl Extent {
    /// Whether a leader with this vote is current, as far as this node knows.
    pub(crate) fn accepts(&self, vote: &Vote<NodeId>) -> bool {
        self.vote.is_none_or(|own| own <= *vote)
    }
}

struct Writer {
    disk: Disk,
    /// Set by a failed write. The state of the disk is then unknown, so no further write is attempted.
    broken: Option<Arc<WriteError>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.writer.lock().broken.as_ref().is_some_and(|broken| !broken.may_reopen()) {
            // Leak the database: sled syncs when it is dropped, and panics if that fails.
            std::mem::forget(self.trees.get_mut().take());
        }
    }
}

impl LogStore {
    /// Opens the log in this directory, or makes it. With `standing`, lost commits are marked there and not refused.
    pub(crate) fn open(path: &Path, progress: &Progress, standing: Option<&Standing>) -> Result<Self, OpenError> {
        let directory = |source| OpenError::Directory { path: path.to_owned(), source };
        let corrupt = |reason: String| OpenError::Corrupt { path: path.to_owned(), reason };
        let disk_error = |e: &dyn std::fmt::Display| OpenError::Disk { path: path.to_owned(), reason: e.to_string() };
        disk::prepare_directory(path).map_err(directory)?;
        let used_before = Disk::has_watermark(path);
        if used_before && std::fs::metadata(path.join("db")).map_or(true, |file| file.len() == 0) {
            return Err(corrupt("its file `db` is missing or empty".into()));
        }
        let db = open_sled(path, CACHE_BYTES)?;
        let number = |key: &str| -> Result<Option<u64>, OpenError> {
            match db.get(key).map_err(|e| corrupt(e.to_string()))? {
                None => Ok(None),
                Some(bytes) => {
                    let bytes = (&*bytes).try_into().map_err(|_| corrupt(format!("key `{key}`")))?;
                    Ok(Some(u64::from_be_bytes(bytes)))
                }
            }
        };
        match db.get("format").map_err(|e| corrupt(e.to_string()))? {
            Some(bytes) if *bytes == FORMAT.to_be_bytes() => {}
            Some(bytes) => {
                let found = (&*bytes).try_into().map_or(0, u32::from_be_bytes);
                return Err(OpenError::Version { path: path.to_owned(), found, supported: FORMAT });
            }
            None if used_before || !db.is_empty() => {
                return Err(corrupt("it has no format marker, although it was in use before".into()));
            }
            None => {
                let mut batch = Batch::default();
                batch.insert("format", &FORMAT.to_be_bytes());
                batch.insert("incarnation", &random().to_be_bytes());
                batch.insert("writes", &0u64.to_be_bytes());
                db.apply_batch(batch).and_then(|()| db.flush().map(drop)).map_err(|e| disk_error(&e))?;
            }
        }
        let incarnation = number("incarnation")?.ok_or_else(|| corrupt("it has no incarnation".into()))?;
        let writes = number("writes")?.ok_or_else(|| corrupt("it has no write count".into()))?;
        let log = db.open_tree("log").map_err(|e| disk_error(&e))?;
        db.flush().map_err(|e| disk_error(&e))?;
        let (mut disk, noted) = Disk::open(path).map_err(directory)?;
        if let Some(noted) = noted.filter(|noted| noted.0 > writes) {
            let reason = format!("it holds {writes} writes, {} were acknowledged", noted.0);
            let Some(standing) = standing else { return Err(corrupt(reason)) };
            tracing::warn!(%reason, "users: the log has lost its end; this node does not vote until it has caught up");
            standing.change(|marks| marks.abstains = true);
            // The next step overwrites the evidence.
            standing.save_blocking().map_err(|e| disk_error(&e))?;
        }
        disk.sync_everything(Revision(writes)).map_err(|e| disk_error(&e))?;
        let purged = match db.get("purged").map_err(|e| corrupt(e.to_string()))? {
            Some(bytes) => {
                Some(decode::<wire::Position>(&bytes).map_err(|e| corrupt(format!("key `purged` {e}")))?.into())
            }
            None => None,
        };
        let last = match log.last().map_err(|e| corrupt(e.to_string()))? {
            Some((_, bytes)) => Some(read_entry(&bytes).map_err(|e| corrupt(format!("the last entry {e}")))?.log_id),
            None => purged,
        };
        let vote = match db.get("vote").map_err(|e| corrupt(e.to_string()))? {
            Some(bytes) => Some(decode::<wire::Ballot>(&bytes).map_err(|e| corrupt(format!("key `vote` {e}")))?.into()),
            None => None,
        };
        let inner = Inner {
            path: path.to_owned(),
            incarnation: Incarnation(incarnation),
            trees: RwLock::new(Some(Trees { db, log })),
            applied: progress.applied(),
            writer: Mutex::new(Writer { disk, broken: None }),
            extent: Mutex::new(Extent { writes, vote, last, purged, deferred_purge: None, committed: None }),
            disk_watch: progress.disk.clone(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub(crate) fn extent(&self) -> Extent {
        *self.inner.extent.lock()
    }

    /// Whether a log with this entry cannot also hold the entries that are committed here.
    pub(crate) fn contradicts(&self, entry: &LogId<NodeId>) -> bool {
        let Some(committed) = self.extent().committed.max(self.applied()) else { return false };
        contradicts(*entry, committed, |index| self.entry_before(committed, index))
    }

    /// The entry that the log has at the index of `entry`, if it is another one and a later one was applied.
    pub(crate) fn applied_instead_of(&self, entry: &LogId<NodeId>) -> Option<LogId<NodeId>> {
        let applied = self.applied().filter(|applied| applied.index > entry.index)?;
        self.entry_before(applied, entry.index).filter(|own| own != entry)
    }

    /// The entry at an index before that of `committed`, if the log still has it.
    fn entry_before(&self, committed: LogId<NodeId>, index: u64) -> Option<LogId<NodeId>> {
        let extent = self.extent();
        // Until the purge after a snapshot, the log may hold entries that were never committed.
        let is_continuous = extent.last >= Some(committed) && extent.deferred_purge <= extent.purged;
        Some(self.entry_at(index)?.log_id).filter(|_| is_continuous)
    }

    pub(crate) fn entry_at(&self, index: u64) -> Option<Entry> {
        // An entry that cannot be read stops the raft when it is needed.
        self.read(index..=index, 1).ok()?.pop()
    }

    /// Whether the log and the users end before this entry.
    pub(crate) fn ends_before(&self, entry: &LogId<NodeId>) -> bool {
        [self.last(), self.applied()].into_iter().flatten().all(|own| own.index < entry.index)
    }

    /// The random identifier of this data directory.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.inner.incarnation
    }

    pub(crate) fn last(&self) -> Option<LogId<NodeId>> {
        self.extent().last
    }

    /// The last entry that was dropped.
    pub(crate) fn purged(&self) -> Option<LogId<NodeId>> {
        self.extent().purged
    }

    /// Whether entries were purged that the state machine lacks.
    pub(crate) fn begins_after_applied(&self) -> bool {
        self.purged() > self.applied()
    }

    /// Completes a purge that a crash prevented or interrupted. Blocks.
    ///
    /// openraft's own check at startup misses a gap at the front of the log, and a log that ends before the snapshot with
    /// uncommitted entries of a later term.
    pub(crate) fn finish_purge(&self) -> Result<(), LogError> {
        let Some(applied) = self.applied().filter(|applied| Some(*applied) > self.purged()) else { return Ok(()) };
        let has = |index: u64| Ok::<_, LogError>(self.trees()?.log.contains_key(index.to_be_bytes())?);
        if has(self.purged().map_or(0, |purged| purged.index + 1))? && has(applied.index)? {
            return Ok(());
        }
        if self.last().is_some_and(|last| last.index > applied.index) && !has(applied.index + 1)? {
            return Err(LogError::MissingEntry { index: applied.index + 1 });
        }
        self.drop_until(&applied)
    }

    fn applied(&self) -> Option<LogId<NodeId>> {
        *self.inner.applied.borrow()
    }

    pub(crate) fn vote(&self) -> Option<Vote<NodeId>> {
        self.extent().vote
    }

    /// Raises the vote to the author of an entry, because raft requires a vote at least as new as the last entry. Blocks.
    pub(crate) fn raise_vote(&self, entry: &LogId<NodeId>) -> Result<(), LogError> {
        if self.vote().is_some_and(|vote| vote.leader_id >= entry.leader_id) {
            return Ok(());
        }
        self.save_vote_blocking(&Vote::new(entry.leader_id.term, entry.leader_id.node_id))
    }

    /// Whether a write has failed in a way that reopening the log cannot repair.
    pub(crate) fn is_lost(&self) -> bool {
        self.inner.writer.lock().broken.as_ref().is_some_and(|broken| !broken.may_reopen())
    }

    /// All entries after `index`. Used at start-up; regular snapshots keep their number small.
    pub(crate) fn entries_after(&self, index: Option<u64>) -> Result<Vec<Entry>, LogError> {
        self.read((index.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded), usize::MAX)
    }

    /// Returns an error value if the disk is nearly full.
    pub(crate) fn space_problem(&self) -> Option<LowSpace> {
        disk::space_problem(&self.inner.path)
    }

    /// Adds entries, durably. Blocks.
    pub(crate) fn add(&self, entries: &[Entry]) -> Result<(), LogError> {
        let mut batch = Batch::default();
        for entry in entries {
            batch.insert(&entry.log_id.index.to_be_bytes(), encode(&wire::Entry::from(entry.clone()))?);
        }
        let last = entries.last().map(|entry| entry.log_id);
        self.write(Batch::default(), Some(batch), |extent| extent.last = last.or(extent.last))
    }

    /// Saves a vote durably. Blocks.
    pub(crate) fn save_vote_blocking(&self, vote: &Vote<NodeId>) -> Result<(), LogError> {
        let mut batch = Batch::default();
        batch.insert("vote", encode(&wire::Ballot::from(*vote))?);
        self.write(batch, None, |extent| extent.vote = Some(*vote))
    }

    /// Rewrites the files, so that they keep nothing of the dropped entries. Blocks, and so do the log's other users. Call
    /// it after a purge, when few entries are left.
    pub(crate) fn rewrite(&self) -> Result<(), LogError> {
        let mut writer = self.inner.writer.lock();
        if let Some(broken) = &writer.broken {
            return Err(LogError::Write(broken.clone()));
        }
        let copy = self.trees()?.copy(&self.inner.path).map_err(LogError::Rewrite)?;
        let writes = Revision(self.extent().writes);
        let mut trees = self.inner.trees.write();
        let replaced = copy.commit().and_then(|()| {
            *trees = None;
            let (db, disk) = reopen_sled(&self.inner.path, CACHE_BYTES, writes)?;
            *trees = Some(Trees { log: db.open_tree("log")?, db });
            writer.disk = disk;
            Ok(())
        });
        // The next write then fails, and the raft restarts on whichever files are valid.
        replaced
            .map_err(|error| LogError::Write(writer.broken.insert(Arc::new(WriteError::Replacement(error))).clone()))
    }

    fn trees(&self) -> Result<MappedRwLockReadGuard<'_, Trees>, LogError> {
        RwLockReadGuard::try_map(self.inner.trees.read(), Option::as_ref).map_err(|_| LogError::Closed)
    }

    /// Drops the entries from `from` on: another leader's history won.
    fn cut(&self, from: &LogId<NodeId>) -> Result<(), LogError> {
        let mut batch = Batch::default();
        for key in self.trees()?.log.range(from.index.to_be_bytes()..).keys() {
            batch.remove(key?);
        }
        let before = match from.index.checked_sub(1) {
            Some(index) => self.trees()?.log.get(index.to_be_bytes())?,
            None => None,
        };
        let last = match before {
            Some(bytes) => Some(read_entry(&bytes)?.log_id),
            None => None,
        };
        self.write(Batch::default(), Some(batch), |extent| extent.last = last.or(extent.purged))
    }

    /// Drops the entries up to `to`: a snapshot has them.
    fn drop_until(&self, to: &LogId<NodeId>) -> Result<(), LogError> {
        self.continue_after(to, to.index)
    }

    /// Drops all entries, for a snapshot of another history that ends at `to`. Blocks.
    pub(crate) fn reset(&self, to: &LogId<NodeId>) -> Result<(), LogError> {
        self.continue_after(to, u64::MAX)
    }

    fn continue_after(&self, to: &LogId<NodeId>, last_dropped: u64) -> Result<(), LogError> {
        let (mut default, mut batch) = (Batch::default(), Batch::default());
        default.insert("purged", encode(&wire::Position::from(*to))?);
        for key in self.trees()?.log.range(..=last_dropped.to_be_bytes()).keys() {
            batch.remove(key?);
        }
        self.write(default, Some(batch), |extent| {
            extent.purged = Some(*to);
            extent.last = extent.last.filter(|last| last.index > last_dropped).or(Some(*to));
        })
    }

    fn read(&self, range: impl RangeBounds<u64>, max: usize) -> Result<Vec<Entry>, LogError> {
        let bound = |bound: Bound<&u64>| match bound {
            Bound::Included(index) => Bound::Included(index.to_be_bytes()),
            Bound::Excluded(index) => Bound::Excluded(index.to_be_bytes()),
            Bound::Unbounded => Bound::Unbounded,
        };
        let range = (bound(range.start_bound()), bound(range.end_bound()));
        let trees = self.trees()?;
        let entries = trees.log.range::<[u8; 8], _>(range).values().take(max);
        entries.map(|bytes| read_entry(&bytes?)).collect()
    }

    fn write(&self, mut default: Batch, log: Option<Batch>, then: impl FnOnce(&mut Extent)) -> Result<(), LogError> {
        let mut writer = self.inner.writer.lock();
        if let Some(broken) = &writer.broken {
            return Err(LogError::Write(broken.clone()));
        }
        let writes = self.extent().writes + 1;
        default.insert("writes", &writes.to_be_bytes());
        let trees = self.trees()?;
        let staged = (&*trees.db, &trees.log).transaction(|(default_tree, log_tree)| {
            if let Some(batch) = &log {
                log_tree.apply_batch(batch)?;
            }
            Ok(default_tree.apply_batch(&default)?)
        });
        let written = match staged {
            Ok(()) => writer.disk.sync(&trees.db),
            Err(TransactionError::Abort(error) | TransactionError::Storage(error)) => Err(error.into()),
        };
        if let Err(cause) = written {
            let error = LogError::Write(writer.broken.insert(Arc::new(cause)).clone());
            tracing::error!(path = %self.inner.path.display(), reason = %error, "replicated log is not writable");
            return Err(error);
        }
        if let Err(error) = writer.disk.acknowledge(Revision(writes)) {
            tracing::warn!(%error, "could not update the replicated log's write count file");
        }
        let mut extent = self.inner.extent.lock();
        extent.writes = writes;
        then(&mut extent);
        Ok(())
    }

    /// Leaves out the entries of a deferred purge.
    fn visible(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        if let Some(purged) = self.extent().deferred_purge {
            entries.retain(|entry| entry.log_id.index > purged.index);
        }
        entries
    }

    /// Runs a write on a blocking thread, and times it.
    async fn blocking(
        &self,
        what: ErrorVerb,
        f: impl FnOnce(&Self) -> Result<(), LogError> + Send + 'static,
    ) -> Result<(), StorageError<NodeId>> {
        let this = self.clone();
        let write = spawn_blocking(move || f(&this));
        let done = self.inner.disk_watch.time(Database::Log, write).await;
        done.unwrap_or_else(|panic| Err(LogError::Panicked(panic))).map_err(|e| failure(what, e))
    }
}

impl Trees {
    fn copy(&self, path: &Path) -> std::io::Result<Sealed> {
        let mut rewrite = Rewrite::begin(path, &self.log)?;
        while !rewrite.step(&self.log)? {}
        rewrite.seal(&self.db)
    }
}

fn read_entry(bytes: &[u8]) -> Result<Entry, LogError> {
    Ok(decode::<wire::Entry<_>>(bytes)?.into())
}

fn failure(verb: ErrorVerb, error: LogError) -> StorageError<NodeId> {
    // `AnyError::new` would print the cause a second time.
    let source = AnyError::error(error);
    StorageIOError::new(ErrorSubject::Store, verb, source).into()
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError<NodeId>> {
        self.read(range, usize::MAX).map(|entries| self.visible(entries)).map_err(|e| failure(ErrorVerb::Read, e))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError<NodeId>> {
        self.read(start..end, READ_MAX).map(|entries| self.visible(entries)).map_err(|e| failure(ErrorVerb::Read, e))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<NodeId>> {
        let extent = self.extent();
        let purged = extent.purged.max(extent.deferred_purge);
        let last = extent.last.filter(|last| purged.is_none_or(|purged| last.index > purged.index));
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<NodeId>) -> Result<(), StorageError<NodeId>> {
        let vote = *vote;
        self.blocking(ErrorVerb::Write, move |this| this.save_vote_blocking(&vote)).await
    }

    /// Returns the vote as uncommitted, so that a restarted leader must be elected again.
    ///
    /// It would otherwise resume as leader without its commit index, which is not on disk. Its read index would be too
    /// low, and a node that relied on it could refuse a new user or accept a deleted one.
    async fn read_vote(&mut self) -> Result<Option<Vote<NodeId>>, StorageError<NodeId>> {
        Ok(self.vote().map(|vote| Vote { committed: false, ..vote }))
    }

    /// In memory only: after a start, the leader says again what is committed.
    async fn save_committed(&mut self, committed: Option<LogId<NodeId>>) -> Result<(), StorageError<NodeId>> {
        self.inner.extent.lock().committed = committed;
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError<NodeId>>
    where
        I: IntoIterator<Item = <Types as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.blocking(ErrorVerb::Write, move |this| this.add(&entries)).await?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId<NodeId>) -> Result<(), StorageError<NodeId>> {
        self.blocking(ErrorVerb::Delete, move |this| this.cut(&log_id)).await
    }

    /// Defers a purge that is ahead of the state machine.
    ///
    /// openraft requests one as soon as it begins to install a snapshot. The state machine repeats it when the snapshot is
    /// durable, and openraft writes nothing else to the log in between.
    async fn purge(&mut self, log_id: LogId<NodeId>) -> Result<(), StorageError<NodeId>> {
        if Some(log_id) > self.applied() {
            self.inner.extent.lock().deferred_purge = Some(log_id);
            return Ok(());
        }
        self.blocking(ErrorVerb::Delete, move |this| this.drop_until(&log_id)).await
    }
}
