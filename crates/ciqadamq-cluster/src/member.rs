//! The state that all tasks of this node share, and the supervision loop that keeps it current.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_core::{ClusterPart, Condition, Health, NodeId, Peers, RaftRole, Secret, SessionControl, UserDirectory};
use ciqadamq_gate::{ClientTls, ServerTls};
use rmqtt::context::ServerContext;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config::ClusterConfig;
use crate::fallback::Fallback;
use crate::liveness::Liveness;
use crate::metrics::ClusterMetrics;
use crate::raft_guard::RaftGuard;
use crate::raft_port;
use crate::watch::{RoutingHealth, Watch};
use crate::wire::{Participation, Phase};

/// The readiness condition of the routing cluster.
pub(crate) const CONDITION: &str = "routes";
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The interval while the routing cluster does not work, so that the node is ready soon after an election.
const RECHECK_EVERY: Duration = Duration::from_millis(100);

/// The other parts of the broker that the cluster uses.
pub struct ClusterDeps {
    /// Calls the other nodes.
    pub peers: Arc<dyn Peers>,
    /// Receives the readiness conditions.
    pub health: Arc<Health>,
    /// The sessions of this node.
    pub sessions: Arc<dyn SessionControl>,
    /// The raft of the users. Only its members may join the routing cluster.
    pub users: Arc<dyn ClusterPart>,
    /// The user directory.
    pub directory: Arc<dyn UserDirectory>,
    /// Returns the nodes' current credential, and then the previous one if it is still accepted. The list is empty
    /// until the credential is known. It is called for each connection, because credentials rotate.
    pub credentials: Arc<dyn Fn() -> Vec<Secret> + Send + Sync>,
}

pub(crate) struct Member {
    pub scx: ServerContext,
    pub config: ClusterConfig,
    /// The other configured nodes.
    pub others: Vec<NodeId>,
    pub deps: ClusterDeps,
    /// With this, links in both directions must use TLS.
    pub tls: Option<(ServerTls, ClientTls)>,
    /// Without this, the plugin listens on the raft's port itself.
    pub raft_guard: Option<Arc<RaftGuard>>,
    pub liveness: Arc<Liveness>,
    pub metrics: ClusterMetrics,
    pub verdict: watch::Sender<RoutingHealth>,
    /// The reason for a restart. Unlike the verdict, it is never cleared.
    pub restart: watch::Sender<Option<String>>,
    /// This crate forwards the messages, not the plugin, so the node can serve without the raft.
    pub forwards: AtomicBool,
}

impl Member {
    pub fn new(scx: ServerContext, config: ClusterConfig, deps: ClusterDeps, metrics: ClusterMetrics) -> Self {
        let others: Vec<_> = config.nodes.iter().copied().filter(|node| *node != config.node).collect();
        let liveness = Arc::new(Liveness::new(deps.peers.clone(), deps.users.clone(), config.node, &others));
        deps.health.set(CONDITION, Condition::Unmet("cluster discovery has not started yet".into()));
        let verdict = watch::Sender::new(RoutingHealth::Waits("starting".into()));
        Self {
            scx,
            config,
            others,
            deps,
            tls: None,
            raft_guard: None,
            liveness,
            metrics,
            verdict,
            restart: watch::Sender::new(None),
            forwards: AtomicBool::new(false),
        }
    }

    /// The voters of the user directory, or all configured nodes while those are unknown.
    pub fn members(&self) -> Vec<NodeId> {
        let voters = self.deps.users.raft().voters;
        if voters.is_empty() { self.config.nodes.clone() } else { voters }
    }

    /// Where the plugin's raft listens.
    pub fn plugin_raft_addr(&self) -> SocketAddr {
        self.raft_guard.as_ref().map_or(self.config.raft.laddr, |guard| guard.plugin)
    }

    /// Opens the raft's port to the address from which a node has just authenticated.
    pub fn note_authenticated(&self, node: NodeId, boot: u64, peer: SocketAddr) {
        if let Some(guard) = &self.raft_guard {
            guard.trust(node, boot, peer.ip());
        }
    }

    /// Whether this node is out of the user directory, and not only waiting for its log to run again.
    fn is_removed(&self) -> bool {
        let users = self.deps.users.raft();
        users.role == RaftRole::Out && users.problem.is_none()
    }

    pub fn verdict(&self) -> RoutingHealth {
        self.verdict.borrow().clone()
    }

    /// Whether the routes have a leader that responds. A proposal at any other time makes the plugin cache the old
    /// leader for 5 s.
    pub fn has_leader(&self) -> bool {
        matches!(self.verdict(), RoutingHealth::Works { leader } if !self.liveness.is_silent(leader))
    }

    /// Checks the routing cluster for as long as the process runs.
    pub async fn supervise(self: Arc<Self>) {
        let mut watch = Watch::default();
        let mut fallback = Fallback::default();
        loop {
            let leader = self.raft_leader().await;
            self.liveness.update(|state| state.leader = leader);
            let members = self.members();
            let views = self.liveness.views();
            let mut verdict = watch.look(&members, leader, &views, Instant::now());
            if self.forwards.load(Ordering::Acquire) && !self.is_removed() {
                if let RoutingHealth::Restart(why) = &verdict {
                    self.detach(why).await;
                }
                verdict = fallback.revise(verdict, &self.liveness.own(), &members, &views, Instant::now());
            }
            self.note(verdict);
            tokio::time::sleep(if self.has_leader() { CHECK_EVERY } else { RECHECK_EVERY }).await;
        }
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
        if let Err(error) = raft_port::close(self.plugin_raft_addr()) {
            warn!(error = format!("{error:#}"), "cannot leave the routing raft");
            return;
        }
        if let Some(guard) = &self.raft_guard {
            guard.close().await;
        }
        warn!(reason, "left the routing raft; this node rejoins it at its next start");
        self.liveness.update(|state| {
            state.participation = Participation::Detached;
            state.phase = Phase::Outside;
            state.leader = 0;
        });
    }

    fn note(&self, verdict: RoutingHealth) {
        let condition = match &verdict {
            RoutingHealth::Works { .. } => Condition::Met,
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
            RoutingHealth::Degraded(why) => {
                warn!(reason = why, "routes are degraded; serving from direct announcements")
            }
            RoutingHealth::Waits(why) => warn!(reason = why, "the routing cluster is unavailable"),
            RoutingHealth::Restart(why) => self.request_restart(why),
        }
    }

    pub fn request_restart(&self, reason: String) {
        warn!(reason, "the routing cluster requires a restart of this process");
        self.restart.send_replace(Some(reason));
    }
}
