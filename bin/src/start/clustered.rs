//! A node of a cluster: rmqtt runs the connections, and our plugins wrap its session table.

mod clients;
mod plugins;

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_auth::{EnginePeer, Sessions};
use ciqadamq_cluster::{AllSessions, Cluster, ClusterConfig, ClusterDeps, ClusterMetrics, RoutesPart};
use ciqadamq_gate::Gate;
use ciqadamq_session_store::Store;

use super::{Node, has_acl};
use crate::drain::Running;
use crate::engine::Listeners;
use crate::lost::{Lost, lost, unless};
use crate::{official, restart, settings};

struct Member<'a> {
    node: Node<'a>,
    sessions: Arc<Sessions>,
    cluster: Arc<Cluster>,
}

impl Node<'_> {
    /// Joins or forms the cluster, which waits for the other nodes, and then serves clients.
    pub(super) async fn start_clustered(
        self,
        settings: ClusterConfig,
        gate: Option<Gate>,
        store: Option<Arc<Store>>,
    ) -> anyhow::Result<Running> {
        let listeners = Listeners::bind(&self.config.mqtt, gate.is_some(), has_acl(self.config))?;
        let sessions =
            Arc::new(Sessions::new(self.scx.clone(), self.principals.clone(), gate.as_ref().map(engine_peer)));
        let deps = ClusterDeps {
            peers: self.peers.clone(),
            health: self.health.clone(),
            sessions: sessions.clone(),
            users: self.users.clone(),
            directory: self.users.clone(),
            credentials: settings::credentials(&self.secrets),
        };
        let cluster = Cluster::new(self.scx.clone(), settings, deps, ClusterMetrics::new(&self.metrics)?);
        if store.as_deref().is_some_and(Store::has_sessions) {
            cluster.has_sessions();
        }
        // Before the cluster: nodes find each other through the API, and `/ready` says what is waited for.
        let rest = self.open_api(Arc::new(AllSessions(cluster.clone()))).await?;
        // Tokens rotate while this node waits for its cluster, too.
        self.secrets.watch();
        let member = Member { node: self, sessions, cluster };
        member.join().await?;
        // Ours after the official ones: the guard of client ids goes in front of whatever they put into the engine.
        official::register(&member.node.scx, member.node.config).await?;
        let plugins = member.register_plugins(store.clone()).await?;
        member.unless_lost(member.cluster.works()).await?;
        member.let_clients_in(gate, listeners, store, plugins, rest).await
    }
}

impl Member<'_> {
    async fn join(&self) -> anyhow::Result<()> {
        let Self { node, cluster, .. } = self;
        node.internal.offer(ciqadamq_cluster::SERVICE, cluster.clone());
        node.parts.enter(ciqadamq_cluster::PART, Arc::new(RoutesPart(cluster.clone())));
        cluster.listen(node.config.cluster.grpc_laddr, node.config.cluster.raft_laddr).await?;
        cluster.form(node.users.caught_up()).await?;
        restart::arm();
        if let Err(error) = official::register_cluster(&node.scx).await {
            // The leader may have died in this very moment; what the plugin has begun cannot be undone.
            return Err(Lost(format!("{error:#}")).into());
        }
        // The innermost wrapper of the routing plugin's session table.
        #[cfg(target_os = "linux")]
        if node.starts("ciqadamq-delivery") {
            let sessions = self.sessions.clone();
            let connections = move |id: &_| sessions.connection(id).map(|end| (end.local_port, end.peer));
            let registered = ciqadamq_delivery::register(&node.scx, Arc::new(connections), &node.metrics).await;
            registered.context("ciqadamq-delivery")?;
        }
        ciqadamq_cluster::register(&node.scx, cluster.clone()).await.context("ciqadamq-cluster")
    }

    /// Waits, unless it turns out meanwhile that only a new process helps.
    async fn unless_lost<T>(&self, what: impl Future<Output = T>) -> Result<T, Lost> {
        unless(lost(Some(&self.cluster)), what).await
    }
}

/// Where the engine sees a client that came through the gate.
fn engine_peer(gate: &Gate) -> EnginePeer {
    let peers = gate.engine_peers();
    Arc::new(move |client| peers.engine_peer(client))
}
