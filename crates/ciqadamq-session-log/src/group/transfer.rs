//! Sends, receives and installs snapshots.
//!
//! openraft's own install purges the log before the snapshot is durable. The receiver therefore stops its raft,
//! replaces the checkpoint and starts the raft again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, random};
use ciqadamq_core::PeerError;
use ciqadamq_session_state::Blob;
use openraft::LogIdOptionExt;
use tokio::time::Instant;

use super::Group;
use crate::protocol::{Link, MemberCall, Reply, SnapshotStep};
use crate::replica::Replica;
use crate::store::checkpoint::{self, Coverage, Image};
use crate::store::{Cause, INCOMING, Payloads, Store};

const BATCH_BYTES: usize = 4 << 20;
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// A transfer without progress for this long is deleted.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(120);

pub(super) struct Incoming {
    transfer: u64,
    payloads: Payloads,
    touched: Instant,
}

/// Sends the current state, unless the receiver's checkpoint already has the index `needed`.
pub(super) async fn send(link: &Link, replica: Arc<Replica>, needed: Option<u64>) -> Result<(), PeerError> {
    let transfer = random();
    let call = |step, timeout| link.call(MemberCall::Snapshot(transfer, step), timeout);
    let unreadable = |error: io::Error| PeerError::Unavailable(error.to_string());
    if matches!(call(SnapshotStep::Begin, BEGIN_TIMEOUT).await?, Reply::Index(index) if index >= needed) {
        return Ok(());
    }
    let (applied, state, payloads) = blocking(move || replica.capture()).await.map_err(unreadable)?;
    let finish = SnapshotStep::Finish((&applied).into(), Blob(state.into()));
    let mut payloads = payloads.into_iter();
    while payloads.len() > 0 {
        let read = blocking(move || {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES
                && let Some((id, payload)) = payloads.next()
            {
                let blob = payload.read()?;
                bytes += size_of_val(&id) + blob.0.len();
                batch.push((id, blob));
            }
            Ok((batch, payloads))
        });
        let (batch, rest) = read.await.map_err(unreadable)?;
        payloads = rest;
        call(SnapshotStep::Payloads(batch), STEP_TIMEOUT).await?;
    }
    call(finish, STEP_TIMEOUT).await.map(drop)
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
        let payloads = match (step, current) {
            (SnapshotStep::Begin, _) => {
                *incoming = None;
                let begin =
                    move || disk.map_or(Ok(()), |disk| disk.remove(INCOMING).and_then(|()| disk.create_dir(INCOMING)));
                write(&store, begin).await?;
                Payloads::default()
            }
            (SnapshotStep::Payloads(batch), Some(Incoming { mut payloads, .. })) => {
                write(&store, move || checkpoint::receive(disk.as_ref(), &mut payloads, batch).map(|()| payloads))
                    .await?
            }
            (SnapshotStep::Finish(coverage, state), Some(Incoming { payloads, .. })) => {
                return self.install(store, coverage, state, payloads).await.map(|()| Reply::Done);
            }
            (_, None) => return Err(io::Error::other("unknown snapshot transfer")),
        };
        *incoming = Some(Incoming { transfer, payloads, touched: Instant::now() });
        Ok(Reply::Index(store.checkpoint.lock().last_log_id.index()))
    }

    /// Frees the space of a transfer that has failed or stalled. Blocks for the disk.
    pub(super) fn drop_abandoned_transfer(&self, store: &Store) -> io::Result<()> {
        let Ok(mut incoming) = self.incoming.try_lock() else { return Ok(()) };
        incoming.take_if(|incoming| incoming.touched.elapsed() > ABANDONED_AFTER || self.fault().is_some());
        let disk = store.disk.as_ref().filter(|disk| incoming.is_none() && disk.path.join(INCOMING).exists());
        disk.map_or(Ok(()), |disk| disk.remove(INCOMING))
    }

    async fn install(
        self: &Arc<Self>,
        store: Arc<Store>,
        coverage: Coverage,
        state: Blob,
        payloads: Payloads,
    ) -> io::Result<()> {
        let decode = blocking(move || {
            let image = Image::decode(coverage, &state.0, payloads)?;
            let is_complete = image.state.payloads().eq(image.payloads.live().map(|(id, _)| id));
            is_complete.then_some((image, state)).ok_or_else(|| io::Error::other("the snapshot lacks payloads"))
        });
        let (image, state) = decode.await?;
        let _checkpointing = self.checkpointing.lock().await;
        let (stopped, replica) = (self.stop_raft().await, self.replica.clone());
        write(&store.clone(), move || {
            let applied = replica.position.lock().last_log_id;
            let Some(last) = image.applied.last_log_id.filter(|last| Some(*last) > applied) else { return Ok(()) };
            store.require_version(image.state.version())?;
            // Entries after a matching one may have been acknowledged, and must stay.
            if store.entries.lock().id_at(last.index).is_some_and(|id| id != last) {
                store.cut(last.index)?;
            }
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::install(disk, &image, &state.0))?;
            *store.checkpoint.lock() = image.applied.clone();
            store.entries.lock().purge(last);
            replica.install(image);
            tracing::info!(index = last.index, "installed a snapshot of the sessions");
            store.rotate();
            store.trim()?;
            store.disk.as_ref().map_or(Ok(()), |disk| checkpoint::clean(disk, &replica.payloads.read()))
        })
        .await?;
        self.start_raft(&stopped).await
    }
}

/// A failure is a fault until a checkpoint succeeds.
async fn write<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.inspect_err(|error| store.faults.set(Cause::Checkpoint, Some(error.into())))
}
