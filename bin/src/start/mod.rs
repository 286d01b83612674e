//! From a configuration to a broker that takes clients: [`start`] is the order, and each step has a file.

mod api;
mod clustered;
mod open;
mod plugins;
mod single;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ciqadamq_auth::{AuthConfig, HashPool};
use ciqadamq_core::{AccessRules, ClusterParts, Health, InternalServices, Peers, Principals};
use ciqadamq_secrets::Secrets;
use ciqadamq_user_store::ReplicatedUsers;
use prometheus::Registry;
use rmqtt::context::ServerContext;

use crate::config::Config;
use crate::drain::Running;
use crate::settings;

/// The condition of readiness that stands for the MQTT listeners.
const LISTENERS: &str = "listeners";

/// What the parts of a broker need of each other while it starts.
struct Node<'a> {
    config: &'a Config,
    metrics: Registry,
    health: Arc<Health>,
    principals: Arc<Principals>,
    rules: Arc<AccessRules>,
    /// what other nodes may ask of this one; parts enter themselves
    internal: Arc<InternalServices>,
    /// what it shows of the cluster; the same
    parts: Arc<ClusterParts>,
    secrets: Arc<Secrets>,
    peers: Arc<dyn Peers>,
    auth: AuthConfig,
    pool: Arc<HashPool>,
    users: Arc<ReplicatedUsers>,
    scx: ServerContext,
}

/// Starts the broker. A node of a cluster waits for the others, for as long as it takes.
pub async fn start(config: &Config) -> anyhow::Result<Running> {
    // What can be refused is opened before anything runs.
    let (node, gate, store) = Node::open(config).await?;
    match settings::cluster(config) {
        None => node.start_single(gate, store).await,
        Some(cluster) => node.start_clustered(cluster, gate, store).await,
    }
}

impl Node<'_> {
    /// Whether one of our plugins starts.
    fn starts(&self, name: &str) -> bool {
        self.config.plugins.starts(name, true)
    }
}

/// Whether the access rule is in force.
fn has_acl(config: &Config) -> bool {
    let starts = |name: &str| config.plugins.starts(name, true);
    config.acl.enabled && !config.auth.disabled && starts("ciqadamq-auth") && starts("ciqadamq-topic-acl")
}
