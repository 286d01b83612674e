//! What members tell each other about themselves. The order of the fields is part of the format.

use std::collections::BTreeSet;
use std::time::Duration;

use ciqadamq_consensus::leadership::{self, Resignation, Vote};
use ciqadamq_core::{NodeId, Revision};
use openraft::LogId;
use serde::{Deserialize, Serialize};

use super::types::Incarnation;
use super::wire::Position;
use crate::digest::Digest;

/// One member's report. A probe carries one in each direction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Distinguishes the processes of one node.
    pub(crate) boot: u64,
    /// The commits of its log when the process started.
    pub(crate) writes_at_boot: u64,
    /// The commits of its log so far. The count never falls, unless the disk forgets.
    pub(crate) writes: u64,
    /// Its last entry.
    pub(crate) last: Option<Position>,
    /// The term and node of its vote.
    pub(crate) vote: Option<Vote>,
    /// It leads, or follows another node and wants no election.
    pub(crate) has_leader: bool,
    /// It would stand in an election.
    pub(crate) stands: bool,
    /// Its disk has room for entries.
    pub(crate) has_space: bool,
    /// How long its writes take.
    pub(crate) disk_delay: Duration,
    /// Set while it gives up its leadership.
    pub(crate) resignation: Option<Resignation>,
    /// The voters that it can call and that can call it.
    pub(crate) linked: BTreeSet<NodeId>,
    /// The members whose users were the same as its own at the last comparison.
    pub(crate) agrees_with: BTreeSet<NodeId>,
    /// Its users after the last applied entry. `None` if it knows them to be wrong.
    pub(crate) state: Option<StateAt>,
}

/// The response to a probe.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) status: Status,
    /// The responder's users at the caller's last applied entry, if it remembers them. If it has applied another entry at
    /// that index, this names that entry, with its present users.
    pub(crate) earlier: Option<StateAt>,
    /// The caller is a member as far as the responder knows, so the responder probes it too.
    pub(crate) knows_caller: bool,
    /// An earlier process of the caller had more commits than the present one started with.
    pub(crate) caller_forgot: bool,
}

/// The users after one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateAt {
    pub(crate) entry: Position,
    pub(crate) revision: Revision,
    pub(crate) digest: Digest,
}

impl Status {
    /// Translates the status of this member for the leadership layer.
    pub(crate) fn of(self, (node, incarnation): (NodeId, Incarnation)) -> leadership::Status<()> {
        let vote = self.vote.unwrap_or_default();
        leadership::Status {
            node,
            incarnation,
            vote,
            last: self.last,
            applied: self.state.map(|state| LogId::from(state.entry).index),
            is_active: true,
            is_leading: self.has_leader && vote.node == node && self.resignation.is_none(),
            wants_election: !self.has_leader,
            is_unable_to_lead: !self.stands || !self.has_space,
            delay: self.disk_delay,
            reaches: self.linked,
            agreed: self.agrees_with.into_iter().map(|other| (other, u64::MAX)).collect(),
            ..leadership::Status::default()
        }
    }
}
