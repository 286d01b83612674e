//! One incarnation of a node's storage: identity, vote, log and checkpoint. Methods that write block for the disk.

pub(crate) mod checkpoint;
mod committed;
mod disk;
mod entries;
mod file_cache;
mod format;
mod frames;
mod outdated;
pub(crate) mod payloads;
mod raft;
mod remains;
mod spool;
mod wal;
mod window;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ciqadamq_core::scaled_limit;
use ciqadamq_session_state::VersionedEntry;
use openraft::{EntryPayload, LogIdOptionExt};
use parking_lot::{Mutex, MutexGuard};

use self::checkpoint::Image;
use self::disk::Faults;
pub(crate) use self::disk::{CORRUPT, Cause, DISCARDED, DIVERGED, Disk, Divergence, INCOMING, set_aside, sync_dir};
use self::entries::{Entries, Slot};
use self::frames::Frame;
pub(crate) use self::outdated::OldLog;
pub use self::payloads::Payload;
pub(crate) use self::payloads::{Opening, Payloads, SEGMENT_BYTES};
pub(crate) use self::remains::Remains;
pub(crate) use self::spool::Spool;
pub(crate) use self::wal::Allocation;
use self::wal::{Identity, Meta, Replayed, Wal, Writer};
use crate::error::damaged;
use crate::stopwatch::Stopwatch;
use crate::terms::Terms;
use crate::types::{Applied, Entry, GROUP, INLINE_BYTES_MAX, LogId, Vote, weight};
use crate::{Durability, Fault, LogConfig};

/// The log keeps what is not synced in memory, to write it again after an error. It syncs at half of this size. After an
/// error, proposals wait at the full size.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;
const READ_BYTES: usize = 4 << 20;
/// A sync that takes this long is a fault.
const STALL: Duration = Duration::from_secs(15);

const WITHHELD: &str = "this node may have lost an entry of the session log that it has acknowledged; \
                        until it has caught up, it votes only when all members respond";

pub(crate) struct Store {
    config: LogConfig,
    opening: Opening,
    /// The store was empty when it was opened, because the node had set the previous store aside.
    replaces_lost_store: bool,
    /// `None` in memory mode, like `wal`.
    pub(crate) disk: Option<Arc<Disk>>,
    wal: Option<Wal>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) entries: Mutex<Entries>,
    /// The position of the durable checkpoint.
    pub(crate) checkpoint: Mutex<Applied>,
    /// The content of the file `terms`, if this process has written it.
    saved_terms: Mutex<Option<Terms>>,
    pub(crate) disk_bytes: AtomicU64,
    /// `u64::MAX` if it is unknown, or in memory mode.
    free_bytes: AtomicU64,
    /// Times the writes that openraft waits for.
    pub(crate) appends: Stopwatch,
    /// Why entries for a follower could not be read, until openraft has been told.
    read_error: Mutex<Option<io::Error>>,
    identity: Mutex<Identity>,
    changing_identity: Mutex<()>,
    vote: Mutex<Vote>,
    /// The last entry that was written as its durability requires.
    written: AtomicU64,
    committed_at_start: Mutex<Option<LogId>>,
    /// The commit that this process has recorded last.
    recorded_commit: Mutex<Option<LogId>>,
    /// The weight of the entries that were written since the commit was last recorded.
    recent_bytes: AtomicUsize,
}

impl Store {
    pub(crate) fn open(config: &LogConfig, opening: Opening) -> io::Result<(Arc<Self>, Image)> {
        let (disk, wal, faults, entries, checkpoint, disk_bytes, changing_identity, vote, written) = Default::default();
        let (config, identity) = (config.clone(), Identity::random().into());
        let mut store = Self {
            config,
            opening,
            replaces_lost_store: false,
            disk,
            wal,
            faults,
            entries,
            checkpoint,
            saved_terms: Mutex::default(),
            disk_bytes,
            free_bytes: AtomicU64::new(u64::MAX),
            appends: Stopwatch::default(),
            read_error: Mutex::default(),
            identity,
            changing_identity,
            vote,
            written,
            committed_at_start: Mutex::default(),
            recorded_commit: Mutex::default(),
            recent_bytes: AtomicUsize::new(0),
        };
        let image = if store.config.durability == Durability::Memory { Image::default() } else { store.load()? };
        store.measure();
        Ok((Arc::new(store), image))
    }

    fn load(&mut self) -> io::Result<Image> {
        let (disk, entries) = (Disk::lock(&self.config, self.faults.clone())?, self.entries.get_mut());
        let meta = Meta::load(&disk)?;
        let image = checkpoint::load(&disk, self.opening)?;
        let covered = image.applied.last_log_id;
        let replayed = Replayed::read(&disk, meta, covered.index(), |frame, location| {
            match frame {
                Frame::Entry(entry) => entries.push(entry.into(), Some(location)),
                Frame::Truncate(from) => entries.truncate(from),
                Frame::Vote(_) | Frame::Mark => {}
            }
            entries.evict();
            entries.last().index().unwrap_or(0)
        })?;
        check_continuity(replayed.meta.purged, entries, covered)?;
        let (wal, meta) = Wal::open(disk.clone(), replayed, self.config.is_clustered)?;
        if meta.identity.may_have_forgotten && self.config.is_clustered {
            tracing::warn!("{WITHHELD}");
        }
        if let Some(covered) = covered {
            entries.purge(covered);
        }
        disk.remove(file_cache::RETIRED)?;
        checkpoint::clean(&disk, &image.listed)?;
        self.replaces_lost_store =
            self.config.is_clustered && meta.identity.lineage.is_none() && disk.replaces_lost_store()?;
        self.written = entries.last().index().unwrap_or(0).into();
        // A single node is its own quorum, and commits its whole log at each start.
        let committed = if self.config.is_clustered { committed::load(&disk) } else { entries.last() };
        self.committed_at_start = committed.into();
        (self.identity, self.vote) = (meta.identity.into(), meta.vote.into());
        (self.disk, self.wal, self.checkpoint) = (Some(disk), Some(wal), image.applied.clone().into());
        Ok(image)
    }

    /// Reads the stored checkpoint again. The raft must be stopped, and applies the later entries when it starts.
    pub(crate) fn reload(&self) -> io::Result<Image> {
        let Some(disk) = &self.disk else { return Err(io::ErrorKind::Unsupported.into()) };
        let image = checkpoint::load(disk, self.opening).inspect_err(|error| self.faults.note_if_damage(error))?;
        *self.checkpoint.lock() = image.applied.clone();
        image.applied.last_log_id.inspect(|covered| self.entries.lock().purge(*covered));
        Ok(image)
    }

    /// Copies the vote to `meta`. Call it before a checkpoint is stored: a start then does not need the log that the
    /// checkpoint covers.
    pub(crate) fn secure_vote(&self) -> io::Result<()> {
        self.with_wal(Wal::save_vote)
    }

    /// Stores the terms for the next checkpoint, if they have changed. A single node has no use for them.
    pub(crate) fn save_terms(&self, terms: Terms) -> io::Result<()> {
        let mut saved = self.saved_terms.lock();
        if let Some(disk) = self.disk.as_ref().filter(|_| self.config.is_clustered && saved.as_ref() != Some(&terms)) {
            *saved = None;
            checkpoint::save_terms(disk, &terms)?;
            *saved = Some(terms);
        }
        Ok(())
    }

    pub(crate) fn identity(&self) -> Identity {
        *self.identity.lock()
    }

    pub(crate) fn change_identity(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let (_changing, mut identity) = (self.changing_identity.lock(), self.identity());
        change(&mut identity);
        self.with_wal(|wal| wal.save_identity(identity))?;
        *self.identity.lock() = identity;
        Ok(())
    }

    /// Whether the store may lack something that this node has acknowledged.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        let identity = self.identity();
        identity.may_have_forgotten || (self.replaces_lost_store && identity.lineage.is_none())
    }

    /// Records that the log may lack something that this node has acknowledged.
    pub(crate) fn withhold_vote(&self) -> io::Result<()> {
        if self.identity().may_have_forgotten {
            return Ok(());
        }
        tracing::warn!("{WITHHELD}");
        self.change_identity(|identity| identity.may_have_forgotten = true)
    }

    /// Keeps builds that do not know this cluster version from opening the store. Call it before storing such data.
    pub(crate) fn require_version(&self, version: u16) -> io::Result<()> {
        if self.identity().version >= version {
            return Ok(());
        }
        self.change_identity(|identity| identity.version = identity.version.max(version))
    }

    /// This node's vote. It is never lower than the leader of the last entry, which may have come in a snapshot.
    pub(crate) fn vote(&self) -> Vote {
        let last = self.entries.lock().last();
        (*self.vote.lock()).max(last.map(|id| id.leader_id.into()).unwrap_or_default())
    }

    fn write_vote(&self, vote: Vote) -> io::Result<()> {
        self.with_wal(|wal| wal.write(&mut wal.writer.lock(), [Frame::Vote(vote)]).map(drop))?;
        *self.vote.lock() = vote;
        if self.config.is_clustered { self.with_wal(Wal::sync) } else { Ok(()) }
    }

    /// Passes the entries of a range to `each`, a few megabytes at a time.
    pub(crate) fn read_entries(
        &self,
        mut range: Range<u64>,
        mut each: impl FnMut(Vec<Entry>) -> io::Result<()>,
    ) -> io::Result<()> {
        loop {
            let slots = self.entries.lock().slots(range.clone(), READ_BYTES);
            let entries = slots.into_iter().map(Slot::read).collect::<io::Result<Vec<_>>>()?;
            let Some(last) = entries.last() else { return Ok(()) };
            range.start = last.log_id.index + 1;
            each(entries)?;
        }
    }

    /// Reads the first entries of a range, up to `bytes_max`. A single node leaves the cached ones to its raft. A cluster
    /// node applies them too, so that it knows its history before it votes or follows.
    pub(crate) fn read_for_replay(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let slots = self.entries.lock().slots(range, bytes_max);
        slots.into_iter().take_while(|slot| self.config.is_clustered || !slot.is_cached()).map(Slot::read).collect()
    }

    /// The cached entries from this index on that this node has synced, up to `bytes_max`.
    pub(crate) fn read_synced(&self, start: u64, bytes_max: usize) -> Vec<Entry> {
        let entries = self.entries.lock();
        let end = if self.wal.is_some() { self.written.load(Ordering::Acquire) + 1 } else { u64::MAX };
        let slots = entries.slots(start..end, bytes_max).into_iter().take_while(Slot::is_cached);
        slots.map_while(|slot| slot.read().ok()).take_while(|entry| weight(entry) <= bytes_max).collect()
    }

    /// Removes the entries from this index on.
    pub(crate) fn cut(&self, from: u64) -> io::Result<()> {
        self.with_wal(|wal| wal.write(&mut wal.writer.lock(), [Frame::Truncate(from)]).map(drop))?;
        self.entries.lock().truncate(from);
        self.with_wal(Wal::sync)
    }

    /// Appends entries. A single node goes on after a failed write; see [`Self::is_durable`].
    pub(crate) fn write(&self, entries: Vec<Entry>) -> io::Result<()> {
        self.require_version(highest_version(&entries))?;
        self.write_with(self.wal.as_ref().map(|wal| wal.writer.lock()), entries)
    }

    /// Appends entries if that needs no waiting, and returns them otherwise.
    fn try_write(&self, entries: Vec<Entry>) -> Result<io::Result<()>, Vec<Entry>> {
        let Some(wal) = &self.wal else { return Ok(self.write(entries)) };
        // Only a single node writes without a sync, and it has raised its store's version before it proposed the entries.
        let is_quick = !self.needs_sync(&entries) && entries.iter().map(weight).sum::<usize>() <= INLINE_BYTES_MAX;
        match wal.writer.try_lock() {
            Some(writer) if is_quick && !self.is_sync_due(&writer) => Ok(self.write_with(Some(writer), entries)),
            _ => Err(entries),
        }
    }

    fn write_with(&self, writer: Option<MutexGuard<'_, Writer>>, new: Vec<Entry>) -> io::Result<()> {
        let Some(last) = new.last().map(|entry| entry.log_id.index) else { return Ok(()) };
        let (mut locations, mut result) = (Vec::new().into_iter(), Ok(()));
        if let Some((wal, mut writer)) = self.wal.as_ref().zip(writer) {
            let needs_sync = self.needs_sync(&new) || self.is_sync_due(&writer);
            locations = wal.write(&mut writer, new.iter().map(|entry| Frame::Entry(entry.clone().into())))?.into_iter();
            writer.highest_index = writer.highest_index.max(last);
            drop(writer);
            result = if needs_sync { wal.sync() } else { wal.check() };
        }
        let mut entries = self.entries.lock();
        if result.is_ok() && self.wal.is_some() {
            self.written.store(last, Ordering::Release);
            entries.evict();
        }
        self.recent_bytes.fetch_add(new.iter().map(weight).sum(), Ordering::Relaxed);
        new.into_iter().for_each(|entry| entries.push(entry, locations.next()));
        if self.config.is_clustered { result } else { Ok(()) }
    }

    fn needs_sync(&self, entries: &[Entry]) -> bool {
        let asks = |entry: &Entry| matches!(&entry.payload, EntryPayload::Normal(data) if data.needs_sync);
        self.config.is_clustered || (self.config.durability == Durability::Fsync && entries.iter().any(asks))
    }

    /// Whether the next write syncs what has piled up, instead of leaving it for the periodic flush.
    fn is_sync_due(&self, writer: &Writer) -> bool {
        writer.unsynced_bytes() >= self.unsynced_bytes_max() / 2
    }

    fn unsynced_bytes_max(&self) -> usize {
        scaled_limit(UNSYNCED_BYTES_MAX, self.config.memory_bytes)
    }

    /// Whether a committed entry is stored as the configured durability promises.
    pub(crate) fn is_durable(&self, index: u64) -> bool {
        self.config.is_clustered || !self.faults.has(Cause::Write) || index <= self.written.load(Ordering::Acquire)
    }

    pub(crate) fn has_room(&self) -> bool {
        !self.writer_is(|writer| writer.unsynced_bytes() >= self.unsynced_bytes_max()) || !self.faults.has(Cause::Write)
    }

    pub(crate) fn needs_rotation(&self) -> bool {
        self.writer_is(Writer::is_nearly_full)
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        self.with_wal(Wal::flush)
    }

    pub(crate) fn rotate(&self, allocation: Allocation) {
        self.faults.record(Cause::Rotation, &self.with_wal(|wal| wal.rotate(allocation)));
    }

    /// The space of log files that a checkpoint at the index `applied` would free, including the space that was
    /// allocated in advance.
    pub(crate) fn reclaimable_log_bytes(&self, applied: u64) -> u64 {
        let covered = self.checkpoint.lock().last_log_id.index().unwrap_or(0);
        self.wal.as_ref().map_or(0, |wal| wal.reclaimable_bytes(covered, applied))
    }

    /// Removes the log files that hold only purged entries.
    pub(crate) fn trim(&self) -> io::Result<()> {
        let purged = self.entries.lock().purged;
        purged.map_or(Ok(()), |purged| self.with_wal(|wal| wal.trim(purged.index)))
    }

    /// Updates the size of the store and checks the free space.
    pub(crate) fn measure(&self) {
        let Some(disk) = &self.disk else { return };
        self.disk_bytes.store(disk.bytes(), Ordering::Relaxed);
        let reserve = self.config.reserve_bytes;
        // If the free space is unknown, a failed write still reports a full disk.
        let free = disk.free_bytes().unwrap_or(u64::MAX);
        self.free_bytes.store(free, Ordering::Relaxed);
        let is_low = free < reserve;
        self.faults
            .set(Cause::Space, is_low.then(|| Fault::DiskFull(format!("less than {} MiB is free", reserve >> 20))));
    }

    /// The free space at the last measurement.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Whether the free space is below the reserve, but the store could go on writing. The last eighth of the reserve
    /// is left to compaction and the user store.
    pub(crate) fn is_only_short_of_space(&self) -> bool {
        self.faults.has_only(Cause::Space) && self.free_bytes() >= self.config.reserve_bytes / 8
    }

    pub(crate) fn check_stall(&self) {
        let is_stalled = self.wal.as_ref().is_some_and(|wal| wal.sync_time() > STALL);
        self.faults.set(Cause::Stall, is_stalled.then(|| Fault::Broken(format!("a sync has taken over {STALL:?}"))));
    }

    /// Syncs the log and unlocks the directory.
    pub(crate) fn close(&self) -> io::Result<()> {
        let flushed = self.flush();
        if flushed.is_ok()
            && self.should_record_commit(Some(u64::MAX))
            && let Err(error) = self.record_commit()
        {
            tracing::debug!(%error, "the session log keeps the earlier record of its commit");
        }
        self.faults.is_closed.store(true, Ordering::Release);
        if let Some(disk) = &self.disk {
            disk.close();
        }
        flushed
    }

    /// Applies `test` to the writer. Returns `false` while the writer is locked, because the callers must not block.
    fn writer_is(&self, test: impl FnOnce(&Writer) -> bool) -> bool {
        self.wal.as_ref().and_then(|wal| wal.writer.try_lock()).is_some_and(|writer| test(&writer))
    }

    fn with_wal(&self, work: impl FnOnce(&Wal) -> io::Result<()>) -> io::Result<()> {
        self.wal.as_ref().map_or(Ok(()), work)
    }
}

/// Checks that the checkpoint, which ends at `covered`, and the entries leave no gap.
fn check_continuity(purged: Option<u64>, entries: &Entries, covered: Option<LogId>) -> io::Result<()> {
    if purged > covered.index() || entries.first_index() > Some(covered.next_index()) {
        return Err(damaged("the checkpoint is missing or older than the log"));
    }
    Ok(())
}

/// The highest cluster version of these entries. An entry of an unknown version is ignored here, and fails when it is
/// applied.
fn highest_version(entries: &[Entry]) -> u16 {
    let version = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(data) => VersionedEntry::version_of(GROUP, &data.bytes.0).ok(),
        _ => None,
    };
    entries.iter().filter_map(version).max().unwrap_or_default()
}
