//! Applies log entries to the user store.
//!
//! The users and the last applied entry are written in one sled batch, so they stay consistent through any crash. This
//! module also wakes the tasks that wait for a batch or a log index.

use std::collections::{HashMap, VecDeque};
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_consensus::runtime::{random, spawn_blocking};
use ciqadamq_core::NodeId;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{
    AnyError, EntryPayload, ErrorSubject, ErrorVerb, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageError, StorageIOError, StoredMembership,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};

use super::disk_watch::{Database, DiskWatch};
use super::error::{Divergence, MachineError, SnapshotError};
use super::history::History;
use super::log::LogStore;
use super::snapshot;
use super::status::StateAt;
use super::types::{Applied, BatchId, Entry, Member, Outcome, Reign, Types};
use super::wire::Position;
use crate::UserStore;

/// How many past states are kept for comparisons with members that are behind.
const STATES_KEPT: usize = 1024;

/// The state machine's progress, which other tasks can read and wait for.
pub(crate) struct Progress {
    store: Arc<UserStore>,
    applied: watch::Sender<Option<LogId<NodeId>>>,
    waiting: Mutex<HashMap<BatchId, oneshot::Sender<(u64, Outcome)>>>,
    /// The number of installed snapshots. A snapshot skips entries, whose outcomes are then unknown.
    jumps: AtomicU64,
    current: RwLock<Option<Kept>>,
    /// The users after each of the last writes, oldest first.
    states: Mutex<VecDeque<StateAt>>,
    history: Mutex<History>,
    /// Why a snapshot was refused as part of another history.
    conflict: Mutex<Option<Divergence>>,
    pub(crate) disk: Arc<DiskWatch>,
}

/// The last snapshot.
#[derive(Clone)]
pub(crate) struct Kept {
    pub(crate) meta: SnapshotMeta<NodeId, Member>,
    pub(crate) bytes: Arc<Vec<u8>>,
}

impl Progress {
    /// Starts from the last entry that the store has applied.
    pub(crate) fn new(store: Arc<UserStore>) -> Result<Arc<Self>, MachineError> {
        let last = Self::read(&store)?.last;
        let progress = Arc::new(Self {
            store,
            applied: watch::Sender::new(last),
            waiting: Mutex::default(),
            jumps: AtomicU64::new(0),
            current: RwLock::new(None),
            states: Mutex::default(),
            history: Mutex::new(History::ending_at(last)),
            conflict: Mutex::default(),
            disk: Arc::default(),
        });
        progress.advance(last);
        Ok(progress)
    }

    /// Notes that the store has applied an entry. The store must not change meanwhile.
    fn advance(&self, last: Option<LogId<NodeId>>) {
        if let Some(last) = last {
            let state =
                StateAt { entry: last.into(), revision: self.store.last_applied(), digest: self.store.digest() };
            let mut states = self.states.lock();
            if states.len() == STATES_KEPT {
                states.pop_front();
            }
            states.push_back(state);
        }
        self.applied.send_replace(last);
    }

    /// The users after an entry, or after the last one.
    pub(crate) fn state_at(&self, entry: Option<Position>) -> Option<StateAt> {
        self.states.lock().iter().rev().find(|state| entry.is_none_or(|entry| entry == state.entry)).copied()
    }

    /// The entry that was applied at the index of `entry`, if it is known to be another one.
    pub(crate) fn applied_instead_of(&self, entry: LogId<NodeId>) -> Option<LogId<NodeId>> {
        self.history.lock().entry_at(entry.index).filter(|own| *own != entry)
    }

    /// Why [`Self::install`] has refused a snapshot as part of another history.
    pub(crate) fn take_conflict(&self) -> Option<Divergence> {
        self.conflict.lock().take()
    }

    fn read(store: &UserStore) -> Result<Applied, MachineError> {
        let Some(bytes) = store.raft_state() else { return Ok(Applied::default()) };
        Applied::decode(&bytes).map_err(MachineError::UnreadableState)
    }

    /// The last applied entry and the membership, as stored.
    pub(crate) fn state(&self) -> Result<Applied, MachineError> {
        Self::read(&self.store)
    }

    /// The last entry that took effect here.
    pub(crate) fn applied(&self) -> watch::Receiver<Option<LogId<NodeId>>> {
        self.applied.subscribe()
    }

    /// The index of that entry, or 0.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.borrow().map_or(0, |last| last.index)
    }

    /// Waits until the entry at `index` has taken effect here. The caller limits the wait.
    pub(crate) async fn wait_applied(&self, index: u64) {
        // `self` owns the sender, so the wait cannot fail.
        let _ = self.applied().wait_for(|last| last.is_some_and(|last| last.index >= index)).await;
    }

    /// Returns a receiver for a batch's index and outcome, which are sent when this node applies it. Only batches in
    /// flight are registered.
    pub(crate) fn expect(&self, id: BatchId) -> oneshot::Receiver<(u64, Outcome)> {
        let (told, hears) = oneshot::channel();
        self.waiting.lock().insert(id, told);
        hears
    }

    /// Cancels [`Self::expect`].
    pub(crate) fn forget(&self, id: &BatchId) {
        self.waiting.lock().remove(id);
    }

    /// The last snapshot that was built or installed.
    pub(crate) fn snapshot(&self) -> Option<Kept> {
        self.current.read().clone()
    }

    /// Replaces all users with those of a snapshot, atomically and durably.
    pub(crate) async fn install(
        &self,
        meta: &SnapshotMeta<NodeId, Member>,
        bytes: Vec<u8>,
    ) -> Result<(), MachineError> {
        let store = self.store.clone();
        let received = bytes.clone();
        let checked = spawn_blocking(move || snapshot::continues(received, &store)).await;
        if !checked?? {
            *self.conflict.lock() = Some(Divergence::Snapshot);
            return Err(Divergence::Snapshot.into());
        }
        let (revision, records) = snapshot::decode(bytes.clone())?;
        self.store.install_agreed(revision, records, encode_state(meta)?).await?;
        self.jump(meta, bytes);
        Ok(())
    }

    /// Like [`Self::install`], for a snapshot of a different history.
    pub(crate) async fn replace(
        &self,
        meta: &SnapshotMeta<NodeId, Member>,
        bytes: Vec<u8>,
    ) -> Result<(), MachineError> {
        let (revision, records) = snapshot::decode(bytes.clone())?;
        self.store.discard_history(revision, Box::new(records), encode_state(meta)?).await?;
        self.states.lock().clear();
        self.jump(meta, bytes);
        Ok(())
    }

    fn jump(&self, meta: &SnapshotMeta<NodeId, Member>, bytes: Vec<u8>) {
        *self.current.write() = Some(Kept { meta: meta.clone(), bytes: Arc::new(bytes) });
        self.jumps.fetch_add(1, Ordering::AcqRel);
        *self.history.lock() = History::ending_at(meta.last_log_id);
        self.advance(meta.last_log_id);
    }

    /// Stores the first state of a new history.
    pub(crate) async fn begin(&self, state: Applied) -> Result<(), MachineError> {
        self.store.apply_agreed(Vec::new(), state.encode()?).await?;
        *self.history.lock() = History::ending_at(state.last);
        self.advance(state.last);
        Ok(())
    }

    /// The number of snapshots installed so far.
    pub(crate) fn jumps(&self) -> u64 {
        self.jumps.load(Ordering::Acquire)
    }
}

/// Implements openraft's `RaftStateMachine`.
pub(crate) struct Machine {
    progress: Arc<Progress>,
    log: LogStore,
}

impl Machine {
    pub(crate) fn new(progress: Arc<Progress>, log: LogStore) -> Self {
        Self { progress, log }
    }
}

/// Builds a snapshot from a consistent view of all users.
pub(crate) struct Builder {
    progress: Arc<Progress>,
    begun: Result<(crate::Snapshot, Applied), MachineError>,
}

fn encode_state(meta: &SnapshotMeta<NodeId, Member>) -> Result<Vec<u8>, MachineError> {
    Ok(Applied { last: meta.last_log_id, membership: meta.last_membership.clone() }.encode()?)
}

fn failure(subject: ErrorSubject<NodeId>, verb: ErrorVerb, reason: impl ToString) -> StorageError<NodeId> {
    StorageIOError::new(subject, verb, AnyError::error(reason.to_string())).into()
}

fn unreadable(reason: impl ToString) -> StorageError<NodeId> {
    failure(ErrorSubject::StateMachine, ErrorVerb::Read, reason)
}

fn unwritable(reason: impl ToString) -> StorageError<NodeId> {
    failure(ErrorSubject::StateMachine, ErrorVerb::Write, reason)
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<NodeId>>, StoredMembership<NodeId, Member>), StorageError<NodeId>> {
        let state = self.progress.state().map_err(unreadable)?;
        Ok((state.last, state.membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError<NodeId>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut state = self.progress.state().map_err(unreadable)?;
        let (mut commands, mut slots, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
        for entry in entries {
            let reign = Reign::of(&entry.log_id);
            state.last = Some(entry.log_id);
            self.progress.history.lock().push(entry.log_id);
            indexes.push(entry.log_id.index);
            slots.push(match entry.payload {
                EntryPayload::Blank => Slot::Settled(None, Outcome::Nothing),
                EntryPayload::Membership(membership) => {
                    state.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Slot::Settled(None, Outcome::Nothing)
                }
                EntryPayload::Normal(batch) if batch.reign != reign => {
                    Slot::Settled(Some(batch.id), Outcome::Superseded)
                }
                EntryPayload::Normal(batch) => {
                    let count = batch.commands.len();
                    commands.extend(batch.commands);
                    Slot::Commands(batch.id, count)
                }
            });
        }
        let last = state.last;
        let write = self.progress.store.apply_agreed(commands, state.encode().map_err(unwritable)?);
        let results = self.progress.disk.time(Database::Users, write).await.map_err(unwritable)?;
        let mut results = results.into_iter().map(|result| result.map(|applied| applied.revision));
        let outcomes = slots.into_iter().map(|slot| match slot {
            Slot::Settled(id, outcome) => (id, outcome),
            Slot::Commands(id, count) => (Some(id), Outcome::Done(results.by_ref().take(count).collect())),
        });
        let outcomes: Vec<_> = outcomes.collect();
        let mut waiting = self.progress.waiting.lock();
        let tell = |((id, outcome), index): ((Option<BatchId>, Outcome), u64)| {
            if let Some(told) = id.and_then(|id| waiting.remove(&id)) {
                // The proposer may have stopped waiting.
                let _ = told.send((index, outcome.clone()));
            }
            outcome
        };
        let outcomes = outcomes.into_iter().zip(indexes).map(tell).collect();
        drop(waiting);
        // Advance last, so that a proposer that sees an entry of a later reign already has all earlier outcomes.
        self.progress.advance(last);
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // No entry is applied during this call, so the state and the users match.
        let begun = self.progress.state().and_then(|state| {
            let users = self.progress.store.snapshot().map_err(SnapshotError::Users)?;
            Ok((users, state))
        });
        Builder { progress: self.progress.clone(), begun }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError<NodeId>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<NodeId, Member>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError<NodeId>> {
        self.progress.install(meta, snapshot.into_inner()).await.map_err(unwritable)?;
        match meta.last_log_id {
            Some(last) => self.log.purge(last).await,
            None => Ok(()),
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<NodeId>> {
        let kept = self.progress.snapshot();
        Ok(kept.map(|kept| Snapshot { meta: kept.meta, snapshot: Box::new(Cursor::new(kept.bytes.to_vec())) }))
    }
}

/// An entry's outcome if it is already known, or else its batch and number of commands.
enum Slot {
    Settled(Option<BatchId>, Outcome),
    Commands(BatchId, usize),
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<NodeId>> {
        let unreadable = |error: MachineError| failure(ErrorSubject::Snapshot(None), ErrorVerb::Read, error);
        let begun = std::mem::replace(&mut self.begun, Err(SnapshotError::AlreadyRead.into()));
        let (users, state) = begun.map_err(unreadable)?;
        // Encoding many users would block the runtime.
        let bytes = spawn_blocking(move || snapshot::encode(users)).await;
        let bytes = bytes.unwrap_or_else(|panic| Err(SnapshotError::Panicked(panic)));
        let bytes = bytes.map_err(|error| unreadable(error.into()))?;
        let position = state.last.map_or_else(|| "none".into(), |id| format!("{}-{}", id.leader_id, id.index));
        let meta = SnapshotMeta {
            last_log_id: state.last,
            last_membership: state.membership,
            snapshot_id: format!("{position}-{:08x}", random() as u32),
        };
        *self.progress.current.write() = Some(Kept { meta: meta.clone(), bytes: Arc::new(bytes.clone()) });
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
    }
}
