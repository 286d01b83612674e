//! Finds out that this node's history differs from the cluster's.
//!
//! Raft assumes that no voter forgets, so openraft accepts any entry at or below its commit index without a look. Two
//! checks replace that assumption: members compare digests of their users, and a follower compares each request of its
//! leader with what it has committed.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use ciqadamq_consensus::{Membership, is_quorum};
use ciqadamq_core::NodeId;
use openraft::{LogId, Vote};

use super::node::Node;
use super::status::{Report, StateAt, Survey};

/// Whether a member has the same users as this node. `None` if the two remember no entry in common.
pub(super) fn compare(node: &Node, asked_with: Option<StateAt>, report: &Report) -> Option<bool> {
    let latest = report.status.state?;
    let (own, theirs) = match node.progress.state_at(Some(latest.entry)) {
        Some(own) => (own, latest),
        None => (asked_with?, report.earlier?),
    };
    // The response may be about the users from before this node replaced them.
    let is_current = !node.standing.marks().is_diverged && node.progress.state_at(Some(own.entry)) == Some(own);
    is_current.then_some(own == theirs)
}

/// Acts on the latest comparisons.
pub(super) fn check(node: &Node) {
    let survey = node.survey();
    let differing = differing(&survey);
    let count = differing.len() as u64;
    if node.events.differing_peers.swap(count, Ordering::Relaxed) < count {
        tracing::warn!(nodes = ?differing, "users: other members have different users at the same log entry");
    }
    let Some(metrics) = node.metrics().filter(|_| count > 0) else { return };
    if is_outvoted(node.id(), metrics.current_leader, metrics.membership_config.membership(), &survey) {
        node.diverge(format!("its users differ from those of nodes {differing:?} at the same log entry"));
    }
}

/// Fails if a request of the current leader names an entry that differs from a committed one here.
pub(super) fn check_request(
    node: &Node,
    vote: &Vote<NodeId>,
    mut entries: impl Iterator<Item = LogId<NodeId>>,
) -> Result<(), String> {
    let Some(log) = node.log().filter(|log| log.extent().accepts(vote)) else { return Ok(()) };
    let Some(entry) = entries.find(|entry| log.contradicts(entry)) else { return Ok(()) };
    let reason =
        format!("the leader, node {}, has another entry {} than it committed", vote.leader_id.node_id, entry.index);
    node.diverge(reason.clone());
    Err(reason)
}

fn differing(survey: &Survey) -> BTreeSet<NodeId> {
    let differing = survey.peers.iter().filter(|(id, peer)| peer.is_same == Some(false) && survey.reaches(**id));
    differing.map(|(id, _)| *id).collect()
}

/// Whether this node must give up its users. A quorum that agrees wins. If there can be none, the leader wins.
fn is_outvoted(me: NodeId, leader: Option<NodeId>, membership: &Membership, survey: &Survey) -> bool {
    let differing = differing(survey);
    let leads_a_quorum = |node: &NodeId| {
        let agrees = |id| id == *node || survey.status(*node).is_some_and(|status| status.agrees_with.contains(&id));
        is_quorum(membership, |id, _| differing.contains(&id) && agrees(id))
    };
    let may_have_a_quorum = is_quorum(membership, |id, _| id == me || !differing.contains(&id));
    let differs_from_leader = leader.is_some_and(|leader| differing.contains(&leader));
    differing.iter().any(leads_a_quorum) || (differs_from_leader && !may_have_a_quorum)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::super::status::{Peer, Status};
    use super::*;

    /// The verdict of node 1. Each peer has its comparison with node 1, and the nodes that it agrees with.
    fn is_outvoted(leader: NodeId, peers: [(Option<bool>, &[NodeId]); 2]) -> bool {
        let now = Instant::now();
        let peer = |(is_same, agrees_with): (Option<bool>, &[NodeId])| {
            let mut peer = Peer::default();
            peer.note(Status { agrees_with: agrees_with.iter().copied().collect(), ..Status::default() }, now);
            peer.is_same = is_same;
            peer.responded_at = Some(now);
            peer
        };
        let survey = Survey { peers: (2..).zip(peers.map(peer)).collect(), now, patience: Duration::MAX };
        super::is_outvoted(1, Some(leader), &Membership::new(vec![BTreeSet::from([1, 2, 3])], ()), &survey)
    }

    #[test]
    fn a_quorum_that_agrees_outvotes_even_the_leader() {
        assert!(is_outvoted(1, [(Some(false), &[3]), (Some(false), &[2])]));
    }

    #[test]
    fn one_differing_node_outvotes_nobody() {
        assert!(!is_outvoted(2, [(Some(false), &[]), (Some(true), &[1])]));
        assert!(!is_outvoted(2, [(Some(false), &[3]), (Some(true), &[1])]), "its report is outdated");
        assert!(!is_outvoted(2, [(Some(false), &[]), (None, &[])]), "the third node may agree with this one");
    }

    #[test]
    fn the_leader_wins_if_all_differ() {
        assert!(is_outvoted(2, [(Some(false), &[]), (Some(false), &[])]));
        assert!(!is_outvoted(1, [(Some(false), &[]), (Some(false), &[])]));
    }
}
