//! A node's status and its encoding. The order of the encoded fields is part of the format.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_consensus::wire::{Members, Position};
use ciqadamq_consensus::{Incarnation, leadership};
use ciqadamq_core::NodeId;
use ciqadamq_session_state::Millis;
use serde::{Deserialize, Serialize};

use crate::digests::Digest;
use crate::terms::Terms;
use crate::types::{Lineage, Vote};

/// The response to a probe. It serves as heartbeat, lease grant and pre-vote.
pub(crate) type Status = leadership::Status<Details>;
pub(crate) type Own = leadership::Own<Details>;

/// The fields that only this group has.
#[derive(Clone, Default)]
pub(crate) struct Details {
    pub(crate) is_suspect: bool,
    pub(crate) leading: Option<Leading>,
    pub(crate) figures: Figures,
    pub(crate) load: Load,
    /// The terms of [`Figures::term_starts`] with their checksums. Only a node without a lease or in a conflict asks for them.
    pub(crate) terms: Option<Terms>,
}

/// What keeps a node from writing entries at its usual speed.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Load {
    /// The node's only fault is that its disk is below the reserve.
    pub(crate) is_short_of_space: bool,
    /// The extra time that is allowed for the size of the entries that the node is committing as the leader.
    pub(crate) allowance: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Leading {
    pub(crate) members: Members,
    /// A quorum has confirmed the leader recently, and `members` is committed.
    pub(crate) is_established: bool,
    /// The caller has a lease once it has applied the leader's last entry and a quorum has confirmed its vote.
    pub(crate) grants_lease: bool,
}

/// The figures by which the other nodes notice a wrong clock or replica.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// The highest cluster version that the node accepts.
    pub(crate) version_max: u16,
    pub(crate) wall: Millis,
    /// The node's log time.
    pub(crate) time: Option<Millis>,
    pub(crate) digest: Option<Digest>,
    /// The first entry that the node has applied in each of the last terms.
    pub(crate) term_starts: Vec<Position>,
}

/// The first part of an encoded [`Status`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    node: NodeId,
    incarnation: Incarnation,
    lineage: Option<Lineage>,
    is_suspect: bool,
    vote: Vote,
    last: Option<Position>,
    applied: Option<u64>,
    is_active: bool,
    wants_election: bool,
    leading: Option<Leading>,
}

/// The second part of an encoded [`Status`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    figures: Figures,
    agreed: BTreeMap<NodeId, u64>,
    may_have_forgotten: bool,
    is_unable_to_lead: bool,
    delay: Duration,
    reaches: BTreeSet<NodeId>,
}

pub(crate) fn split(status: Status) -> (Summary, Report) {
    let Status { node, incarnation, lineage, vote, last, applied, is_active, wants_election, .. } = status;
    let Status { agreed, may_have_forgotten, is_unable_to_lead, delay, reaches, details, .. } = status;
    let Details { is_suspect, leading, figures, .. } = details;
    (
        Summary { node, incarnation, lineage, is_suspect, vote, last, applied, is_active, wants_election, leading },
        Report { figures, agreed, may_have_forgotten, is_unable_to_lead, delay, reaches },
    )
}

pub(crate) fn join(summary: Summary, report: Report, load: Load, terms: Option<Terms>) -> Status {
    Status {
        node: summary.node,
        incarnation: summary.incarnation,
        lineage: summary.lineage,
        vote: summary.vote,
        last: summary.last,
        applied: summary.applied,
        is_active: summary.is_active,
        is_leading: summary.leading.is_some(),
        wants_election: summary.wants_election,
        may_have_forgotten: report.may_have_forgotten,
        is_unable_to_lead: report.is_unable_to_lead,
        delay: report.delay,
        reaches: report.reaches,
        agreed: report.agreed,
        details: Details {
            is_suspect: summary.is_suspect,
            leading: summary.leading,
            figures: report.figures,
            load,
            terms,
        },
    }
}
