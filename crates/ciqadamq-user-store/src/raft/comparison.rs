//! Compares this node's users and log with those of the other members.

use std::sync::atomic::Ordering;

use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::NodeId;
use openraft::{LogId, Vote};

use super::host::Own;
use super::node::Node;
use super::status::{Report, StateAt};

/// Notes whether a member has the same users as this node, if the two remember an entry in common.
pub(super) fn compare(node: &Node, member: NodeId, asked_with: Option<StateAt>, report: &Report) {
    let Some((own, theirs)) = common_entry(node, asked_with, report) else { return };
    let mut leadership = node.leadership();
    // The response may be about the users from before this node replaced them.
    if node.standing.marks().is_diverged || node.progress.state_at(Some(own.entry)) != Some(own) {
        return;
    }
    // A status names no index with its agreements, so only the latest result counts.
    if own == theirs || leadership.comparison(member).differed.is_none() {
        leadership.forget_comparisons(|node| node == member);
    }
    leadership.note_comparison(member, LogId::from(own.entry).index, own == theirs);
}

/// Acts on the latest comparisons.
pub(super) fn check(node: &Node, own: &Own) {
    let differing: Vec<NodeId> = node.leadership().differing().collect();
    let count = differing.len() as u64;
    if node.events.differing_peers.swap(count, Ordering::Relaxed) < count {
        tracing::warn!(nodes = ?differing, "users: other members have different users at the same log entry");
    }
    let is_outvoted = node.leadership().outvoted_by(own).is_some();
    if is_outvoted {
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

/// This node's users and the member's, at the same entry.
fn common_entry(node: &Node, asked_with: Option<StateAt>, report: &Report) -> Option<(StateAt, StateAt)> {
    let latest = report.status.state?;
    match node.progress.state_at(Some(latest.entry)) {
        Some(own) => Some((own, latest)),
        None => asked_with.zip(report.earlier),
    }
}
