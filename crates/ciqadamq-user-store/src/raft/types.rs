//! Log entries, and the calls between nodes.
//!
//! These types are stored or sent in postcard. Add fields and variants only at the end, and raise [`PROTOCOL`] if a
//! meaning changes.

use ciqadamq_consensus::EncodingError;
pub(crate) use ciqadamq_consensus::{Incarnation, Member, Metrics};
use ciqadamq_core::{Command, NodeId, Rejection, Revision, ServiceError};
use openraft::{LogId, StoredMembership, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::status::{Report, Status};
use super::wire;

/// The version of the calls between nodes. A node refuses other versions.
pub(super) const PROTOCOL: u8 = 1;

openraft::declare_raft_types!(
    /// The type configuration for openraft.
    pub(crate) Types:
        D = Batch,
        R = Outcome,
        NodeId = NodeId,
        Node = Member,
        SnapshotData = std::io::Cursor<Vec<u8>>,
        AsyncRuntime = ciqadamq_consensus::runtime::RaftRuntime,
);

pub(crate) type Raft = openraft::Raft<Types>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type RaftError<E = openraft::error::Infallible> = openraft::error::RaftError<NodeId, E>;
pub(crate) type Envelope = ciqadamq_consensus::Envelope<Call>;

/// A term and its leader. Entries are ordered by their reign first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reign {
    pub(crate) term: u64,
    pub(crate) leader: NodeId,
}

impl Reign {
    pub(crate) fn of(id: &LogId<NodeId>) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id }
    }

    pub(crate) fn by(vote: &Vote<NodeId>) -> Self {
        Self { term: vote.leader_id().term, leader: vote.leader_id().node_id }
    }
}

/// Identifies a batch by the process that proposed it and that process's counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct BatchId {
    pub(crate) proposer: u64,
    pub(crate) count: u64,
}

/// Changes that were proposed together, in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) id: BatchId,
    /// The batch takes effect only in this reign.
    pub(crate) reign: Reign,
    pub(crate) commands: Vec<Command>,
}

/// What an entry did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The entry held no changes.
    Nothing,
    /// The batch entered the log in another reign than its own, and had no effect.
    Superseded,
    /// One result for each change.
    Done(Vec<Result<Revision, Rejection>>),
}

/// The last applied entry and the membership. They are stored with the users.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Applied {
    pub(crate) last: Option<LogId<NodeId>>,
    pub(crate) membership: StoredMembership<NodeId, Member>,
}

impl Applied {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodingError> {
        encode(&(self.last.map(wire::Position::from), wire::MembersAt::from(self.membership.clone())))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, EncodingError> {
        let (last, membership) = decode::<(Option<wire::Position>, wire::MembersAt)>(bytes)?;
        Ok(Self { last: last.map(Into::into), membership: membership.into() })
    }
}

/// A request from one node to another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Append(wire::Append<Batch>),
    Vote(wire::AskVote),
    Snapshot(wire::Piece),
    /// Asks for the node's identity and members.
    Hello,
    /// Like `Hello`, from a node that has returned. The receiver calls back to confirm that it is reachable.
    Announce,
    /// Asks the leader to append a batch.
    Propose(Batch),
    /// Asks whether a batch has reached the leader in this reign. If it has not, the leader bans it.
    Seen(Reign, BatchId),
    /// Asks the node to respond when it has applied the entry at this index.
    Reached(u64),
    /// Asks the leader for an index that covers all changes acknowledged before this call.
    ReadIndex,
    AddMember(NodeId, String),
    RemoveMember(NodeId),
    /// Tells the node that it was removed from the cluster.
    Removed,
    /// Requests one chunk of a snapshot that includes the entry `covering`.
    FetchSnapshot {
        covering: wire::Position,
        offset: u64,
    },
    /// Exchanges statuses.
    Status(Status),
    /// Asks a leader in conflict for its members, if its history has the entry that set the caller's.
    Membership(wire::MembersAt),
    /// Says that the caller's process with this boot serves no more reads.
    Leaving(u64),
}

/// The responses, in the order of the calls.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Append(wire::Appended),
    Vote(wire::GiveVote),
    Snapshot(wire::Taken),
    Hello(Hello),
    /// The entry's index and outcome.
    Propose(Result<(u64, Outcome), ProposeError>),
    /// Whether the batch may have reached the leader.
    Seen(bool),
    Reached(Reached),
    ReadIndex(Result<u64, ReadIndexError>),
    Members(Result<(), ChangeError>),
    FetchSnapshot(Result<wire::Piece, String>),
    Status(Report),
    Membership(Option<wire::MembersAt>),
}

/// A node's identity and members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The members of its cluster. Empty if it has not joined one.
    pub(crate) members: Vec<(NodeId, Incarnation)>,
}

/// Why an entry was not, or perhaps not, put into the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposeError {
    /// The node is not the leader of that reign. Nothing was proposed.
    NotLeader,
    /// No quorum responded. Nothing was proposed.
    NoQuorum,
    /// The leader cannot write, for example because its disk is full. Nothing was proposed.
    CannotWrite(String),
    /// The batch may be in the log.
    Unknown,
}

/// Whether an entry has been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reached {
    Yes,
    /// No node sends this. It keeps the position of the next variant.
    NotYet,
    /// The node refuses reads until it has applied the entry.
    NotServing,
}

/// Why a request for the read index failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndexError {
    NotLeader,
    NoQuorum,
    /// The caller is not a member with this incarnation.
    NotMember,
}

/// Why the members were not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChangeError {
    Refused(String),
    Unavailable(String),
}

/// Encodes a value, prefixed with the protocol version.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodingError> {
    ciqadamq_consensus::encode(PROTOCOL, value)
}

/// Reverses [`encode`].
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    ciqadamq_consensus::decode(PROTOCOL, bytes)
}

/// A response that cannot be encoded is a bug. The caller gets an error instead of this node panicking.
pub(crate) fn encode_reply(reply: &Reply) -> Result<Vec<u8>, ServiceError> {
    encode(reply).map_err(|e| ServiceError::Unavailable(format!("the response cannot be encoded: {e}")))
}
