//! The plugin, and what its connections share.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{
    AccessRules, DeathReason, Exchanges, LineBudgets, LoopbackUsers, Provenance, QueueConnector, Queues, Rate,
    UserDirectory,
};
use ciqadamq_gate::Handler;
use ciqadamq_memory_pool::MemoryPool;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use rmqtt::types::Publish;
use tracing::warn;

use crate::client;
use crate::metrics::Metrics;

const NAME: &str = env!("CARGO_PKG_NAME");

/// The plugin's settings.
#[derive(Debug, Clone, Default)]
pub struct AmqpConfig {
    /// The virtual host of users who have no RabbitMQ permissions.
    pub default_vhost: String,
    /// `rabbitmq.compatible`, with which a login names its virtual host.
    pub compatible: bool,
    /// Whether the ACL is enabled. Without it, every user may do everything.
    pub has_acl: bool,
    /// The largest body, in bytes.
    pub body_bytes_max: usize,
    /// The longest time from the start of a connection until it is open.
    pub handshake_timeout: Duration,
    /// The length limit of a queue whose user has neither RabbitMQ permissions nor a superuser's.
    pub own_queue_messages_max: u64,
    /// The rate limit for those messages of a connection that the ACL does not see.
    pub publish_rate: Rate,
    /// The broker's version.
    pub version: &'static str,
    /// Clients are told RabbitMQ's name and version instead of the broker's.
    pub announces_rabbitmq: bool,
    /// Whether `rabbitmq.default_queue_type` is `quorum`.
    pub has_quorum_default: bool,
    /// How long a consumer may leave a message unacknowledged, unless an argument or a policy sets another time. `None`
    /// means no limit.
    pub consumer_timeout_millis: Option<u64>,
    /// The setting `rabbitmq.count_republished_deaths`.
    pub counts_republished_deaths: bool,
    /// The setting `rabbitmq.loopback_users`. The login applies it, and this plugin needs it only for the text of a
    /// refusal.
    pub loopback_users: LoopbackUsers,
}

/// What the plugin works with.
pub struct AmqpDeps {
    /// Gives connections their sessions.
    pub connector: Arc<dyn QueueConnector<Publish>>,
    /// The cluster's queues, for looking up exchanges and queues and for the metrics.
    pub queues: Arc<dyn Queues>,
    /// Knows the virtual host of each user.
    pub directory: Arc<dyn UserDirectory>,
    /// The ACL, for the addresses at which a message asks for its response.
    pub rules: Arc<AccessRules>,
    /// Limits the memory of the messages on their way in.
    pub memory_pool: Arc<MemoryPool>,
}

pub(crate) struct Server {
    pub(crate) config: AmqpConfig,
    pub(crate) deps: AmqpDeps,
    pub(crate) metrics: Metrics,
    pub(crate) log: LineBudgets,
}

impl Server {
    pub(crate) fn exchanges(&self) -> &dyn Exchanges {
        self.deps.queues.exchanges()
    }

    /// How often consumers of quorum queues have rejected a message without requeueing it.
    ///
    /// A queue that no longer exists counts as a quorum queue, so that a worker's count of its attempts never
    /// decreases.
    pub(crate) fn quorum_rejections(&self, provenance: &Provenance) -> u32 {
        let is_quorum = |name: &str| self.deps.queues.queue(name).is_none_or(|queue| queue.settings.is_quorum);
        let rejections = provenance.deaths.iter().filter(|death| death.reason == DeathReason::Rejected);
        let count: u64 = rejections.filter(|death| is_quorum(&death.queue)).map(|death| death.count).sum();
        count.try_into().unwrap_or(u32::MAX)
    }
}

/// Registers and starts the plugin, and returns the handler for [`ciqadamq_gate::Gate::divert`].
pub async fn register(
    scx: &ServerContext,
    config: AmqpConfig,
    deps: AmqpDeps,
    registry: &Registry,
) -> rmqtt::Result<Handler> {
    let metrics = Metrics::register(registry, deps.queues.clone())?;
    let server = Arc::new(Server { config, deps, metrics, log: LineBudgets::default() });
    let factory = || -> DynPluginResult { Box::pin(async { Ok(Box::new(AmqpPlugin) as DynPlugin) }) };
    scx.plugins.register(NAME, true, false, factory).await?;
    // These tasks need no handle, because a drain of the sessions ends them, and so does the time limit of the
    // handshake.
    Ok(Arc::new(move |accepted| drop(tokio::spawn(client::serve(server.clone(), accepted)))))
}

#[derive(Plugin)]
struct AmqpPlugin;

#[async_trait]
impl Plugin for AmqpPlugin {
    async fn stop(&mut self) -> rmqtt::Result<bool> {
        warn!(plugin = NAME, "this plugin cannot be stopped; remove rabbitmq.amqp_addr and restart instead");
        Ok(false)
    }
}
