//! The status with which a member responds to a probe, and this node's fuller view of itself.
//!
//! The members probe each other several times a second. Each one decides about elections and handovers from the latest
//! [`Status`] of every other member, and from [`Own`], which describes the node itself. For example, a node campaigns
//! only if the statuses of a quorum say that they want an election, and none of those has a longer log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_core::NodeId;
use serde::{Deserialize, Serialize};

use crate::wire::Position;
use crate::{Incarnation, Membership, Metrics, is_quorum};

/// A vote without openraft's `committed` flag, so that a restarted leader has to win a new election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vote {
    /// The number of the election. Votes are ordered by their term first, and then by their node.
    pub term: u64,
    /// The candidate or leader that has got the vote.
    pub node: NodeId,
}

impl From<openraft::LeaderId<NodeId>> for Vote {
    fn from(leader: openraft::LeaderId<NodeId>) -> Self {
        Self { term: leader.term, node: leader.node_id }
    }
}

/// A random number drawn when a group is founded. Logs of different lineages never exchange entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(pub u64);

/// A leader's notice that it has given up the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resignation {
    /// The vote with which the resigning node has led.
    pub vote: Vote,
    /// The voter that should campaign. `None` if the leader has lost its quorum.
    pub successor: Option<NodeId>,
}

/// A member's description of itself, which it sends in response to a probe.
///
/// Each raft group has its own encoding of a status, and adds its own fields as `D`.
#[derive(Debug, Clone, Default)]
pub struct Status<D> {
    /// The node id of the member.
    pub node: NodeId,
    /// The identity of the store that the member runs on. A member that has lost its store gets a new one.
    pub incarnation: Incarnation,
    /// The identity of the log that the member follows. `None` before the member has joined, and in the user
    /// directory, which has no lineages.
    pub lineage: Option<Lineage>,
    /// The latest vote that the member has stored. For a follower, this names its leader.
    pub vote: Vote,
    /// The last entry in the member's log, which may not be committed yet. Elections compare logs by this entry.
    pub last: Option<Position>,
    /// The index of the last entry that the member has applied.
    pub applied: Option<u64>,
    /// Whether the member takes part in the group. A member that is closed, or is excluded by a fault such as a
    /// divergence, still responds to probes, but neither votes nor leads.
    pub is_active: bool,
    /// Whether the member acts as the leader: it is elected, has not resigned, and a quorum follows it.
    pub is_leading: bool,
    /// Whether the member has no leader or has given it up, and would vote. This is the pre-vote: a node campaigns only
    /// if a quorum says so, and thus cannot depose a leader that the others still follow.
    pub wants_election: bool,
    /// Whether the member's log may lack an entry that it has acknowledged, as after a torn write. Such a member votes
    /// only when all voters respond.
    pub may_have_forgotten: bool,
    /// Whether the member would be of no use as the leader. That is so if it is stopping or cannot serve, or if its
    /// store is damaged, full or behind. The other candidates then get a head start.
    pub is_unable_to_lead: bool,
    /// The time that the member currently needs to write or apply an entry. A slow leader compares this with its own.
    pub delay: Duration,
    /// The nodes with which the member has a working link in both directions.
    pub reaches: BTreeSet<NodeId>,
    /// For each other node, the highest index at which it had the same digest as the member. From these figures, a
    /// node whose digest differs learns whether a quorum agrees against it.
    pub agreed: BTreeMap<NodeId, u64>,
    /// The fields that only one of the raft groups has.
    pub details: D,
}

impl<D> Status<D> {
    /// Whether the member has two-way links with enough voters to form a quorum with them.
    pub fn reaches_quorum(&self, members: &Membership) -> bool {
        is_quorum(members, |node, _| node == self.node || self.reaches.contains(&node))
    }

    pub(super) fn is_able_to_lead(&self, members: &Membership) -> bool {
        !self.is_unable_to_lead && self.reaches_quorum(members)
    }

    /// Whether the member is able to lead, and also needs less than `slow` for an entry.
    pub(super) fn is_fit_to_lead(&self, members: &Membership, slow: Duration) -> bool {
        self.is_able_to_lead(members) && self.delay < slow
    }
}

/// The durations of this node's writes, from which a leader decides whether to hand over to a faster node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delays {
    /// The usual duration of the recent appends to this node's log. A single slow append does not raise it.
    pub typical_append: Duration,
    /// How long the unfinished append has been running. This reveals a disk that hangs.
    pub running_append: Duration,
    /// The age of the oldest entry that this node has proposed as the leader, and has not applied yet.
    pub running_write: Duration,
    /// Whether this node is writing an entry. Its vote for a successor would have to wait for that write.
    pub is_busy: bool,
}

/// This node's view of itself at one moment: its status, and the facts that it does not send to the others.
#[derive(Debug, Clone)]
pub struct Own<D> {
    /// The status that this node sends to the others.
    pub status: Status<D>,
    /// The members of the group, as this node's raft knows them. Empty while that raft is stopped.
    pub members: Membership,
    /// The voters of `members` that have left the cluster. A withheld vote does not wait for their responses.
    pub removed: BTreeSet<NodeId>,
    /// Whether openraft regards this node as the leader. That stays true after the node has resigned or lost its
    /// quorum, so [`Status::is_leading`] says whether it acts as one.
    pub is_leader: bool,
    /// Whether this node would write entries if it led. For example, a node that has lost its users would not.
    pub can_serve: bool,
    /// The durations of this node's writes.
    pub delays: Delays,
}

impl<D> Own<D> {
    /// Takes the members and the role from openraft's `metrics`, which are `None` while the raft is stopped.
    pub fn new(status: Status<D>, metrics: Option<&Metrics>) -> Self {
        let leads = |metrics: &Metrics| metrics.state.is_leader() && status.vote == metrics.vote.leader_id.into();
        Self {
            members: metrics.map(|metrics| metrics.membership_config.membership().clone()).unwrap_or_default(),
            removed: BTreeSet::new(),
            is_leader: metrics.is_some_and(leads),
            can_serve: true,
            delays: Delays::default(),
            status,
        }
    }

    /// Whether the membership names this node's store as a voter.
    pub fn is_voter(&self) -> bool {
        let Status { node, incarnation, .. } = self.status;
        self.members.voter_ids().any(|id| id == node)
            && self.members.get_node(&node).is_some_and(|me| me.incarnation == incarnation)
    }
}
