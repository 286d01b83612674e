//! Compares this node's users and log with those of the other members.

use std::sync::atomic::Ordering;

use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::{NodeId, ServiceError};
use openraft::raft::InstallSnapshotRequest;
use openraft::{LogId, Vote};

use super::error::Divergence;
use super::host::Own;
use super::node::Node;
use super::probes;
use super::service::unavailable;
use super::status::{Report, StateAt};
use super::types::{Incarnation, Types};
use super::wire::Position;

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
        node.diverge(Divergence::Users { nodes: differing });
    }
}

/// Fails if a request of the current leader names an entry that differs from a committed one here.
pub(super) fn check_request(
    node: &Node,
    vote: &Vote<NodeId>,
    mut entries: impl Iterator<Item = LogId<NodeId>>,
) -> Result<(), Divergence> {
    let Some(log) = node.log().filter(|log| log.extent().accepts(vote)) else { return Ok(()) };
    let Some(entry) = entries.find(|entry| log.contradicts(entry)) else { return Ok(()) };
    let divergence = Divergence::Entry { leader: vote.leader_id.node_id, index: entry.index };
    node.diverge(divergence.clone());
    Err(divergence)
}

/// Fails if the leader's history, which a snapshot does not show, lacks an entry that was committed here.
pub(super) async fn check_snapshot(
    node: &Node,
    leader: (NodeId, Incarnation),
    request: &InstallSnapshotRequest<Types>,
) -> Result<(), ServiceError> {
    check_request(node, &request.vote, request.meta.last_log_id.into_iter()).map_err(unavailable)?;
    if request.offset > 0 {
        return Ok(());
    }
    let entry = probes::entry_of(node, leader).await;
    let entry =
        entry.map_err(|error| unavailable(format!("it cannot compare its history with the leader's: {error}")))?;
    check_request(node, &request.vote, entry.into_iter()).map_err(unavailable)
}

/// The state to send to a member whose last applied entry is `entry`. See [`Report::earlier`].
pub(super) fn own_state_at(node: &Node, entry: Position) -> Option<StateAt> {
    match node.progress.applied_instead_of(entry.into()) {
        Some(own) => node.progress.state_at(None).map(|latest| StateAt { entry: own.into(), ..latest }),
        None => node.progress.state_at(Some(entry)),
    }
}

/// This node's users and the member's, at the same entry.
fn common_entry(node: &Node, asked_with: Option<StateAt>, report: &Report) -> Option<(StateAt, StateAt)> {
    let latest = report.status.state?;
    match node.progress.state_at(Some(latest.entry)) {
        Some(own) => Some((own, latest)),
        None => asked_with.zip(report.earlier),
    }
}
