//! The plugin: offers the import, and starts the management API and the topic hooks if they are configured.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use async_trait::async_trait;
use ciqadamq_core::{
    AccessRules, AuthBackends, ClusterParts, Health, InternalServices, LoopbackUsers, PasswordHashing, PasswordLogins,
    Pattern, RABBITMQ_IMPORT_SERVICE, SessionControl, UserDirectory, watched,
};
use ciqadamq_gate::{ProxyProtocol, ServerTls};
use ciqadamq_http::OpenRequests;
use ciqadamq_memory_pool::MemoryPool;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::hook::Register;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::accounts::Accounts;
use crate::{hooks, management};

const NAME: &str = env!("CARGO_PKG_NAME");

/// The plugin's settings.
#[derive(Debug, Clone)]
pub struct RabbitmqConfig {
    /// `rabbitmq.compatible`
    pub compatible: bool,
    /// `rabbitmq.default_vhost`
    pub default_vhost: String,
    /// `rabbitmq.management_addr`
    pub management_addr: Option<SocketAddr>,
    /// `rabbitmq.userid_pattern`
    pub userid_pattern: Option<Pattern>,
    /// Whether this node enforces permissions. An import is refused otherwise.
    pub has_acl: bool,
    /// The MQTT and AMQP listeners, by RabbitMQ's protocol names.
    pub listeners: Vec<(&'static str, SocketAddr)>,
    /// The largest payload that the management API publishes, in bytes.
    pub payload_bytes_max: usize,
    /// `mqtt.allow_control_characters`
    pub allow_control_characters: bool,
    /// The broker's version.
    pub version: &'static str,
}

/// The transport and limits of the management API.
#[derive(Debug, Clone)]
pub struct ManagementListener {
    /// With this, the API serves only HTTPS.
    pub tls: Option<ServerTls>,
    /// The addresses that must send a PROXY header, which names the client.
    pub proxy_protocol: ProxyProtocol,
    /// `rabbitmq.management_max_connections`
    pub max_connections: usize,
    /// `rabbitmq.management_max_connections_per_address`
    pub max_connections_per_address: usize,
    /// What the API reports of this node.
    pub node: NodeFacts,
}

/// Settings of the node that the plugin reports or follows.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// The certificate files of the TLS listeners.
    pub certificates: Vec<PathBuf>,
    /// `mqtt.max_connections`; 0 is no limit.
    pub connections_max: usize,
    /// `auth_http.backends`. `None` without an authentication service.
    pub auth_backends: Option<AuthBackends>,
    /// The number of configured nodes.
    pub cluster_size: usize,
    /// `rabbitmq.default_queue_type` is `quorum`.
    pub has_quorum_default: bool,
    /// `rabbitmq.quorum_delivery_limit`
    pub quorum_delivery_limit: u32,
    /// `rabbitmq.count_republished_deaths`
    pub counts_republished_deaths: bool,
    /// `rabbitmq.loopback_users`
    pub loopback_users: LoopbackUsers,
    /// `rabbitmq.sparkplug`
    pub sparkplug: bool,
}

/// What the plugin works with.
pub struct RabbitmqDeps {
    /// The users.
    pub directory: Arc<dyn UserDirectory>,
    /// Hashes new passwords.
    pub passwords: Arc<dyn PasswordHashing>,
    /// Checks passwords.
    pub logins: Arc<dyn PasswordLogins>,
    /// Lists and closes connections.
    pub sessions: Arc<dyn SessionControl>,
    /// Judges messages that are published over HTTP.
    pub rules: Arc<AccessRules>,
    /// The node's readiness.
    pub health: Arc<Health>,
    /// The replicated logs, for the quorum check.
    pub cluster: Arc<ClusterParts>,
    /// Limits the memory of the requests on their way in.
    pub memory_pool: Arc<MemoryPool>,
    /// Lets the launcher end the requests before the logs.
    pub requests: OpenRequests,
}

/// The state that the import and the management API share.
pub(crate) struct App {
    pub(crate) scx: ServerContext,
    pub(crate) config: RabbitmqConfig,
    pub(crate) listener: ManagementListener,
    pub(crate) deps: RabbitmqDeps,
    pub(crate) accounts: Accounts,
    pub(crate) rates: management::Rates,
    pub(crate) started: Instant,
}

/// Registers and starts the plugin. Fails if the management API's address is not available.
pub async fn register(
    scx: &ServerContext,
    config: RabbitmqConfig,
    listener: ManagementListener,
    deps: RabbitmqDeps,
    services: &InternalServices,
) -> Result<()> {
    let accounts = Accounts::new(&deps, config.userid_pattern.clone());
    let app = Arc::new(App {
        scx: scx.clone(),
        config,
        listener,
        deps,
        accounts,
        rates: Default::default(),
        started: Instant::now(),
    });
    services.offer(RABBITMQ_IMPORT_SERVICE, app.clone());
    let factory = move || -> DynPluginResult {
        let hooks = app.scx.extends.hook_mgr().register();
        let plugin = RabbitmqPlugin { app: app.clone(), hooks, server: JoinSet::new() };
        Box::pin(async move { Ok(Box::new(plugin) as DynPlugin) })
    };
    scx.plugins.register(NAME, true, false, factory).await
}

#[derive(Plugin)]
struct RabbitmqPlugin {
    app: Arc<App>,
    hooks: Box<dyn Register>,
    server: JoinSet<()>,
}

#[async_trait]
impl Plugin for RabbitmqPlugin {
    async fn init(&mut self) -> Result<()> {
        if self.app.config.compatible {
            hooks::add(&*self.hooks, self.app.listener.node.sparkplug).await;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        if let Some(addr) = self.app.config.management_addr {
            let listener = management::bind(addr, &self.app.listener).await;
            let listener = listener.with_context(|| format!("rabbitmq.management_addr: cannot listen on {addr}"))?;
            info!(addr = %listener.local_addr(), "RabbitMQ management API listens");
            self.server.spawn(watched("the RabbitMQ management API", management::serve(self.app.clone(), listener)));
            self.server.spawn(watched("the rates of queues", management::measure_rates(self.app.clone())));
        }
        self.hooks.start().await;
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        if self.app.config.compatible {
            warn!(
                plugin = NAME,
                "this plugin cannot be stopped: subscriptions depend on it; set rabbitmq.compatible = false instead"
            );
            return Ok(false);
        }
        self.server.shutdown().await;
        Ok(true)
    }
}
