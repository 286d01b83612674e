//! The plugin, which starts the supervision of `rmqtt-cluster-raft`.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::watched;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use serde_json::json;
use tracing::{info, warn};

use crate::cluster::Cluster;
use crate::raft_plugin;
use crate::wire::Phase;

const NAME: &str = env!("CARGO_PKG_NAME");

/// Registers and starts the plugin.
///
/// Must come after `rmqtt-cluster-raft` has started, if that runs. It adds no hooks and wraps nothing.
pub async fn register(scx: &ServerContext, cluster: Arc<Cluster>) -> Result<()> {
    scx.plugins
        .register(NAME, true, false, move || -> DynPluginResult {
            let cluster = cluster.clone();
            Box::pin(async move { Ok(Box::new(ClusterPlugin { cluster }) as DynPlugin) })
        })
        .await
}

#[derive(Plugin)]
struct ClusterPlugin {
    cluster: Arc<Cluster>,
}

#[async_trait]
impl Plugin for ClusterPlugin {
    async fn start(&mut self) -> Result<()> {
        let member = &self.cluster.member;
        if member.config.has_plugin {
            member.liveness.set_phase(Phase::Running);
            raft_plugin::supervise(&self.cluster);
        } else {
            tokio::spawn(watched("the quorum", member.clone().watch_quorum()));
        }
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "this plugin cannot be stopped while the node is part of the cluster");
        Ok(false)
    }

    async fn attrs(&self) -> serde_json::Value {
        let views = self.cluster.member.liveness.views();
        let nodes: serde_json::Map<_, _> = views
            .iter()
            .map(|(node, view)| {
                let phase = view.alive().map(|state| format!("{:?}", state.phase).to_lowercase());
                (node.to_string(), json!(phase.unwrap_or_else(|| "dead".into())))
            })
            .collect();
        json!({
            "leader": self.cluster.member.liveness.own().leader,
            "nodes": nodes,
            "messages_waiting": self.cluster.links.waiting(),
        })
    }
}
