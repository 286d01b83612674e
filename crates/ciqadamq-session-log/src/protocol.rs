//! The calls of the service `sessions`. The order of fields and variants is part of the format.
//!
//! A new call goes at the end of its enum. A node of the previous release refuses it, and the caller must work without it.

use std::time::Duration;

use ciqadamq_consensus::runtime::random;
use ciqadamq_consensus::{Incarnation, Request, Transport, encode_part, wire};
use ciqadamq_core::{INTERNAL_BODY_BYTES_MAX, Lane, NodeId, PeerError};
use ciqadamq_session_state::{Blob, PayloadId, Process};
use serde::{Deserialize, Serialize};

use crate::status::{Load, Report, Summary};
use crate::stops::Standing;
use crate::store::checkpoint::Coverage;
use crate::terms::Terms;
use crate::types::{Data, Lineage, Vote, encoded_size, transfer_time};

/// A larger call is sent in parts.
pub(crate) const WHOLE_CALL_BYTES_MAX: usize = INTERNAL_BODY_BYTES_MAX - 1024;

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// The probe of version 2.1.0, which is refused. It keeps the positions of the later variants.
    Probe { state_format: u16, lease_for: Option<Process> },
    /// A piece of an encoded call. The reply to the last piece is the reply to that call.
    Part { transfer: u64, offset: u64, total: u64, bytes: Blob },
    /// Waits until this process has applied the index, or has ended.
    Reach(Process, u64),
    /// A call that a store of another lineage refuses.
    Member(Lineage, MemberCall),
    /// A probe without the node's [`Load`]. Version 2.8.0 sends it until it knows the node's highest cluster version.
    Report { lease_for: Option<Process> },
    /// The usual probe.
    Load { lease_for: Option<Process> },
    /// A probe that asks for the node's last [`Terms`] too.
    Terms { lease_for: Option<Process> },
    /// Asks a leader in conflict for its members.
    Membership,
    /// Asks what the node knows of its last stop. Needs cluster version 10.
    Standing,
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
    /// Asks a follower to test whether the leader commits.
    Canary,
    /// Asks for copies of payloads.
    Fetch(Fetch),
    /// Asks for the [`Size`] of the replica.
    Size,
    /// Asks for the node's memory limit. Needs cluster version 10.
    Memory,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) history: History,
    /// The wanted payloads. The reply covers at least the first one.
    pub(crate) ids: Vec<PayloadId>,
    /// The number of bytes that the caller already has of the first payload.
    pub(crate) offset: u64,
}

/// The entries that a replica has applied. An identifier names the same payload only within one history.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) index: u64,
    /// The leader that wrote the last entry.
    pub(crate) leader: Vote,
    /// `None` under cluster version 1.
    pub(crate) digest: Option<u64>,
}

/// A node's copy of one payload.
#[derive(Serialize, Deserialize)]
pub(crate) enum Fetched {
    /// The node has no intact copy.
    Absent,
    /// The content from the offset on.
    Rest(Blob),
    /// A part of the content from the offset on, because the rest does not fit. The reply has nothing else.
    Piece(Blob),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SnapshotStep {
    /// Refused. It keeps the positions of the later variants.
    Begin,
    Payloads(Vec<(PayloadId, Blob)>),
    /// The last step, which carries the last piece of the encoded state.
    Finish(Coverage, Blob),
    /// An earlier piece of the encoded state. Needs cluster version 4.
    State(Blob),
    /// Begins the transfer of a snapshot with this many payloads, of which the receiver keeps those that it has. The
    /// reply is the index of the receiver's checkpoint.
    Resume(u64),
    /// The checksums of the next payloads. The reply is the identifier after which the receiver lacks them.
    Offer(Vec<(PayloadId, u32)>),
    /// The snapshot's history, which is sent after the payloads.
    Origin(Origin),
}

/// The history of a snapshot.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) terms: Terms,
    /// The sender could not read some payloads, and has left them out.
    pub(crate) lacks_payloads: bool,
}

/// Every `Option` of a probe's response is `Some`, and exists only because the format has it.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    /// No node sends this. It keeps the positions of the later variants.
    Status,
    Append(wire::Appended),
    Vote(wire::GiveVote),
    Index(Option<u64>),
    Report(Summary, Report),
    Fetched(Vec<Fetched>),
    Load(Summary, Option<Report>, Load),
    Size(Size),
    Terms(Summary, Option<Report>, Load, Option<Terms>),
    Membership(Option<wire::MembersAt>),
    /// In bytes. `u64::MAX` if the node knows no limit.
    Memory(u64),
    Standing(Standing),
}

/// The size of a node's replica, from which another node can tell whether a copy would fit its disk.
#[derive(Serialize, Deserialize)]
pub(crate) struct Size {
    /// The space that its files need.
    pub(crate) bytes: u64,
    /// Whether the replica has all its payloads.
    pub(crate) is_complete: bool,
}

impl Request for Call {
    type Reply = Reply;
    const SERVICE: &str = "sessions";
    const VERSION: u8 = 1;

    fn lane(&self) -> Lane {
        match self {
            Self::Part { .. } | Self::Member(_, MemberCall::Snapshot(..) | MemberCall::Fetch(_)) => Lane::Common,
            _ => Lane::Vital,
        }
    }
}

impl MemberCall {
    /// The encoded size.
    pub(crate) fn size(&self) -> usize {
        encoded_size(self)
    }
}

/// Calls one member of the group.
#[derive(Clone)]
pub(crate) struct Link {
    /// `None` on a single node, or before the store belongs to a group.
    pub(crate) from: Option<(Transport, Lineage)>,
    pub(crate) to: (NodeId, Incarnation),
    /// The size of a large call's parts. The caller holds one part twice, and each takes a round trip.
    pub(crate) part_bytes: usize,
}

impl Link {
    /// Sends a call of any size. The time limit grows with the size.
    pub(crate) async fn call(&self, call: MemberCall, timeout: Duration) -> Result<Reply, PeerError> {
        let (node, incarnation) = (self.to.0, Some(self.to.1));
        let (transport, lineage) = self.from.as_ref().ok_or(PeerError::NoAddress(node))?;
        let size = call.size();
        let call = Call::Member(*lineage, call);
        let limit = |bytes: usize| timeout + transfer_time(bytes);
        if size <= WHOLE_CALL_BYTES_MAX {
            return transport.call(node, incarnation, call, limit(size)).await;
        }
        // Each part is encoded by itself, because a copy of the whole call for each follower would not fit a small node.
        let total = encoded_size(&(Call::VERSION, &call));
        let (transfer, mut reply) = (random(), Reply::Done);
        for offset in (0..total).step_by(self.part_bytes) {
            let end = total.min(offset + self.part_bytes);
            let bytes = encode_part(Call::VERSION, &call, offset..end);
            let bytes = Blob(bytes.map_err(|error| PeerError::Refused(error.to_string()))?.into());
            let part = Call::Part { transfer, offset: offset as u64, total: total as u64, bytes };
            let awaited_bytes = if end == total { size } else { self.part_bytes };
            reply = transport.call(node, incarnation, part, limit(awaited_bytes)).await?;
        }
        Ok(reply)
    }
}

pub(crate) fn unexpected_reply() -> PeerError {
    PeerError::Refused("unexpected response".into())
}
