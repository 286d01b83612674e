//! Receives and installs snapshots.
//!
//! openraft's own install purges the log before the snapshot is durable. The receiver therefore stops its raft,
//! replaces the checkpoint and starts the raft again.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_session_state::{Blob, PayloadId};
use openraft::LogIdOptionExt;
use tokio::time::Instant;

use super::Group;
use crate::protocol::{Origin, Reply, SnapshotStep};
use crate::store::checkpoint::{self, Image};
use crate::store::payloads::Received;
use crate::store::{Allocation, Cause, INCOMING, Payloads, Spool, Store};
use crate::terms::Terms;
use crate::types::Applied;

/// A transfer without progress for this long is deleted.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(120);
/// The time between reports of progress. Each report writes a log line.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// For this long, a report of progress is shown as the reason why the node is not ready.
const REPORT_LASTS: Duration = Duration::from_secs(20);

pub(super) struct Incoming {
    transfer: u64,
    state: Spool,
    payloads: Received,
    /// Empty until the sender has sent it.
    origin: Origin,
    /// The number of payloads that the sender has announced.
    announced: u64,
    /// The number that it has offered so far.
    offered: u64,
    received_bytes: u64,
    touched: Instant,
}

/// What the replica has before an install.
struct Own {
    payloads: Payloads,
    /// Whether the snapshot certainly continues the replica's history.
    is_same_history: bool,
}

pub(super) enum Progress {
    Receiving(Instant, String),
    Installing,
}

impl Incoming {
    fn describe(&self) -> String {
        let mib = (self.received_bytes + self.state.len()) >> 20;
        // Messages that arrive after the announcement are in the snapshot too.
        let all = self.announced.max(self.offered);
        format!("receiving a snapshot: {} of {all} messages, {mib} MiB", self.offered)
    }

    fn add(mut self, batch: Vec<(PayloadId, Blob)>) -> io::Result<Self> {
        self.received_bytes += batch.iter().map(|(_, content)| content.0.len() as u64).sum::<u64>();
        self.payloads.add(batch).map(|()| self)
    }

    fn add_state(mut self, piece: &Blob) -> io::Result<Self> {
        self.state.write_all(&piece.0).map(|()| self)
    }
}

impl Group {
    /// Handles one step of a snapshot transfer. The future must not be cancelled.
    pub(super) async fn receive(
        self: Arc<Self>,
        store: Arc<Store>,
        transfer: u64,
        step: SnapshotStep,
    ) -> io::Result<Reply> {
        let mut incoming = self.incoming.try_lock().map_err(|_| io::Error::other("a snapshot is being written"))?;
        if !Arc::ptr_eq(&store, &self.store()) {
            return Err(io::Error::other("the store was replaced"));
        }
        let is_first = matches!(step, SnapshotStep::Resume(_));
        let is_offer = matches!(step, SnapshotStep::Offer(_));
        let current = incoming.take_if(|incoming| is_first || incoming.transfer == transfer);
        let next = match (step, current) {
            (SnapshotStep::Begin, _) => return Err(io::Error::other("the sender runs an older version; upgrade it")),
            (SnapshotStep::Resume(count), earlier) => self.begin(&store, transfer, count, earlier).await?,
            (SnapshotStep::Offer(checksums), Some(current)) => self.compare(current, checksums).await?,
            (SnapshotStep::Payloads(batch), Some(current)) => write(&store, move || current.add(batch)).await?,
            (SnapshotStep::Origin(origin), Some(current)) => Incoming { origin, ..current },
            (SnapshotStep::State(piece), Some(current)) => write(&store, move || current.add_state(&piece)).await?,
            (SnapshotStep::Finish(coverage, piece), Some(current)) => {
                let whole = write(&store, move || current.add_state(&piece)).await?;
                *self.progress.lock() = Some(Progress::Installing);
                let installed = self.install(store, coverage.into(), whole).await;
                *self.progress.lock() = None;
                return installed.map(|()| Reply::Done);
            }
            (_, None) => return Err(io::Error::other("unknown snapshot transfer")),
        };
        if !is_first {
            self.note_progress(&next);
        }
        let last_payload = next.payloads.last_id().map(|id| id.0);
        *incoming = Some(Incoming { touched: Instant::now(), ..next });
        Ok(Reply::Index(if is_offer { last_payload } else { store.checkpoint.lock().last_log_id.index() }))
    }

    /// How far this node is with a snapshot, if it is getting one.
    pub(super) fn snapshot_progress(&self) -> Option<String> {
        match self.progress.lock().as_ref()? {
            Progress::Receiving(at, text) => (at.elapsed() < REPORT_LASTS).then(|| text.clone()),
            Progress::Installing => Some("installing a snapshot".into()),
        }
    }

    /// Frees the space of a transfer that has failed or stalled. Blocks for the disk.
    pub(super) fn drop_abandoned_transfer(&self, store: &Store) -> io::Result<()> {
        let Ok(mut incoming) = self.incoming.try_lock() else { return Ok(()) };
        incoming.take_if(|incoming| incoming.touched.elapsed() > ABANDONED_AFTER || self.excluding_fault().is_some());
        let disk = store.disk.as_ref().filter(|disk| incoming.is_none() && disk.path.join(INCOMING).exists());
        disk.map_or(Ok(()), |disk| disk.remove(INCOMING))
    }

    /// Begins to receive a snapshot with about `announced` payloads. `earlier` is an interrupted transfer to continue.
    async fn begin(
        &self,
        store: &Store,
        transfer: u64,
        announced: u64,
        earlier: Option<Incoming>,
    ) -> io::Result<Incoming> {
        let (payloads, received_bytes) = match earlier {
            Some(earlier) => (earlier.payloads.resumed(), earlier.received_bytes),
            None => {
                let keeps_own = !self.needs_all_payloads.load(SeqCst);
                let own_until = self.replica.payloads.read().last_id().filter(|_| keeps_own);
                let disk = store.disk.clone();
                (write(store, move || Received::new(disk, own_until)).await?, 0)
            }
        };
        let state = Spool::new(store.disk.clone());
        let origin = Origin::default();
        Ok(Incoming {
            transfer,
            state,
            payloads,
            origin,
            announced,
            offered: 0,
            received_bytes,
            touched: Instant::now(),
        })
    }

    async fn compare(&self, mut current: Incoming, checksums: Vec<(PayloadId, u32)>) -> io::Result<Incoming> {
        current.offered += checksums.len() as u64;
        let replica = self.replica.clone();
        let compare = move || Ok(current.payloads.compare(&replica.payloads, &checksums).then_some(current));
        blocking(compare).await?.ok_or_else(|| self.give_up_own_payloads())
    }

    /// Ends a transfer whose sender has another history.
    fn give_up_own_payloads(&self) -> io::Error {
        tracing::warn!("this node's stored messages differ from those of a snapshot; asking for all of them");
        self.needs_all_payloads.store(true, SeqCst);
        io::Error::other("this node's messages differ from the sender's")
    }

    fn note_progress(&self, incoming: &Incoming) {
        let mut progress = self.progress.lock();
        if !matches!(&*progress, Some(Progress::Receiving(at, _)) if at.elapsed() < REPORT_EVERY) {
            *progress = Some(Progress::Receiving(Instant::now(), incoming.describe()));
        }
    }

    async fn install(self: &Arc<Self>, store: Arc<Store>, applied: Applied, snapshot: Incoming) -> io::Result<()> {
        let _checkpointing = self.checkpointing.lock().await;
        let stopped = self.stop_raft().await;
        if let Some(last) = applied.last_log_id.filter(|_| snapshot.origin.lacks_payloads) {
            // The log may have the last copy of a payload, and the install purges it.
            let (replica, store, terms) = (self.replica.clone(), store.clone(), snapshot.origin.terms.clone());
            blocking(move || replica.apply_shared_entries(&store, (&terms, last.index))).await?;
        }
        if let Some(last) = applied.last_log_id.filter(|last| Some(*last) > self.replica.lease.applied()) {
            let theirs = (&snapshot.origin.terms, last.index);
            self.refuse_other_history(&store, last.leader_id.into(), theirs)?;
            let own =
                Own { is_same_history: self.is_continued_by(theirs), payloads: self.replica.payloads.read().clone() };
            let is_unloaded = self.unload_if_large(&store).await?;
            let installed = self.replace_checkpoint(store, applied, snapshot, own).await;
            if is_unloaded && self.replica.lease.applied().is_none() {
                self.repeat(|group| group.store().reload().map(|image| group.replica.install(image))).await;
            }
            installed?;
            self.needs_all_payloads.store(false, SeqCst);
        }
        self.start_raft(&stopped).await
    }

    /// Frees a large replica, so that the node never holds two. The node then serves no clients, and closes its
    /// connections.
    async fn unload_if_large(&self, store: &Store) -> io::Result<bool> {
        if store.disk.is_none() || self.replica.state_bytes.load(Relaxed) <= self.config.checkpoint_bytes / 4 {
            return Ok(false);
        }
        self.replica.is_muted.store(true, SeqCst);
        self.replica.lease.exclude();
        let replica = self.replica.clone();
        let unload = move || {
            replica.install(Image::default());
            Ok(true)
        };
        blocking(unload).await
    }

    async fn replace_checkpoint(
        &self,
        store: Arc<Store>,
        applied: Applied,
        snapshot: Incoming,
        own: Own,
    ) -> io::Result<()> {
        let Incoming { state, payloads, origin, received_bytes, .. } = snapshot;
        let decode = move || {
            let image = Image::decode(applied, &state)?;
            Ok(payloads.continues(&own.payloads, &image.state).then_some((image, state, payloads, own)))
        };
        let (mut image, state, payloads, own) = blocking(decode).await?.ok_or_else(|| self.give_up_own_payloads())?;
        let replica = self.replica.clone();
        let is_same_history = own.is_same_history && !self.needs_all_payloads.load(SeqCst);
        write(&store.clone(), move || {
            let Some(last) = image.applied.last_log_id else { return Ok(()) };
            image.payloads = payloads.join(own.payloads, &image.state, is_same_history, &store.faults)?;
            image.terms = origin.terms.clone();
            let numbers = image.payloads.numbers();
            store.require_version(image.state.version())?;
            // Entries after a matching one may have been acknowledged, and must stay.
            if store.entries.lock().id_at(last.index).is_some_and(|id| id != last) {
                store.cut(last.index)?;
            }
            store.secure_vote()?;
            // A crash must not leave the terms of one history with the checkpoint of another.
            store.save_terms(Terms::default())?;
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::install(disk, &image, &state))?;
            *store.checkpoint.lock() = image.applied.clone();
            store.entries.lock().purge(last);
            replica.install(image);
            let bytes = received_bytes + state.len();
            tracing::info!(index = last.index, bytes, "installed a snapshot of the sessions");
            store.save_terms(origin.terms)?;
            store.rotate(Allocation::ByDemand);
            store.trim()?;
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::clean(disk, &numbers))
        })
        .await
    }
}

/// Runs blocking work that writes a snapshot. If it fails, the store has a fault until a checkpoint succeeds.
async fn write<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.inspect_err(|error| store.faults.set(Cause::Checkpoint, Some(error.into())))
}
