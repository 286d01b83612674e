//! The calls of the service `sessions`. The order of fields and variants is part of the format.
//!
//! A new call goes at the end of its enum. An older node refuses it, and the caller does without.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_consensus::wire::{self, Members, Position};
use ciqadamq_consensus::{Incarnation, Membership, Request, Transport, encode, is_quorum};
use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, Lane, NodeId, PeerError};
use ciqadamq_session_state::{Blob, Millis, PayloadId, Process};
use serde::{Deserialize, Serialize};

use crate::digests::Digest;
use crate::runtime::{blocking, random};
use crate::store::checkpoint::Coverage;
use crate::types::{Data, Lineage, Vote, transfer_time};

/// A larger call is sent in parts.
const PART_BYTES: usize = INTERNAL_BODY_BYTES_MAX - 1024;
/// A node that takes this long for an entry has a slow disk.
pub(crate) const SLOW: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks for the node's [`Status`].
    Probe { state_format: u16, lease_for: Option<Process> },
    /// A piece of an encoded call. The reply to the last piece is the reply to that call.
    Part { transfer: u64, offset: u64, total: u64, bytes: Blob },
    /// Waits until this process has applied the index, or has ended.
    Reach(Process, u64),
    /// A call that a store of another lineage refuses.
    Member(Lineage, MemberCall),
    /// A probe that also asks for the node's [`Report`].
    Report { lease_for: Option<Process> },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum MemberCall {
    Append(wire::Append<Data>),
    Vote(wire::AskVote),
    /// Encoded records for the leader.
    Propose(Blob),
    /// Tells the leader that the user directory has removed it.
    Resign,
    /// One step of the transfer with this number.
    Snapshot(u64, SnapshotStep),
    /// Tells a follower that it lacks entries that it has acknowledged.
    Reverted,
    /// Asks a follower to take over as the leader.
    Campaign,
    /// Asks a follower to try whether the leader commits.
    Canary,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SnapshotStep {
    /// The reply is the index of the receiver's checkpoint.
    Begin,
    Payloads(Vec<(PayloadId, Blob)>),
    Finish(Coverage, Blob),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    Status(Status),
    Append(wire::Appended),
    Vote(wire::GiveVote),
    Index(Option<u64>),
    Report(Status, Report),
}

/// A node's description of itself. It serves as heartbeat, lease grant and pre-vote.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) lineage: Option<Lineage>,
    pub(crate) is_suspect: bool,
    pub(crate) vote: Vote,
    pub(crate) last: Option<Position>,
    pub(crate) applied: Option<u64>,
    /// It has no fault and is not closed.
    pub(crate) is_active: bool,
    /// It has no leader, and would vote.
    pub(crate) wants_election: bool,
    pub(crate) leading: Option<Leading>,
    /// `None` from a node of version 2.1.0.
    #[serde(skip)]
    pub(crate) report: Option<Report>,
}

/// The figures by which the other nodes notice that this one is faulty.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The highest cluster version that it accepts.
    pub(crate) version_max: u16,
    pub(crate) wall: Millis,
    /// Its log time.
    pub(crate) time: Option<Millis>,
    pub(crate) digest: Option<Digest>,
    /// The first entry that it has applied in each of the last terms.
    pub(crate) term_starts: Vec<Position>,
    /// The highest index at which each other node had the same digest.
    pub(crate) agreed: BTreeMap<NodeId, u64>,
    pub(crate) may_have_forgotten: bool,
    /// It is stopping or cannot serve, or its store is damaged or behind.
    pub(crate) is_unable_to_lead: bool,
    /// How long it takes to write or apply an entry.
    pub(crate) delay: Duration,
    /// The nodes that it can call and that can call it.
    pub(crate) reaches: BTreeSet<NodeId>,
}

/// A node without a [`Report`] is assumed to be healthy.
impl Status {
    pub(crate) fn may_have_forgotten(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.may_have_forgotten)
    }

    pub(crate) fn reaches_quorum(&self, members: &Membership) -> bool {
        let reaches = |node| self.report.as_ref().is_none_or(|report| report.reaches.contains(&node));
        is_quorum(members, |node, _| node == self.node || reaches(node))
    }

    pub(crate) fn is_able_to_lead(&self, members: &Membership) -> bool {
        let is_unable = self.report.as_ref().is_some_and(|report| report.is_unable_to_lead);
        !is_unable && self.reaches_quorum(members)
    }

    /// Whether it would also be a good leader.
    pub(crate) fn is_fit_to_lead(&self, members: &Membership) -> bool {
        self.is_able_to_lead(members) && self.report.as_ref().is_none_or(|report| report.delay < SLOW)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Leading {
    pub(crate) members: Members,
    /// A quorum has confirmed the leader recently, and `members` is committed.
    pub(crate) is_established: bool,
    /// The caller has a lease once it has applied [`Status::last`] and a quorum has confirmed [`Status::vote`].
    pub(crate) grants_lease: bool,
}

impl Request for Call {
    type Reply = Reply;
    const SERVICE: &str = "sessions";
    const VERSION: u8 = 1;

    fn lane(&self) -> Lane {
        match self {
            Self::Part { .. } | Self::Member(_, MemberCall::Snapshot(..)) => Lane::Common,
            _ => Lane::Vital,
        }
    }
}

/// Calls one member of the group.
pub(crate) struct Link {
    /// `None` on a single node, or before the store belongs to a group.
    pub(crate) from: Option<(Transport, Lineage)>,
    pub(crate) to: (NodeId, Incarnation),
}

impl Link {
    /// Sends a call of any size. The time limit grows with the size.
    pub(crate) async fn call(&self, call: MemberCall, timeout: Duration) -> Result<Reply, PeerError> {
        let (node, incarnation) = (self.to.0, Some(self.to.1));
        let (transport, lineage) = self.from.as_ref().ok_or(PeerError::NoAddress(node))?;
        let call = Call::Member(*lineage, call);
        // Counting fails only for a sequence of unknown length, and a call has none.
        let size: usize = postcard::serialize_with_flavor(&call, postcard::ser_flavors::Size::default()).unwrap_or(0);
        let limit = |bytes: usize| timeout + transfer_time(bytes);
        if size <= PART_BYTES {
            return transport.call(node, incarnation, call, limit(size)).await;
        }
        let encoded = blocking(move || Ok(encode(Call::VERSION, &call))).await;
        let bytes = encoded.unwrap_or_else(|error| Err(error.to_string())).map_err(PeerError::Refused)?;
        let (transfer, total, mut offset, mut reply) = (random(), bytes.len() as u64, 0, Reply::Done);
        for part in bytes.chunks(PART_BYTES) {
            let call = Call::Part { transfer, offset, total, bytes: part.into() };
            offset += part.len() as u64;
            reply =
                transport.call(node, incarnation, call, limit(if offset == total { size } else { PART_BYTES })).await?;
        }
        Ok(reply)
    }
}

pub(crate) fn unexpected_reply() -> PeerError {
    PeerError::Refused("unexpected response".into())
}
