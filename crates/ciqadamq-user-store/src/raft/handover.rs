//! A leader gives up its leadership when another member would make better progress.
//!
//! It stops taking changes, lets its successor catch up, stops replicating, and names the successor in its probes. The
//! successor stands at once. If nobody takes over, the leader resumes. A leader whose disk hangs also falls silent, and
//! the followers replace it without its help.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::{Membership, is_quorum, matched_index};
use ciqadamq_core::NodeId;
use tokio::time::{Instant, sleep};

use super::node::{Node, Timing};
use super::status::{Resignation, Status, Survey};
use super::types::Reign;

/// A successor's disk must be this many times as fast. Nodes on one overloaded disk would otherwise take turns.
const DISK_ADVANTAGE: u32 = 4;
/// How often a handover checks whether it is complete.
const POLL: Duration = Duration::from_millis(5);

/// Why a leader resigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Stopping,
    SlowDisk,
    FullDisk,
    /// It has no two-way link with a quorum.
    NoQuorum,
    /// Another member has links with more voters.
    PartialPartition,
}

impl Cause {
    pub(crate) const ALL: [Self; 5] =
        [Self::Stopping, Self::SlowDisk, Self::FullDisk, Self::NoQuorum, Self::PartialPartition];

    /// The label in metrics and logs.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::SlowDisk => "slow_disk",
            Self::FullDisk => "full_disk",
            Self::NoQuorum => "no_quorum",
            Self::PartialPartition => "partial_partition",
        }
    }

    /// How long it must last. Members learn of a changed link at slightly different times.
    fn grace(self, timing: Timing) -> Duration {
        match self {
            Self::Stopping | Self::SlowDisk | Self::FullDisk => Duration::ZERO,
            Self::NoQuorum => timing.heartbeat,
            Self::PartialPartition => timing.silence(),
        }
    }
}

/// Judges this node whenever it leads, for as long as the process runs.
pub(crate) async fn run(node: Arc<Node>) {
    let timing = node.config.timing;
    loop {
        sleep(timing.tick()).await;
        if let Some(reign) = node.own_reign() {
            // The probes of a new cluster have only just begun.
            sleep(timing.heartbeat).await;
            watch_reign(&node, reign).await;
        }
    }
}

async fn watch_reign(node: &Node, reign: Reign) {
    let timing = node.config.timing;
    let mut trouble: Option<(Cause, Instant)> = None;
    let mut reported = None;
    while node.own_reign() == Some(reign) && !node.leadership.is_stopping() {
        match verdict(node) {
            Some((cause, successor)) => {
                trouble.take_if(|(known, _)| *known != cause);
                let (_, since) = *trouble.get_or_insert((cause, Instant::now()));
                if since.elapsed() >= cause.grace(timing) {
                    // A leader without a quorum resigns again and again.
                    if reported.replace(cause) != Some(cause) {
                        report(node, cause, successor);
                    }
                    resign(node, Resignation { reign, successor }).await;
                    // It either leads again, or learns the new term from the responses to its heartbeats.
                    wait(timing.election.0, || node.own_reign() != Some(reign)).await;
                }
            }
            None => {
                trouble = None;
                reported = None;
            }
        }
        sleep(timing.tick()).await;
    }
}

/// Hands over for good, if this node leads and another can take over. Waits for two election timeouts at most.
pub(crate) async fn stop(node: &Node) {
    if node.leadership.is_stopping() {
        return;
    }
    node.leadership.stop();
    if let Some((reign, (cause, successor @ Some(_)))) = node.own_reign().zip(verdict(node)) {
        report(node, cause, successor);
        resign(node, Resignation { reign, successor }).await;
    }
}

fn verdict(node: &Node) -> Option<(Cause, Option<NodeId>)> {
    let is_stopping = node.leadership.is_stopping();
    judge(node.id(), &node.status(), is_stopping, &node.membership()?, &node.survey(), node.config.timing.slow_disk())
}

/// Why this leader should resign, and for whom.
fn judge(
    me: NodeId,
    own: &Status,
    is_stopping: bool,
    membership: &Membership,
    survey: &Survey,
    slow_disk: Duration,
) -> Option<(Cause, Option<NodeId>)> {
    let has_quorum =
        |node: NodeId, status: &Status| is_quorum(membership, |id, _| id == node || status.linked.contains(&id));
    let others = membership.voter_ids().filter_map(|id| Some((id, survey.status(id)?)));
    let mut candidates: Vec<_> =
        others.filter(|(id, status)| status.stands && status.has_space && has_quorum(*id, status)).collect();
    candidates.sort_by_key(|(id, status)| {
        (status.disk_delay >= slow_disk, Reverse(status.linked.len()), Reverse(status.last), *id)
    });
    let best = candidates.first();
    if !has_quorum(me, own) && !is_stopping {
        return Some((Cause::NoQuorum, best.map(|(id, _)| *id)));
    }
    let (successor, theirs) = *best?;
    let cause = if is_stopping {
        Cause::Stopping
    } else if !own.has_space {
        Cause::FullDisk
    } else if own.disk_delay >= slow_disk.max(theirs.disk_delay * DISK_ADVANTAGE) {
        Cause::SlowDisk
    } else if theirs.linked.len() > own.linked.len() && theirs.disk_delay < slow_disk {
        Cause::PartialPartition
    } else {
        return None;
    };
    Some((cause, Some(successor)))
}

fn report(node: &Node, cause: Cause, successor: Option<NodeId>) {
    *node.events.resignations.lock().entry(cause).or_default() += 1;
    if cause == Cause::Stopping {
        tracing::info!(successor, "users: handing over the leadership before stopping");
    } else {
        let disk_delay_ms = node.progress.disk.delay().as_millis() as u64;
        tracing::warn!(cause = cause.as_str(), successor, disk_delay_ms, "users: this node gives up the leadership");
    }
}

async fn resign(node: &Node, resignation: Resignation) {
    let timing = node.config.timing;
    let Resignation { reign, successor } = resignation;
    if let Some(successor) = successor {
        node.leadership.pause(reign);
        let has_all =
            || node.metrics().is_none_or(|metrics| matched_index(&metrics, successor) >= metrics.last_log_index);
        wait(timing.heartbeat, has_all).await;
    }
    node.leadership.resign(resignation);
    node.probes.hurry.notify_one();
    // A leader that cannot be called learns of its successor only from the responses to its probes.
    let is_replaced = || {
        let survey = node.survey();
        let mut statuses = survey.peers.keys().filter_map(|id| survey.status(*id));
        let is_followed = |vote: Option<Reign>| vote > Some(reign);
        node.leadership.heard(timing.election.1).is_some_and(|heard| is_followed(Some(Reign::by(&heard.vote))))
            || statuses.any(|status| status.has_leader && is_followed(status.vote))
    };
    wait(2 * timing.election.1, is_replaced).await;
    node.leadership.resume();
}

async fn wait(limit: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + limit;
    while !condition() && Instant::now() < until {
        sleep(POLL).await;
    }
}
