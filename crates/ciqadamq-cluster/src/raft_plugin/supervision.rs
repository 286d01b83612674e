//! The loop that checks the plugin's raft, reports its state, and detaches or restarts the node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{Condition, NodeId, RaftRole};
use ciqadamq_os::ticks::sleep_to_tick;
use tracing::{info, warn};

use super::fallback::{self, Fallback};
use super::raft_port;
use super::watch::{RoutingHealth, Watch};
use crate::member::{CONDITION, Member};
use crate::wire::{Participation, Phase};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The interval while the routing cluster does not work, so that the node is ready soon after an election.
const RECHECK_EVERY: Duration = Duration::from_millis(100);

impl Member {
    /// Checks the routing cluster for as long as the process runs.
    pub(crate) async fn supervise(self: Arc<Self>) {
        let mut watch = Watch::default();
        let mut fallback = Fallback::default();
        loop {
            let leader = self.raft_leader().await;
            self.liveness.update(|state| state.leader = leader);
            let members = self.members();
            let views = self.liveness.views();
            let mut verdict = watch.look(&members, leader, &views, Instant::now());
            if !self.is_removed() {
                if let RoutingHealth::Restart(why) = &verdict {
                    self.detach(why).await;
                }
                verdict = fallback.revise(verdict, &self.liveness.own(), &members, &views, Instant::now());
            }
            self.note(verdict);
            self.pause().await;
        }
    }

    /// Replaces [`Self::supervise`] on a node that does not run the plugin.
    pub(crate) async fn watch_quorum(self: Arc<Self>) {
        loop {
            self.note(fallback::without_plugin(&self.liveness.own(), &self.members(), &self.liveness.views()));
            self.pause().await;
        }
    }

    async fn pause(&self) {
        let is_settled = self.has_leader() || self.verdict() == RoutingHealth::Direct;
        sleep_to_tick(if is_settled { CHECK_EVERY } else { RECHECK_EVERY }).await;
    }

    /// Whether this node is out of the user directory, and not only waiting for its log to run again.
    fn is_removed(&self) -> bool {
        let users = self.deps.users.raft();
        users.role == RaftRole::Out && users.problem.is_none()
    }

    /// The leader as this node's raft knows it, or 0.
    async fn raft_leader(&self) -> NodeId {
        if self.liveness.own().is_detached() {
            return 0;
        }
        // The engine lends its `Shared` only under this read lock.
        let status = self.scx.extends.shared().await.health_status().await;
        status.ok().filter(|status| status.running).and_then(|status| status.leader_id).unwrap_or(0)
    }

    /// Leaves the raft for the rest of this process. If that fails, the request for a restart stands.
    pub async fn detach(&self, reason: &str) {
        if self.liveness.own().phase != Phase::Running {
            return;
        }
        if let Err(error) = raft_port::close(self.raft_guard.plugin) {
            warn!(error = format!("{error:#}"), "cannot leave the routing raft");
            return;
        }
        self.raft_guard.close().await;
        warn!(reason, "left the routing raft; this node rejoins it at its next start");
        self.liveness.update(|state| {
            state.participation = Participation::Detached;
            state.phase = Phase::Outside;
            state.leader = 0;
        });
    }

    fn note(&self, verdict: RoutingHealth) {
        let condition = match &verdict {
            RoutingHealth::Works { .. } | RoutingHealth::Direct => Condition::Met,
            RoutingHealth::Degraded(why) => Condition::Degraded(format!("serving from direct announcements: {why}")),
            RoutingHealth::Waits(why) | RoutingHealth::Restart(why) => Condition::Unmet(why.clone()),
        };
        self.deps.health.set(CONDITION, condition);
        self.metrics.note(&verdict);
        if self.verdict.send_replace(verdict.clone()) == verdict {
            return;
        }
        match verdict {
            RoutingHealth::Works { leader } => info!(leader, "the routing cluster is available"),
            RoutingHealth::Direct => info!("serving from direct announcements; rmqtt-cluster-raft is off on a node"),
            RoutingHealth::Degraded(why) => {
                warn!(reason = why, "routes are degraded; serving from direct announcements")
            }
            RoutingHealth::Waits(why) => warn!(reason = why, "the routing cluster is unavailable"),
            RoutingHealth::Restart(why) => self.request_restart(why),
        }
    }

    pub(crate) fn request_restart(&self, reason: String) {
        warn!(reason, "the routing cluster requires a restart of this process");
        self.restart.send_replace(Some(reason));
    }
}
