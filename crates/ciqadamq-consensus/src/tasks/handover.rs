//! Passes the leadership to another node.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use openraft::LogIdOptionExt as _;
use tokio::time::{sleep, timeout};

use super::Host;
use crate::leadership::{Handover, StepDown};
use crate::{Metrics, matched_index};

/// How long the leader waits for a successor to receive the last entries.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
const DRAIN_POLL: Duration = Duration::from_millis(1);
/// The leader resumes if no other node has taken over by then.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Ends a handover when it is dropped.
struct HandingOver<'a, H: Host>(&'a H);

/// Steps down whenever another node would serve the majority better.
pub async fn run_handovers(host: Arc<impl Host>) {
    loop {
        host.signals().handover.notified().await;
        let _only = host.signals().handing_over.lock().await;
        if host.leadership().may_hand_over() {
            step_down(&*host).await;
        }
    }
}

/// Keeps this node from leading from now on, and hands over if it leads.
pub async fn retire(host: &impl Host) {
    let _only = host.signals().handing_over.lock().await;
    if host.leadership().stop() {
        step_down(host).await;
    }
}

async fn step_down(host: &impl Host) {
    let own = host.observe();
    let Some(Handover { reason, successors }) = host.leadership().begin_handover(&own) else { return };
    let _resume = HandingOver(host);
    if !matches!(reason, StepDown::SlowDisk | StepDown::Stalled) {
        // The check below decides whether the successor has enough.
        let _ = timeout(DRAIN_TIMEOUT, drain(host, &successors)).await;
    }
    let Some(metrics) = metrics(host) else { return };
    let best = successors.iter().map(|node| (matched_index(&metrics, *node), *node)).max();
    let Some((_, successor)) = best.filter(|(matched, _)| *matched >= metrics.last_applied.index()) else { return };
    let Some(member) = metrics.membership_config.membership().get_node(&successor) else { return };

    host.report_step_down(&own, reason, successor);
    host.leadership().resign(own.status.vote, reason, successor);
    host.signals().request_review();
    // This node may be unable to follow its successor, so it cannot tell whether the handover has failed.
    let _ = timeout(TAKEOVER_TIMEOUT, host.transfer_to((successor, member.incarnation))).await;
}

/// Waits until all entries are committed and one of these nodes has them.
async fn drain(host: &impl Host, successors: &[NodeId]) {
    loop {
        let has_all = metrics(host).is_none_or(|metrics| {
            successors.iter().any(|node| matched_index(&metrics, *node) >= metrics.last_log_index)
        });
        if has_all && !host.observe().delays.is_busy {
            return;
        }
        sleep(DRAIN_POLL).await;
    }
}

fn metrics(host: &impl Host) -> Option<Metrics> {
    host.running_raft().map(|raft| raft.metrics().borrow().clone())
}

impl<H: Host> Drop for HandingOver<'_, H> {
    fn drop(&mut self) {
        self.0.leadership().end_handover();
    }
}
