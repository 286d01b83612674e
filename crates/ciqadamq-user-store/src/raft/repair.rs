//! Repairs a member whose log was purged for a snapshot that it never installed. Earlier versions left this state after a
//! crash.
//!
//! Resetting the log would be unsafe: the member would forget entries that it acknowledged, and could elect a leader that
//! lacks them. Instead it fetches a snapshot that covers the purged entries. Its raft starts only afterwards, so until then
//! it neither votes nor serves logins. Any member's snapshot will do, because snapshots hold only committed entries.

use std::time::Duration;

use ciqadamq_core::NodeId;
use openraft::raft::InstallSnapshotRequest;
use openraft::{LogId, SnapshotMeta, Vote};

use super::error::{NotRunning, TransferError};
use super::log::LogStore;
use super::machine::Kept;
use super::node::{Node, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_TIMEOUT};
use super::types::{Call, Incarnation, Member, Reply, Types};
use super::wire::Piece;

/// Time limit for one whole download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Installs a peer's snapshot if the log begins after the last applied entry. Tries each configured node once.
pub(super) async fn fill_gap(node: &Node, log: &LogStore) -> Result<(), NotRunning> {
    let Some(purged) = log.purged().filter(|_| log.begins_after_applied()) else { return Ok(()) };
    let mut failures = Vec::new();
    for &peer in node.config.nodes.keys().filter(|peer| **peer != node.id()) {
        match download(node, peer, purged).await {
            Ok((meta, bytes)) => {
                log.raise_vote(&meta.last_log_id.unwrap_or(purged))?;
                tracing::warn!(peer, "repairing an interrupted snapshot install");
                return Ok(node.progress.install(&meta, bytes).await?);
            }
            Err(error) => failures.push((peer, error)),
        }
    }
    Err(NotRunning::Repairing { failures })
}

/// Returns the chunk at `offset` of a snapshot that includes the entry `covering`.
pub(super) async fn serve(
    node: &Node,
    from: (NodeId, Incarnation),
    covering: LogId<NodeId>,
    offset: u64,
) -> Result<Piece, TransferError> {
    let raft = node.raft()?;
    if node.member(from.0).is_none_or(|member| member.incarnation != from.1) {
        return Err(TransferError::NotMember { node: from.0 });
    }
    let snapshot = snapshot_covering(node, covering).await?;
    let vote = raft.metrics().borrow().vote;
    piece(&snapshot, vote, offset).map(Into::into)
}

/// The last snapshot, if it includes the entry `covering`. Otherwise this starts a new one for the next call.
pub(super) async fn snapshot_covering(node: &Node, covering: LogId<NodeId>) -> Result<Kept, TransferError> {
    if let Some(snapshot) = node.progress.snapshot().filter(|kept| kept.meta.last_log_id >= Some(covering)) {
        return Ok(snapshot);
    }
    if *node.progress.applied().borrow() >= Some(covering) {
        node.raft()?.trigger().snapshot().await.map_err(Box::new)?;
    }
    Err(TransferError::NoSnapshotYet)
}

/// The chunk of a snapshot that starts at `offset`.
pub(super) fn piece(
    snapshot: &Kept,
    vote: Vote<NodeId>,
    offset: u64,
) -> Result<InstallSnapshotRequest<Types>, TransferError> {
    let rest = usize::try_from(offset).ok().and_then(|offset| snapshot.bytes.get(offset..));
    let rest = rest.ok_or(TransferError::Offset)?;
    let data = rest[..rest.len().min(SNAPSHOT_CHUNK_BYTES as usize)].to_vec();
    let done = data.len() == rest.len();
    Ok(InstallSnapshotRequest { vote, meta: snapshot.meta.clone(), offset, data, done })
}

/// Fetches a peer's snapshot that includes the entry `covering`.
pub(super) async fn download(
    node: &Node,
    peer: NodeId,
    covering: LogId<NodeId>,
) -> Result<(SnapshotMeta<NodeId, Member>, Vec<u8>), TransferError> {
    let downloaded = tokio::time::timeout(DOWNLOAD_TIMEOUT, fetch_pieces(node, peer, covering)).await;
    downloaded.unwrap_or(Err(TransferError::TimedOut))
}

async fn fetch_pieces(
    node: &Node,
    peer: NodeId,
    covering: LogId<NodeId>,
) -> Result<(SnapshotMeta<NodeId, Member>, Vec<u8>), TransferError> {
    let (mut id, mut bytes) = (None, Vec::new());
    loop {
        let call = Call::FetchSnapshot { covering: covering.into(), offset: bytes.len() as u64 };
        let reply = node.network.call(peer, None, call, SNAPSHOT_TIMEOUT).await?;
        let Reply::FetchSnapshot(piece) = reply else { return Err(TransferError::UnexpectedResponse) };
        let piece = piece.map_err(|reason| TransferError::Remote { reason })?;
        let InstallSnapshotRequest::<Types> { meta, data, done, .. } = piece.into();
        if *id.get_or_insert_with(|| meta.snapshot_id.clone()) != meta.snapshot_id {
            return Err(TransferError::Replaced);
        }
        bytes.extend(data);
        if done {
            return Ok((meta, bytes));
        }
    }
}
