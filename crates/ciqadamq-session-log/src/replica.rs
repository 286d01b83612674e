//! The state and its payloads: applies entries, tells the driver, and takes checkpoints.

use std::io;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU64};
use std::sync::{Arc, Weak};

use ciqadamq_consensus::runtime::with_low_priority;
use ciqadamq_core::{LogBudget, NodeId};
use ciqadamq_session_state::{
    Blob, Estimator, Limits, Millis, OfflineNotices, PreparedEntry, Process, Snapshot, State,
};
use openraft::{EntryPayload, LogIdOptionExt as _, StoredMembership};
use parking_lot::{Mutex, RwLock};
use prometheus::IntCounter;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::Driver;
use crate::copies::Copies;
use crate::digests::{Digest, Digests};
use crate::lease::Lease;
use crate::reroutes::Reroutes;
use crate::stopwatch::Stopwatch;
use crate::store::checkpoint::{self, Image};
use crate::store::payloads::Occasion;
use crate::store::{Payloads, Store, payloads};
use crate::terms::{Terms, TermsAt, shared_until};
use crate::types::{Applied, Entry, GROUP, weight};

/// The approximate space that an ended session frees in the next checkpoint.
const SESSION_BYTES: u64 = 128;

/// An entry that this node has encoded as the leader, so that it need not decode it.
pub(crate) type Proposed = (PreparedEntry, Blob);

/// This node's copy of the state, with its payloads. The fields that are locks are declared in lock order.
pub(crate) struct Replica {
    pub(crate) process: Process,
    /// Held to change or copy the state. A writer waits here, because waiting on `state` would block its readers.
    pub(crate) position: Mutex<Applied>,
    pub(crate) state: RwLock<State>,
    pub(crate) payloads: RwLock<Payloads>,
    pub(crate) driver: RwLock<Option<Arc<dyn Driver>>>,
    pub(crate) lease: Lease,
    pub(crate) applied: watch::Sender<u64>,
    /// Wakes the task that polls the driver.
    pub(crate) poll: Notify,
    /// See [`crate::SessionLog::skip_pause`].
    pub(crate) skip_pause: Notify,
    /// Set while a replaced store catches up, because the driver has seen some of those entries before.
    pub(crate) is_muted: AtomicBool,
    /// The bytes that a checkpoint would free, with the compaction that follows it.
    pub(crate) garbage_bytes: AtomicU64,
    /// The size of the applied entries that no checkpoint covers.
    pub(crate) uncovered_bytes: AtomicU64,
    /// The size of the state in the last checkpoint.
    pub(crate) state_bytes: AtomicU64,
    pub(crate) commits: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
    /// Rises whenever a snapshot replaces the state.
    pub(crate) generation: AtomicU64,
    pub(crate) digests: Mutex<Digests>,
    /// The recent terms. They are kept when the log is purged.
    pub(crate) terms: Mutex<Terms>,
    pub(crate) applies: Stopwatch,
    pub(crate) copies: Copies,
    /// The state's estimator. Only a snapshot replaces it.
    pub(crate) estimator: RwLock<Estimator>,
    /// Changed under the state's lock, so it covers all that a reader has seen in the state.
    pub(crate) reroutes: Mutex<Reroutes>,
    proposed: Mutex<Vec<Weak<Proposed>>>,
    limits: Limits,
    /// The results of the methods of [`State`] with these names, readable without the lock.
    is_full: AtomicBool,
    has_work: AtomicBool,
    /// The bytes of [`State::charged`], likewise.
    pub(crate) stored_bytes: AtomicU64,
    pub(crate) has_idempotency_keys: AtomicBool,
    version: AtomicU16,
    time: AtomicI64,
    progress: Notify,
    mismatches: IntCounter,
    log_budget: LogBudget,
}

impl Replica {
    pub(crate) fn new(process: Process, image: Image, limits: Limits, mismatches: IntCounter) -> Self {
        let replica = Self {
            process,
            position: Mutex::default(),
            state: RwLock::default(),
            payloads: RwLock::default(),
            driver: RwLock::default(),
            lease: Lease::new(),
            applied: watch::Sender::default(),
            poll: Notify::new(),
            skip_pause: Notify::new(),
            is_muted: AtomicBool::new(false),
            garbage_bytes: AtomicU64::new(0),
            uncovered_bytes: AtomicU64::new(0),
            state_bytes: AtomicU64::new(0),
            commits: AtomicU64::new(0),
            checkpoints: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            digests: Mutex::default(),
            terms: Mutex::default(),
            applies: Stopwatch::default(),
            copies: Copies::default(),
            estimator: RwLock::default(),
            reroutes: Mutex::new(Reroutes::of_snapshot(0, Instant::now())),
            proposed: Mutex::default(),
            limits,
            is_full: AtomicBool::new(false),
            has_work: AtomicBool::new(false),
            stored_bytes: AtomicU64::new(0),
            has_idempotency_keys: AtomicBool::new(false),
            version: AtomicU16::new(0),
            time: AtomicI64::new(Millis::MIN),
            progress: Notify::new(),
            mismatches,
            log_budget: LogBudget::default(),
        };
        replica.install(image);
        replica
    }

    pub(crate) fn driver(&self) -> Option<Arc<dyn Driver>> {
        self.driver.read().clone().filter(|_| !self.is_muted.load(SeqCst))
    }

    pub(crate) fn apply(
        &self,
        position: &mut Applied,
        store: &Store,
        entries: impl IntoIterator<Item = Entry>,
    ) -> io::Result<()> {
        for entry in entries {
            self.garbage_bytes.fetch_add(weight(&entry) as u64, Relaxed);
            self.uncovered_bytes.fetch_add(weight(&entry) as u64, Relaxed);
            let id = entry.log_id;
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(members) => {
                    position.last_membership = StoredMembership::new(Some(id), members.clone())
                }
                EntryPayload::Normal(data) => {
                    self.apply_one(id.index, &data.bytes, store.is_durable(id.index))?;
                }
            }
            self.terms.lock().note(position.last_log_id.replace(id), &entry);
        }
        self.announce(position);
        Ok(())
    }

    /// Applies the entries of the log that a replica with these terms has applied too. The raft must be stopped.
    pub(crate) fn apply_shared_entries(&self, store: &Store, other: TermsAt<'_>) -> io::Result<()> {
        let mut position = self.position.lock();
        let first = position.last_log_id.next_index();
        let mut terms = self.terms.lock().clone();
        let mut last = position.last_log_id;
        store.read_entries(first..other.1 + 1, |entries| {
            entries.iter().for_each(|entry| terms.note(last.replace(entry.log_id), entry));
            Ok(())
        })?;
        let shared = last.and_then(|last| shared_until((&terms, last.index), other));
        let end = shared.map_or(first, |index| index + 1);
        store.read_entries(first..end, |entries| self.apply(&mut position, store, entries))
    }

    /// Keeps an entry for [`Self::apply`] for as long as the caller holds it.
    pub(crate) fn note_proposed(&self, entry: &Arc<Proposed>) {
        let mut proposed = self.proposed.lock();
        proposed.retain(|entry| entry.strong_count() > 0);
        proposed.push(Arc::downgrade(entry));
    }

    fn prepare(&self, bytes: &Blob) -> io::Result<Arc<Proposed>> {
        let own = self.proposed.lock().iter().filter_map(Weak::upgrade).find(|own| Arc::ptr_eq(&own.1.0, &bytes.0));
        let decode =
            || Ok(Arc::new((PreparedEntry::decode(GROUP, &bytes.0).map_err(io::Error::other)?, bytes.clone())));
        own.map_or_else(decode, Ok)
    }

    /// Holds the state's lock only while it changes the state and tells the driver.
    fn apply_one(&self, index: u64, bytes: &Blob, is_durable: bool) -> io::Result<()> {
        let prepared = self.prepare(bytes)?;
        let notices = self.driver().map_or(OfflineNotices::Report, |driver| driver.offline_notices());
        let mut state = self.state.write();
        let sessions = state.session_count();
        let applied = state.apply_prepared(index, GROUP, &prepared.0, notices).map_err(io::Error::other)?;
        applied.mismatches.iter().for_each(|proposer| self.report_mismatch(proposer.node));
        if self.note_history(&state) < state.version() {
            tracing::info!(version = state.version(), index, "the session log has a new cluster version");
        }
        if !applied.rerouted.is_empty() {
            self.reroutes.lock().note(&applied.rerouted, index, Instant::now());
        }
        let effects = applied.effects;
        let released = effects.released.clone();
        self.payloads.write().insert(&effects.stored);
        self.commits.fetch_add(1, Relaxed);
        if let Some(driver) = self.driver() {
            let own = applied.stream_notices.into_iter().filter(|(process, _)| *process == self.process);
            let notices: Vec<_> = own.map(|(_, notice)| notice).collect();
            if !notices.is_empty() {
                driver.streamed(&state, notices);
            }
            driver.applied(&state, effects, is_durable);
        }
        let ended = sessions.saturating_sub(state.session_count()) as u64;
        drop(state);
        self.release_payloads(|payloads| released.into_iter().map(|id| payloads.release(id)).sum());
        self.garbage_bytes.fetch_add(ended * SESSION_BYTES, Relaxed);
        Ok(())
    }

    /// Counts the garbage that `release` returns, before anybody can see that its payloads are gone.
    pub(crate) fn release_payloads(&self, release: impl FnOnce(&mut Payloads) -> u64) {
        let mut payloads = self.payloads.write();
        self.garbage_bytes.fetch_add(release(&mut payloads), Relaxed);
    }

    /// Records the state's digest, and copies the values that are read without its lock. Returns the previous cluster
    /// version.
    fn note_history(&self, state: &State) -> u16 {
        if let Some(value) = state.digest() {
            self.digests.lock().push(Digest { index: state.applied(), value });
        }
        self.is_full.store(state.is_full(&state.limits().unwrap_or(self.limits)), Relaxed);
        self.stored_bytes.store(state.charged().bytes, Relaxed);
        self.has_work.store(state.has_work(), Relaxed);
        self.has_idempotency_keys.store(state.settings().idempotency_keys > 0, Relaxed);
        self.time.store(state.time().unwrap_or(Millis::MIN), Relaxed);
        self.version.swap(state.version(), SeqCst)
    }

    pub(crate) fn report_mismatch(&self, node: NodeId) {
        self.mismatches.inc();
        if let Some(suppressed) = self.log_budget.spend() {
            tracing::error!(node, suppressed, "request refused: its session number names another client on this node");
        }
    }

    pub(crate) fn install(&self, mut image: Image) {
        let mut position = self.position.lock();
        *position = image.applied;
        self.state_bytes.store(image.state_bytes, Relaxed);
        self.garbage_bytes.store(0, Relaxed);
        self.uncovered_bytes.store(0, Relaxed);
        let mut state = self.state.write();
        std::mem::swap(&mut *state, &mut image.state);
        // The generation is raised before the payloads are swapped, so that a reader that finds it unchanged afterwards
        // has read the earlier payloads.
        self.generation.fetch_add(1, SeqCst);
        std::mem::swap(&mut *self.payloads.write(), &mut image.payloads);
        *self.estimator.write() = state.estimator();
        *self.digests.lock() = Digests::default();
        *self.terms.lock() = image.terms;
        *self.reroutes.lock() = Reroutes::of_snapshot(state.applied(), Instant::now());
        self.note_history(&state);
        if let Some(driver) = self.driver() {
            driver.installed(&state);
        }
        drop(state);
        self.announce(&position);
    }

    /// Presents the entries that were applied while muted as one snapshot. Does nothing while the replica is busy.
    pub(crate) fn try_unmute(&self) {
        let Some(position) = self.position.try_lock() else { return };
        self.is_muted.store(false, SeqCst);
        if let Some(driver) = self.driver() {
            driver.replaced(&self.state.write());
        }
        self.announce(&position);
    }

    /// Copy-on-write views at one index. They have only the payloads that the state refers to.
    pub(crate) fn copy(&self) -> (Applied, Terms, Snapshot, Payloads) {
        let position = self.position.lock();
        let terms = self.terms.lock().clone();
        let mut payloads = self.payloads.read().clone();
        payloads.release_deferred(Instant::now());
        (position.clone(), terms, self.snapshot(), payloads)
    }

    /// Writes a checkpoint from copies, so that entries wait for it only near the memory limit.
    pub(crate) fn checkpoint(&self, store: &Store) -> io::Result<()> {
        let position = self.position.lock();
        let (applied, garbage) = (position.clone(), self.garbage_bytes.load(Relaxed));
        let uncovered = self.uncovered_bytes.load(Relaxed);
        if let Some(disk) = &store.disk {
            // No entry is being applied, and this is dropped after the snapshot.
            let _encoding = self.copies.begin_encoding();
            let snapshot = self.snapshot();
            let terms = self.terms.lock().clone();
            let view = self.payloads.write().begin();
            drop(position);
            let stored = payloads::write_out(&self.payloads, disk, view, Occasion::Checkpoint)?;
            store.secure_vote()?;
            store.save_terms(terms)?;
            let numbers = stored.numbers();
            let state_bytes = with_low_priority(|| checkpoint::commit(disk, &applied, &snapshot, &numbers))?;
            self.state_bytes.store(state_bytes, Relaxed);
            let unused = self.payloads.write().cover(&stored);
            drop(unused);
        }
        *store.checkpoint.lock() = applied;
        self.garbage_bytes.fetch_sub(garbage, Relaxed);
        self.uncovered_bytes.fetch_sub(uncovered, Relaxed);
        self.checkpoints.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Whether a session, or a payload in a segment, has ended since the checkpoint. Blocks while entries are applied.
    pub(crate) fn has_released(&self) -> bool {
        let _position = self.position.lock();
        self.garbage_bytes.load(Relaxed) > self.uncovered_bytes.load(Relaxed)
    }

    /// Moves the payloads from memory to segments. A restart ignores those until a checkpoint lists them.
    pub(crate) fn flush_payloads(&self, store: &Store) -> io::Result<()> {
        let Some(disk) = &store.disk else { return Ok(()) };
        let view = self.payloads.write().begin();
        payloads::write_out(&self.payloads, disk, view, Occasion::Flush).map(drop)
    }

    pub(crate) async fn reach(&self, index: u64) {
        self.wait_until(|| *self.applied.borrow() >= index).await;
    }

    /// Waits for a condition that only applied entries change.
    pub(crate) async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            let progress = self.progress.notified();
            if holds() {
                return;
            }
            progress.await;
        }
    }

    pub(crate) fn version(&self) -> u16 {
        self.version.load(SeqCst)
    }

    /// The log time of the last applied entry, or `Millis::MIN`.
    pub(crate) fn time(&self) -> Millis {
        self.time.load(Relaxed)
    }

    pub(crate) fn is_live(&self, process: Process) -> bool {
        self.state.read().live_processes().any(|live| live == process)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub(crate) fn has_work(&self) -> bool {
        self.has_work.load(Relaxed)
    }

    fn snapshot(&self) -> Snapshot {
        self.state.read().snapshot()
    }

    fn announce(&self, position: &Applied) {
        let is_muted = self.is_muted.load(SeqCst);
        self.lease.advance(position.last_log_id, !is_muted && self.is_live(self.process));
        if !is_muted {
            let applied = self.state.read().applied();
            self.applied.send_replace(applied);
            self.progress.notify_waiters();
            self.poll.notify_one();
        }
    }
}
