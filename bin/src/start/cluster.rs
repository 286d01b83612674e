//! Joins the routing cluster.

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_broker::{Membership, Start};
use ciqadamq_cluster::{Cluster, ClusterDeps, ClusterMetrics, RoutesPart};
use ciqadamq_config::{official, settings};

use super::Node;
use crate::restart;
use crate::restart::lost::Lost;

impl Node<'_> {
    /// Offers the cluster's service to the other nodes, or returns `None` outside a cluster. Nothing runs yet.
    pub(super) fn prepare_cluster(&mut self) -> anyhow::Result<Option<Arc<Cluster>>> {
        let Some((config, ports)) = settings::cluster(self.config).zip(self.loopback_ports.take()) else {
            return Ok(None);
        };
        let deps = ClusterDeps {
            peers: self.peers.clone(),
            health: self.health.clone(),
            users: self.users.clone(),
            directory: self.users.clone(),
            credentials: match self.rotation.clone() {
                Some(rotation) => Arc::new(move || rotation.accepted()),
                None => settings::credentials(&self.secrets),
            },
        };
        let tls = self.certificates.api.clone().zip(self.certificates.links.clone());
        let metrics = ClusterMetrics::new(&self.metrics)?;
        let has_raft = config.has_plugin;
        let cluster = Cluster::new(self.scx.clone(), config, deps, metrics, tls, ports);
        self.internal.offer(ciqadamq_cluster::SERVICE, cluster.clone());
        if has_raft {
            self.parts.enter(ciqadamq_cluster::PART, Arc::new(RoutesPart(cluster.clone())));
        }
        Ok(Some(cluster))
    }

    /// Waits for the other nodes, and starts rmqtt-cluster-raft unless it is off.
    pub(super) async fn join(&self, cluster: &Arc<Cluster>, broker: &Start) -> anyhow::Result<Membership> {
        cluster.listen(self.config.cluster.grpc_laddr, self.config.cluster.raft_laddr).await?;
        // The session log forms only among nodes of this version, which keeps a mixed cluster out of the routes too.
        cluster
            .form(async {
                self.users.caught_up().await;
                self.log.joined().await;
            })
            .await?;
        restart::arm();
        if !self.starts(official::CLUSTER) {
            ciqadamq_cluster::register(&self.scx, cluster.clone()).await.context("ciqadamq-cluster")?;
            let clients = cluster.grpc_clients().await?;
            return Ok(broker.join_cluster_without_raft(cluster.take_routing().await, clients).await);
        }
        if let Err(error) = official::register_cluster(&self.scx).await {
            // The leader may have just died, and the plugin cannot start a second time.
            return Err(Lost(format!("{error:#}")).into());
        }
        ciqadamq_cluster::register(&self.scx, cluster.clone()).await.context("ciqadamq-cluster")?;
        Ok(broker.join_cluster(cluster.take_routing().await).await)
    }
}
