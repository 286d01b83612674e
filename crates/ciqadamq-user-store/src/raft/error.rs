//! Why a part of the replicated log failed. As in [`crate::error`], each text includes its cause.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ciqadamq_consensus::EncodingError;
use ciqadamq_core::{DirectoryError, ExecuteError, NodeId, PeerError};
use openraft::error::Fatal;
use thiserror::Error;
use tokio::task::JoinError;

use crate::OpenError;
use crate::codec::RecordError;
use crate::error::{StoreError, WriteError};

const DIVERGED: &str = "this node has diverged from the cluster and is rejoining";
const REPAIRING: &str = "a snapshot install was interrupted; waiting for a snapshot from another member";

/// Why the files in the log's directory were not read or written.
#[derive(Debug, Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Read(#[from] sled::Error),
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error("it is damaged: entry {index} is missing")]
    MissingEntry { index: u64 },
    #[error("the replicated log cannot be written ({0}); {remedy}", remedy = .0.remedy("free some space"))]
    Write(#[source] Arc<WriteError>),
    #[error("cannot write {path:?}: {source}")]
    Marks { path: PathBuf, source: io::Error },
    #[error("the replicated log is closed, because its rewritten files were not opened")]
    Closed,
    #[error("the replicated log was not copied: {0}")]
    Rewrite(#[source] io::Error),
    #[error("the write panicked")]
    Panicked(#[source] JoinError),
}

/// Why the users were not turned into a snapshot's bytes, or read from them.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    #[error("the data is not a snapshot of users")]
    Foreign,
    #[error("the snapshot is truncated")]
    Truncated,
    #[error("the snapshot should have {expected} users, has {found}")]
    Count { expected: u64, found: u64 },
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("{}", .0.reason)]
    Users(#[from] DirectoryError),
    #[error("the snapshot was already read")]
    AlreadyRead,
    #[error("reading the users panicked")]
    Panicked(#[source] JoinError),
}

/// Why the state machine did not read its state, apply entries or install a snapshot.
#[derive(Debug, Error)]
pub(crate) enum MachineError {
    #[error("the state of the replicated log {0}")]
    UnreadableState(#[source] EncodingError),
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Install(#[from] ExecuteError),
    #[error(transparent)]
    Diverged(#[from] Divergence),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// The evidence that this node's history differs from the cluster's.
#[derive(Debug, Clone, Error)]
pub(crate) enum Divergence {
    #[error("its users differ from those of nodes {nodes:?} at the same log entry")]
    Users { nodes: Vec<NodeId> },
    #[error("the leader, node {leader}, has another entry {index} than it committed")]
    Entry { leader: NodeId, index: u64 },
    #[error("a snapshot of the cluster contradicts changes that it applied")]
    Snapshot,
}

/// Why a snapshot was not sent to another member, or not fetched from one.
#[derive(Debug, Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    NotRunning(#[from] Arc<NotRunning>),
    #[error(transparent)]
    Raft(#[from] Box<Fatal<NodeId>>),
    #[error("node {node} is not a member with this data directory")]
    NotMember { node: NodeId },
    #[error("no recent snapshot yet")]
    NoSnapshotYet,
    #[error("the offset is beyond the end of the snapshot")]
    Offset,
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The other node's error, which the protocol carries as text.
    #[error("{reason}")]
    Remote { reason: String },
    #[error("unexpected response")]
    UnexpectedResponse,
    #[error("it refused a part of the snapshot")]
    PieceRefused,
    #[error("the snapshot was replaced during the download")]
    Replaced,
    #[error("the download timed out")]
    TimedOut,
}

/// Why a diverged node has not replaced its history yet.
#[derive(Debug, Error)]
pub(crate) enum RejoinError {
    #[error("cannot copy its store to {path:?}: {source}")]
    Copy { path: PathBuf, source: io::Error },
    #[error("waiting for a leader")]
    NoLeader,
    #[error("node {node}: {source}")]
    Download { node: NodeId, source: TransferError },
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Why the raft of this node does not run.
#[derive(Debug, Error)]
pub(crate) enum NotRunning {
    #[error("the replicated log is closed")]
    Closed,
    #[error("the broker is shutting down")]
    ShuttingDown,
    #[error("{DIVERGED}")]
    Diverged,
    #[error("{DIVERGED}: {0}")]
    Rejoin(#[from] RejoinError),
    /// `failures` has the error of each member that was asked.
    #[error("{REPAIRING}{}", by_node(.failures))]
    Repairing { failures: Vec<(NodeId, TransferError)> },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Raft(#[from] Box<Fatal<NodeId>>),
    #[error("the task ended unexpectedly")]
    TaskEnded,
}

fn by_node(failures: &[(NodeId, TransferError)]) -> String {
    failures.iter().map(|(node, error)| format!("; node {node}: {error}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_raft_reports_the_whole_chain_in_one_line() {
        let remote = TransferError::Remote { reason: TransferError::NoSnapshotYet.to_string() };
        let repairing = NotRunning::Repairing { failures: vec![(2, remote), (3, TransferError::TimedOut)] };
        assert_eq!(
            repairing.to_string(),
            "a snapshot install was interrupted; waiting for a snapshot from another member; \
             node 2: no recent snapshot yet; node 3: the download timed out"
        );
        let rejoining = NotRunning::from(RejoinError::Download { node: 2, source: TransferError::Replaced });
        assert_eq!(
            rejoining.to_string(),
            "this node has diverged from the cluster and is rejoining: node 2: the snapshot was replaced during the download"
        );
    }
}
