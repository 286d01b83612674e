//! Starts a broker from its configuration. [`start`] gives the order of the steps, and each step has its own file.

mod amqp;
mod api;
mod backup;
mod cluster;
pub mod data_directory;
mod hooks;
#[cfg(feature = "bridge-kafka")]
mod kafka;
mod open;
mod peers;
mod plugins;
mod rabbitmq;
mod secrets;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use anyhow::Context as _;
use ciqadamq_auth::{AuthConfig, HashPool};
use ciqadamq_broker::ResourceMonitor;
use ciqadamq_certificates::Certificates;
use ciqadamq_cli::Listeners;
use ciqadamq_cluster::LoopbackPorts;
use ciqadamq_config::Config;
use ciqadamq_config::settings::{has_acl, http_backends};
use ciqadamq_core::{AccessRules, ClusterParts, Condition, Health, InternalServices, Peers, Principals};
use ciqadamq_http_groups::HttpGroups;
use ciqadamq_memory_pool::MemoryPool;
use ciqadamq_peers::Rotation;
use ciqadamq_rest::OpenRequests;
use ciqadamq_secrets::Secrets;
use ciqadamq_session_log::SessionLog;
use ciqadamq_user_store::ReplicatedUsers;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use tokio::task::JoinSet;

use crate::drain::Running;
use crate::restart::lost::{lost, unless};

/// The condition of readiness that stands for the MQTT listeners.
const LISTENERS: &str = "listeners";
const NOT_OPEN: &str = "not open yet";
const AWAITING_MEMBERS: &str = "not open until all nodes have started, so that the HTTP groups miss no message";
const MISSING_QUEUE: &str = "the queue of a bridge does not exist yet; the bridge misses messages until it does";

/// The parts of a broker that the steps of its start share.
struct Node<'a> {
    config: &'a Config,
    metrics: Registry,
    health: Arc<Health>,
    principals: Arc<Principals>,
    rules: Arc<AccessRules>,
    /// The services that other nodes can call. Each part adds its own.
    internal: Arc<InternalServices>,
    /// The replicated parts, for the cluster status. Each is added when it is created.
    parts: Arc<ClusterParts>,
    secrets: Arc<Secrets>,
    rotation: Option<Arc<Rotation>>,
    rotation_tasks: Option<JoinSet<()>>,
    peers: Arc<dyn Peers>,
    certificates: Arc<Certificates>,
    auth: AuthConfig,
    pool: Arc<HashPool>,
    memory_pool: Arc<MemoryPool>,
    requests: OpenRequests,
    users: Arc<ReplicatedUsers>,
    log: Arc<SessionLog>,
    scx: ServerContext,
    /// The addresses that are bound so far.
    listeners: Listeners,
    /// Set in a cluster, until [`Self::prepare_cluster`] takes them.
    loopback_ports: Option<LoopbackPorts>,
}

/// Starts the broker. A node of a cluster waits for the others, for as long as it takes.
pub async fn start(config: &Config) -> anyhow::Result<Running> {
    ciqadamq_core::set_mqtt_exchange(&config.rabbitmq.mqtt_exchange);
    // Everything that can fail to open is opened before anything runs.
    let (mut node, mut gate, old_store) = Node::open(config).await?;
    let reload_failed = crate::reload::failure_gauge(&node.metrics)?;
    let broker = node.register_connections().await.context("ciqadamq-connection")?;
    let connections = broker.connections().clone();
    let hash_bytes = u64::from(node.auth.params.m_cost) << 10;
    let monitor = ResourceMonitor::start(connections.clone(), config.limits.memory_bytes, hash_bytes, &node.metrics)?;
    let cluster = node.prepare_cluster()?;
    let backup_age = node.open_backup_age();
    let backups = node.offer_backup(connections.clone(), backup_age.clone());
    // Nodes find each other through the API, and `/ready` says what this one waits for.
    let rest = node.open_api(connections.clone()).await?;
    node.secrets.watch();
    let membership = match &cluster {
        Some(cluster) => node.join(cluster, &broker).await?,
        None => broker.alone()?,
    };
    let plugins = node.register_plugins(&broker).await?;
    let bridges = Arc::new(connections.bridges());
    #[cfg(feature = "bridge-kafka")]
    node.register_kafka(&bridges).await?;
    let http_groups = HttpGroups::start(http_backends(config)?, &bridges, node.secrets.clone(), &node.metrics)?;
    if let Some(gate) = &mut gate {
        node.register_amqp(&connections, gate).await.context("ciqadamq-amqp")?;
    }
    let from_plugins = ciqadamq_broker::Plugins {
        admission: plugins.auth.clone().map(|auth| auth as _),
        filter_cache: plugins.filter_cache,
        shortcuts: node.hook_shortcuts(plugins.acl),
        // A node without an AMQP listener may lead too.
        annex_reader: Some(Arc::new(ciqadamq_amqp::StoredMessages)),
        dropped: plugins.dropped,
    };
    let restored = async {
        node.users.caught_up().await;
        broker.restore(membership, plugins.store, from_plugins, old_store).await.context("restoring sessions")?;
        plugins.retained.as_ref().inspect(|keeper| keeper.settle());
        if let Some(cluster) = &cluster {
            cluster.works().await;
            cluster.start_forwarding(connections.frame_handler()).await;
        }
        node.health.set(LISTENERS, Condition::Unmet(AWAITING_MEMBERS.into()));
        bridges.until_declarable().await;
        node.health.set(LISTENERS, Condition::Unmet(NOT_OPEN.into()));
        node.await_restore(backups, bridges.clone()).await;
        if !bridges.start().await && !node.health.awaits_restore() {
            tracing::warn!("{MISSING_QUEUE}");
        }
        anyhow::Ok(())
    };
    unless(lost(cluster.as_ref()), restored).await??;
    backup_age.watch(config.backup_max_age_secs);
    let gate = gate.map(|gate| connections.serve(gate));
    crate::listeners::record(config, &node.listeners);
    node.health.set(LISTENERS, Condition::Met);
    let has_retainer = !node.logs_retained();
    let Node { health, log, users, secrets, rules, certificates, rotation_tasks, listeners, requests, .. } = node;
    Ok(Running {
        health,
        connections,
        bridges,
        http_groups,
        auth: plugins.auth,
        gate,
        rest,
        requests,
        listeners,
        log,
        has_retainer,
        users,
        secrets,
        rules,
        certificates,
        backup_age,
        reload_failed,
        cluster,
        _monitor: monitor,
        _rotation_tasks: rotation_tasks,
    })
}

impl Node<'_> {
    /// Whether one of our plugins starts.
    fn starts(&self, name: &str) -> bool {
        self.config.plugins.starts(name, true)
    }
}
