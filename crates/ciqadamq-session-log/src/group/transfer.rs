//! Sends snapshots.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, random};
use ciqadamq_core::PeerError;
use ciqadamq_session_state::{Blob, Feature, PayloadId};
use openraft::LogIdOptionExt as _;
use tokio::time::{Instant, sleep};

use super::install::ABANDONED_AFTER;
use crate::Payload;
use crate::error::is_damage;
use crate::protocol::{Link, MemberCall, Origin, Reply, SnapshotStep, unexpected_reply};
use crate::replica::Replica;
use crate::store::{Payloads, Spool, Store};
use crate::types::{GROUP, transfer_time};

const BATCH_BYTES: usize = 4 << 20;
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_EVERY: Duration = Duration::from_millis(500);
/// A snapshot may omit this many payloads because of I/O errors, so that a few bad sectors cannot keep a follower from
/// catching up. With more errors the transfer fails, and is tried again.
const FAILING_MAX: usize = 256;

struct Transfer<'a> {
    link: &'a Link,
    number: u64,
    /// The receiver's checkpoint must reach this index.
    needed: Option<u64>,
    /// The approximate number of payloads.
    count: u64,
}

/// The numbers of payloads that a snapshot lacks.
#[derive(Clone, Copy, Default)]
struct Omitted {
    damaged: usize,
    /// The payloads whose reads have failed with I/O errors.
    failing: usize,
}

/// Sends the current state, unless the receiver's checkpoint already has the index `needed`.
pub(super) async fn send(
    link: &Link,
    replica: Arc<Replica>,
    store: &Store,
    needed: Option<u64>,
) -> Result<(), PeerError> {
    let count = replica.state.read().usage().messages;
    let transfer = Transfer { link, number: random(), needed, count };
    if transfer.begin().await? {
        return Ok(());
    }
    // The version is read before the state is copied, so the copy's version cannot be lower.
    let piece_bytes = if Feature::SnapshotPieces.is_in(replica.version()) { BATCH_BYTES as u64 } else { u64::MAX };
    let mut state = Spool::new(store.disk.clone());
    // The copy of the state costs more memory the longer it lasts, so it is encoded at once.
    let encode = blocking(move || {
        let (applied, terms, snapshot, payloads) = replica.copy();
        let encoding = replica.copies.begin_encoding();
        snapshot.write(GROUP, &mut state)?;
        drop((snapshot, encoding));
        Ok((applied, terms, state.reader(), state.len(), payloads))
    });
    let (applied, terms, mut state, state_bytes, payloads) = encode.await.map_err(unreadable)?;
    let node = link.to.0;
    tracing::info!(node, index = applied.last_log_id.index(), "sending a snapshot of the sessions");

    let (payload_bytes, omitted) = transfer.send_payloads(payloads).await?;
    let origin = Origin { terms, lacks_payloads: omitted.damaged + omitted.failing > 0 };
    transfer.call(SnapshotStep::Origin(origin), STEP_TIMEOUT).await?;
    let last_piece = loop {
        let piece;
        (piece, state) =
            blocking(move || Ok((read_piece(&mut state, piece_bytes)?, state))).await.map_err(unreadable)?;
        if (piece.0.len() as u64) < piece_bytes {
            break piece;
        }
        transfer.call(SnapshotStep::State(piece), STEP_TIMEOUT).await?;
    };
    let timeout = STEP_TIMEOUT + transfer_time(state_bytes as usize - last_piece.0.len());
    match transfer.call(SnapshotStep::Finish((&applied).into(), last_piece), timeout).await {
        Err(PeerError::NoAnswer(_)) => transfer.wait_for_install().await?,
        finished => drop(finished?),
    }
    tracing::info!(node, state_bytes, payload_bytes, "sent a snapshot of the sessions");
    Ok(())
}

impl Transfer<'_> {
    async fn call(&self, step: SnapshotStep, timeout: Duration) -> Result<Reply, PeerError> {
        self.link.call(MemberCall::Snapshot(self.number, step), timeout).await
    }

    /// Returns whether the receiver needs no snapshot.
    async fn begin(&self) -> Result<bool, PeerError> {
        let reply = self.call(SnapshotStep::Resume(self.count), BEGIN_TIMEOUT).await?;
        Ok(matches!(reply, Reply::Index(index) if index >= self.needed))
    }

    /// Sends the payloads that the receiver lacks, and returns their size.
    async fn send_payloads(&self, payloads: Payloads) -> Result<(usize, Omitted), PeerError> {
        let mut payloads = payloads.into_live();
        let mut sent_bytes = 0;
        let mut omitted = Omitted::default();
        loop {
            let read = move || {
                let batch = read_batch(&mut payloads, &mut omitted)?;
                let checksums = batch.iter().map(|(id, content)| (*id, crc32fast::hash(&content.0))).collect();
                Ok((batch, checksums, (payloads, omitted)))
            };
            let (mut batch, checksums, rest) = blocking(read).await.map_err(unreadable)?;
            (payloads, omitted) = rest;
            if batch.is_empty() {
                return Ok((sent_bytes, omitted));
            }
            let Reply::Index(last) = self.call(SnapshotStep::Offer(checksums), STEP_TIMEOUT).await? else {
                return Err(unexpected_reply());
            };
            batch.retain(|(id, _)| Some(id.0) > last);
            if !batch.is_empty() {
                sent_bytes += batch.iter().map(|(_, content)| content.0.len()).sum::<usize>();
                self.call(SnapshotStep::Payloads(batch), STEP_TIMEOUT).await?;
            }
        }
    }

    /// Waits for an install that takes longer than a call may. A new transfer would need a later index, and would
    /// repeat the install.
    async fn wait_for_install(&self) -> Result<(), PeerError> {
        let mut responded = Instant::now();
        loop {
            sleep(POLL_EVERY).await;
            match self.begin().await {
                Ok(true) => return Ok(()),
                Ok(false) => return Err(PeerError::Unavailable("it has not installed the snapshot".into())),
                // The receiver's raft is stopped during the install.
                Err(PeerError::Unavailable(_)) => responded = Instant::now(),
                Err(PeerError::NoAnswer(_)) if responded.elapsed() < ABANDONED_AFTER => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Reads the next batch, which is empty after the last payload. An unreadable payload is left out, because the
/// receiver can repair it.
fn read_batch(
    payloads: &mut impl Iterator<Item = (PayloadId, Payload)>,
    omitted: &mut Omitted,
) -> io::Result<Vec<(PayloadId, Blob)>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some((id, payload)) = payloads.next()
    {
        let content = match payload.read() {
            Err(error) if is_damage(&error) => {
                omitted.damaged += 1;
                continue;
            }
            Err(_) if omitted.failing < FAILING_MAX => {
                omitted.failing += 1;
                continue;
            }
            read => read?,
        };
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
