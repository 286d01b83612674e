//! Sends, receives and installs snapshots.
//!
//! openraft's own install purges the log before the snapshot is durable. The receiver therefore stops its raft,
//! replaces the checkpoint and starts the raft again.

use std::io::{self, Read, Write as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, random};
use ciqadamq_core::PeerError;
use ciqadamq_session_state::{Blob, PayloadId};
use openraft::LogIdOptionExt;
use tokio::time::Instant;

use super::Group;
use crate::Payload;
use crate::protocol::{Link, MemberCall, Reply, SnapshotStep};
use crate::replica::Replica;
use crate::store::checkpoint::{self, Image};
use crate::store::{Cause, INCOMING, Payloads, Spool, Store};
use crate::types::{Applied, GROUP, transfer_time};

const BATCH_BYTES: usize = 4 << 20;
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// A transfer without progress for this long is deleted.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(120);

pub(super) struct Incoming {
    transfer: u64,
    state: Spool,
    payloads: Payloads,
    touched: Instant,
}

/// Sends the current state, unless the receiver's checkpoint already has the index `needed`.
pub(super) async fn send(
    link: &Link,
    replica: Arc<Replica>,
    store: &Store,
    needed: Option<u64>,
) -> Result<(), PeerError> {
    let transfer = random();
    let call = |step, timeout| link.call(MemberCall::Snapshot(transfer, step), timeout);
    if matches!(call(SnapshotStep::Begin, BEGIN_TIMEOUT).await?, Reply::Index(index) if index >= needed) {
        return Ok(());
    }
    // Read before the copy, whose version is then no lower.
    let piece_bytes = if replica.version() >= 4 { BATCH_BYTES as u64 } else { u64::MAX };
    let mut state = Spool::new(store.disk.clone());
    // The copy of the state costs more memory the longer it lasts, so it is encoded at once.
    let encode = blocking(move || {
        let (applied, snapshot, payloads) = replica.copy();
        snapshot.write(GROUP, &mut state)?;
        Ok((applied, state.reader(), state.len(), payloads))
    });
    let (applied, mut state, state_bytes, payloads) = encode.await.map_err(unreadable)?;

    let mut payloads = payloads.into_live();
    loop {
        let batch;
        (batch, payloads) = blocking(move || Ok((read_batch(&mut payloads)?, payloads))).await.map_err(unreadable)?;
        if batch.is_empty() {
            break;
        }
        call(SnapshotStep::Payloads(batch), STEP_TIMEOUT).await?;
    }
    loop {
        let piece;
        (piece, state) =
            blocking(move || Ok((read_piece(&mut state, piece_bytes)?, state))).await.map_err(unreadable)?;
        if (piece.0.len() as u64) < piece_bytes {
            let timeout = STEP_TIMEOUT + transfer_time(state_bytes as usize - piece.0.len());
            return call(SnapshotStep::Finish((&applied).into(), piece), timeout).await.map(drop);
        }
        call(SnapshotStep::State(piece), STEP_TIMEOUT).await?;
    }
}

/// Empty at the end.
fn read_batch(payloads: &mut impl Iterator<Item = (PayloadId, Payload)>) -> io::Result<Vec<(PayloadId, Blob)>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some((id, payload)) = payloads.next()
    {
        let content = payload.read()?;
        bytes += size_of_val(&id) + content.0.len();
        batch.push((id, content));
    }
    Ok(batch)
}

fn read_piece(state: &mut impl Read, bytes_max: u64) -> io::Result<Blob> {
    let mut piece = Vec::new();
    state.take(bytes_max).read_to_end(&mut piece)?;
    Ok(Blob(piece.into()))
}

fn unreadable(error: io::Error) -> PeerError {
    PeerError::Unavailable(error.to_string())
}

impl Group {
    /// Must not be cancelled.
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
        let (disk, current) = (store.disk.clone(), incoming.take_if(|incoming| incoming.transfer == transfer));
        let next = match (step, current) {
            (SnapshotStep::Begin, _) => {
                *incoming = None;
                let state = Spool::new(disk.clone());
                let begin =
                    move || disk.map_or(Ok(()), |disk| disk.remove(INCOMING).and_then(|()| disk.create_dir(INCOMING)));
                write(&store, begin).await?;
                Incoming { transfer, state, payloads: Payloads::default(), touched: Instant::now() }
            }
            (SnapshotStep::Payloads(batch), Some(mut current)) => {
                write(&store, move || {
                    checkpoint::receive(disk.as_ref(), &mut current.payloads, batch).map(|()| current)
                })
                .await?
            }
            (SnapshotStep::State(piece), Some(mut current)) => {
                write(&store, move || current.state.write_all(&piece.0).map(|()| current)).await?
            }
            (SnapshotStep::Finish(coverage, piece), Some(mut current)) => {
                let whole = write(&store, move || current.state.write_all(&piece.0).map(|()| current)).await?;
                return self.install(store, coverage.into(), whole).await.map(|()| Reply::Done);
            }
            (_, None) => return Err(io::Error::other("unknown snapshot transfer")),
        };
        *incoming = Some(Incoming { touched: Instant::now(), ..next });
        Ok(Reply::Index(store.checkpoint.lock().last_log_id.index()))
    }

    /// Frees the space of a transfer that has failed or stalled. Blocks for the disk.
    pub(super) fn drop_abandoned_transfer(&self, store: &Store) -> io::Result<()> {
        let Ok(mut incoming) = self.incoming.try_lock() else { return Ok(()) };
        incoming.take_if(|incoming| incoming.touched.elapsed() > ABANDONED_AFTER || self.fault().is_some());
        let disk = store.disk.as_ref().filter(|disk| incoming.is_none() && disk.path.join(INCOMING).exists());
        disk.map_or(Ok(()), |disk| disk.remove(INCOMING))
    }

    async fn install(self: &Arc<Self>, store: Arc<Store>, applied: Applied, snapshot: Incoming) -> io::Result<()> {
        let _checkpointing = self.checkpointing.lock().await;
        let stopped = self.stop_raft().await;
        if applied.last_log_id > self.replica.lease.applied() {
            let is_unloaded = self.unload_if_large(&store).await?;
            let installed = self.replace_checkpoint(store, applied, snapshot).await;
            if is_unloaded && self.replica.lease.applied().is_none() {
                self.repeat(|group| group.store().reload().map(|image| group.replica.install(image))).await;
            }
            installed?;
        }
        self.start_raft(&stopped).await
    }

    /// Frees a large replica, so that the node never holds two. It then serves nobody, and closes its connections.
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

    async fn replace_checkpoint(&self, store: Arc<Store>, applied: Applied, snapshot: Incoming) -> io::Result<()> {
        let Incoming { state, payloads, .. } = snapshot;
        let (image, state) = blocking(move || Ok((Image::decode(applied, &state, payloads)?, state))).await?;
        let replica = self.replica.clone();
        write(&store.clone(), move || {
            let Some(last) = image.applied.last_log_id else { return Ok(()) };
            store.require_version(image.state.version())?;
            // Entries after a matching one may have been acknowledged, and must stay.
            if store.entries.lock().id_at(last.index).is_some_and(|id| id != last) {
                store.cut(last.index)?;
            }
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::install(disk, &image, &state))?;
            *store.checkpoint.lock() = image.applied.clone();
            store.entries.lock().purge(last);
            replica.install(image);
            tracing::info!(index = last.index, "installed a snapshot of the sessions");
            store.rotate();
            store.trim()?;
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::clean(disk, &replica.payloads.read()))
        })
        .await
    }
}

/// A failure is a fault until a checkpoint succeeds.
async fn write<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.inspect_err(|error| store.faults.set(Cause::Checkpoint, Some(error.into())))
}
