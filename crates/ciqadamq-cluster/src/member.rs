//! The state that all tasks of this node share.

use std::net::SocketAddr;
use std::sync::Arc;

use ciqadamq_core::{ClusterPart, Condition, Health, NodeId, Peers, Secret, UserDirectory};
use ciqadamq_gate::{ClientTls, ServerTls};
use rmqtt::context::ServerContext;
use tokio::sync::watch;

use crate::config::ClusterConfig;
use crate::liveness::Liveness;
use crate::metrics::ClusterMetrics;
use crate::raft_plugin::loopback::Reservation;
use crate::raft_plugin::raft_guard::RaftGuard;
use crate::raft_plugin::watch::RoutingHealth;
use crate::wire::Participation;

/// The readiness condition of the routing cluster.
pub(crate) const CONDITION: &str = "routes";

/// The other parts of the broker that the cluster uses.
pub struct ClusterDeps {
    /// Calls the other nodes.
    pub peers: Arc<dyn Peers>,
    /// Receives the readiness conditions.
    pub health: Arc<Health>,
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
    pub raft_guard: Arc<RaftGuard>,
    pub liveness: Arc<Liveness>,
    pub metrics: ClusterMetrics,
    pub verdict: watch::Sender<RoutingHealth>,
    /// The reason for a restart. Unlike the verdict, it is never cleared.
    pub restart: watch::Sender<Option<String>>,
}

impl Member {
    /// `raft` is the loopback port for the plugin's raft.
    pub fn new(
        scx: ServerContext,
        config: ClusterConfig,
        deps: ClusterDeps,
        metrics: ClusterMetrics,
        tls: Option<(ServerTls, ClientTls)>,
        raft: Reservation,
    ) -> Self {
        let others: Vec<_> = config.nodes.iter().copied().filter(|node| *node != config.node).collect();
        let liveness = Arc::new(Liveness::new(deps.peers.clone(), deps.users.clone(), config.node, &others));
        if !config.has_plugin {
            liveness.update(|state| {
                state.participation = Participation::Detached;
                state.lacks_plugin = true;
            });
        }
        let raft_guard = Arc::new(RaftGuard::new(&config.raft, raft));
        deps.health.set(CONDITION, Condition::Unmet("cluster discovery has not started yet".into()));
        let verdict = watch::Sender::new(RoutingHealth::Waits("starting".into()));
        Self {
            scx,
            config,
            others,
            deps,
            tls,
            raft_guard,
            liveness,
            metrics,
            verdict,
            restart: watch::Sender::new(None),
        }
    }

    /// The voters of the user directory, or all configured nodes while those are unknown.
    pub fn members(&self) -> Vec<NodeId> {
        let voters = self.deps.users.raft().voters;
        if voters.is_empty() { self.config.nodes.clone() } else { voters }
    }

    /// Opens the raft's port to the address from which a node has just authenticated.
    pub(crate) fn note_authenticated(&self, node: NodeId, boot: u64, peer: SocketAddr) {
        self.raft_guard.trust(node, boot, peer.ip());
    }

    pub fn verdict(&self) -> RoutingHealth {
        self.verdict.borrow().clone()
    }

    /// Whether the routes have a leader that responds. A proposal at any other time makes the plugin cache the old
    /// leader for 5 s.
    pub(crate) fn has_leader(&self) -> bool {
        matches!(self.verdict(), RoutingHealth::Works { leader } if !self.liveness.is_silent(leader))
    }
}
