//! What a member says about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_core::NodeId;
use serde::{Deserialize, Serialize};

use crate::wire::Position;
use crate::{Incarnation, Membership, Metrics, is_quorum};

/// A vote without openraft's `committed` flag, so that a restarted leader has to win a new election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vote {
    /// Votes are ordered by this first.
    pub term: u64,
    /// The candidate or leader.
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
    /// The vote with which it led.
    pub vote: Vote,
    /// The voter that should campaign. `None` if the leader has lost its quorum.
    pub successor: Option<NodeId>,
}

/// A member's description of itself. Each group has its own encoding of it.
#[derive(Debug, Clone, Default)]
pub struct Status<D> {
    /// The member.
    pub node: NodeId,
    /// Its store.
    pub incarnation: Incarnation,
    /// `None` before it has joined, and in a group that has no lineages.
    pub lineage: Option<Lineage>,
    /// Its vote.
    pub vote: Vote,
    /// Its last entry.
    pub last: Option<Position>,
    /// The index that it has applied.
    pub applied: Option<u64>,
    /// It has no fault and is not closed.
    pub is_active: bool,
    /// It leads, has not resigned, and a quorum follows it.
    pub is_leading: bool,
    /// It has no leader, and would vote. This is the pre-vote.
    pub wants_election: bool,
    /// Its log may lack an entry that it has acknowledged.
    pub may_have_forgotten: bool,
    /// It is stopping or cannot serve, or its store is damaged, full or behind.
    pub is_unable_to_lead: bool,
    /// How long it takes to write or apply an entry.
    pub delay: Duration,
    /// The nodes that it can call and that can call it.
    pub reaches: BTreeSet<NodeId>,
    /// The highest index at which each other node had the same digest.
    pub agreed: BTreeMap<NodeId, u64>,
    /// The group's own fields.
    pub details: D,
}

impl<D> Status<D> {
    /// Whether it has two-way links with a quorum.
    pub fn reaches_quorum(&self, members: &Membership) -> bool {
        is_quorum(members, |node, _| node == self.node || self.reaches.contains(&node))
    }

    pub(super) fn is_able_to_lead(&self, members: &Membership) -> bool {
        !self.is_unable_to_lead && self.reaches_quorum(members)
    }

    /// Whether it would also be a good leader.
    pub(super) fn is_fit_to_lead(&self, members: &Membership, slow: Duration) -> bool {
        self.is_able_to_lead(members) && self.delay < slow
    }
}

/// How long this node's writes take.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delays {
    /// The recent appends to its log.
    pub typical_append: Duration,
    /// The append that has not finished.
    pub running_append: Duration,
    /// The oldest entry that it has proposed as the leader and not yet applied.
    pub running_write: Duration,
    /// It is writing an entry.
    pub is_busy: bool,
}

/// This node at one moment.
#[derive(Debug, Clone)]
pub struct Own<D> {
    /// What it tells the others.
    pub status: Status<D>,
    /// Empty while its raft is stopped.
    pub members: Membership,
    /// Voters of `members` that have left the cluster.
    pub removed: BTreeSet<NodeId>,
    /// In openraft's view. `status` says whether the node acts as the leader.
    pub is_leader: bool,
    /// It would write entries if it led.
    pub can_serve: bool,
    /// Its writes.
    pub delays: Delays,
}

impl<D> Own<D> {
    /// `metrics` is `None` while the raft is stopped.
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
