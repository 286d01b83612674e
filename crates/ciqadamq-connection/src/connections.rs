//! The released setters and steps of the start, in terms of the broker's settings and its typed start.

use std::collections::BTreeSet;
use std::sync::{Arc, Once};
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_broker::{Deps, HookShortcuts, Membership, Plugins, PublishCheck, Settings, Start, StoragePlugins, Store};
use ciqadamq_core::{
    Admission, AnnexReader, FilterCache, Forwarding, FrameHandler, Health, Principal, Principals, QueueConnector,
    RetainedQuota, UserDirectory,
};
use ciqadamq_gate::{Gate, GateHandle, Handler};
use ciqadamq_session_log::{ClusterDeps, SessionLog};
use ciqadamq_session_store::OldStore;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::types::Publish;
use tracing::error;

use crate::bridges::Bridges;
use crate::config::{AccountOptions, ConnectionConfig, ConnectionOptions, RetainedBy, UnusedHooks};

/// What the plugin works with.
pub struct ConnectionDeps {
    /// The open session log. The plugin starts it.
    pub log: Arc<SessionLog>,
    /// `None` on a single node.
    pub cluster: Option<ClusterDeps>,
    /// The user directory. Sessions and Retained Messages follow the changes to its users.
    pub directory: Option<Arc<dyn UserDirectory>>,
    /// Receives the health of the store and the progress of an import.
    pub health: Arc<Health>,
    /// The principals of the connected clients. This plugin fills the table, and the ACL plugin reads it.
    pub principals: Arc<Principals>,
}

/// The connections and sessions of this node.
pub struct Connections {
    pub(crate) broker: Arc<ciqadamq_broker::Connections>,
    scx: ServerContext,
    settings: Mutex<Settings>,
    account_options: Once,
    shortcuts: Mutex<Shortcuts>,
    /// `None` once [`Self::restore`] has taken it. The lock is held for the whole of a step.
    steps: tokio::sync::Mutex<Option<Steps>>,
}

/// The results of the steps so far.
struct Steps {
    start: Start,
    membership: Option<Membership>,
    store: Option<Store>,
}

/// These only save time, so a call that comes too late to set one changes no result.
#[derive(Default)]
struct Shortcuts {
    unused: Option<ciqadamq_broker::UnusedHooks>,
    publish_check: Option<PublishCheck>,
    filter_cache: Option<Arc<dyn FilterCache>>,
}

/// Registers and starts the plugin, which replaces rmqtt's session table.
///
/// Register the other plugins next, then call [`Connections::restore`] and [`Connections::serve`].
#[deprecated(note = "the plugin's start is internal and this function gets no new settings; run the ciqadamq program")]
pub async fn register(
    scx: &ServerContext,
    config: ConnectionConfig,
    deps: ConnectionDeps,
    registry: &Registry,
) -> Result<Arc<Connections>> {
    let ConnectionDeps { log, cluster, directory, health, principals } = deps;
    let deps = Deps { log, cluster, directory, health, principals, version: env!("CARGO_PKG_VERSION") };
    let settings = config.into_settings();
    let start = Start::register(scx, settings.clone(), deps, registry).await?;
    Ok(Arc::new(Connections {
        broker: start.connections().clone(),
        scx: scx.clone(),
        settings: Mutex::new(settings),
        account_options: Once::new(),
        shortcuts: Mutex::default(),
        steps: Some(Steps { start, membership: None, store: None }).into(),
    }))
}

impl Connections {
    /// Lets a node without a lease acknowledge the QoS 1 and 2 messages that need no log entry. Off by default.
    ///
    /// Such a message misses the subscribers that the node has not heard of.
    pub fn set_ack_without_quorum(&self, is_allowed: bool) {
        self.change(|settings| settings.acks_without_quorum = is_allowed);
    }

    /// Adds the dropped messages of streams to these counters, by the label `reason`. No hook fires for them.
    pub fn count_dropped_in(&self, counters: IntCounterVec) {
        self.broker.count_dropped_in(counters);
    }

    /// Accepts in MQTT 3.1.1 the reserved flags that RabbitMQ ignores, such as a Will QoS without a Will. Off by default.
    pub fn set_lenient_v311(&self, is_lenient: bool) {
        self.change(|settings| settings.is_v311_lenient = is_lenient);
    }

    /// Replaces the further settings. They apply to later logins and messages.
    pub fn set_options(&self, options: ConnectionOptions) {
        self.change(|settings| {
            settings.delay_secs_max = options.delay_secs_max;
            settings.keep_alive_secs_max = options.keep_alive_secs_max;
            settings.server_topic_aliases = options.server_topic_aliases;
        });
    }

    /// Sets which users are trusted, and how much work the messages of other users may cause. Later calls have no
    /// effect.
    pub fn set_account_options(&self, options: AccountOptions) {
        self.account_options.call_once(|| {
            self.change(|settings| {
                settings.trusted_users = options.trusted_users;
                settings.has_acl = options.has_acl;
                settings.messages_per_sec = options.messages_per_sec;
                settings.trusts_amqp_logins = options.trusts_amqp_logins;
            });
        });
    }

    /// Replaces [`AccountOptions::trusted_users`], and closes the connections that gain or lose trust as a
    /// result.
    pub fn set_trusted_users(&self, names: BTreeSet<String>) {
        self.change(|settings| settings.trusted_users = names);
    }

    /// Lets this node, while it leads, route the dead letters whose content matters. Call it once, on every node.
    pub fn route_dead_letters_with(&self, reader: Box<dyn AnnexReader<Publish>>) {
        self.broker.route_dead_letters_with(reader);
    }

    /// Skips these hooks, which must have no handler now or later. Without this call, every hook fires. Only the first
    /// call before [`Self::restore`] has an effect.
    pub fn skip_hooks(&self, unused: UnusedHooks) {
        let UnusedHooks { delivery, publish, undelivered } = unused;
        self.shortcuts.lock().unused.get_or_insert(ciqadamq_broker::UnusedHooks { delivery, publish, undelivered });
    }

    /// Skips MessagePublishCheckAcl for the messages that `admits` allows. Only the first call before
    /// [`Self::restore`] has an effect.
    ///
    /// Use it only if every handler of that hook, now and later, would allow those messages too.
    pub fn allow_without_hook(&self, admits: impl Fn(&Principal, &Publish) -> bool + Send + Sync + 'static) {
        self.shortcuts.lock().publish_check.get_or_insert(Box::new(admits));
    }

    /// Makes routing ask this cache of rmqtt's current router before the router itself. Only the first call before
    /// [`Self::restore`] has an effect.
    pub fn use_filter_cache(&self, cache: Arc<dyn FilterCache>) {
        self.shortcuts.lock().filter_cache.get_or_insert(cache);
    }

    /// Lets rmqtt-retainer and rmqtt-message-storage keep topics such as `a/$b`, which they cannot parse.
    ///
    /// Call it after they have started, and before [`Self::register_store`] or a plugin that wraps their stores.
    pub async fn adapt_storage_plugins(&self) {
        StoragePlugins::adapt(&self.scx).await;
    }

    /// Sets the node names that plugins see, each `ID@HOST:PORT`. rmqtt-cluster-raft may know only the addresses of
    /// loopback tunnels.
    pub fn name_nodes(&self, names: Vec<String>) {
        self.change(|settings| settings.node_names = names);
    }

    /// Takes the session table back from rmqtt-cluster-raft, which has just started, and begins to use the other nodes.
    ///
    /// A node of a cluster calls this once, before [`Self::restore`].
    pub async fn join_cluster(&self, forwarding: Arc<dyn Forwarding>) -> Arc<dyn FrameHandler> {
        match self.steps.lock().await.as_mut() {
            Some(Steps { start, membership: membership @ None, .. }) => {
                *membership = Some(start.join_cluster(forwarding).await)
            }
            _ => error!("this node cannot join a cluster: call join_cluster once, before restore"),
        }
        self.broker.frame_handler()
    }

    /// Registers and starts `ciqadamq-session-store`. Returns the per-user limit for the ACL, if owners are tracked.
    ///
    /// Fails after [`Self::restore`].
    pub async fn register_store(
        &self,
        retained_by: RetainedBy,
        registry: &Registry,
    ) -> Result<Option<Arc<dyn RetainedQuota>>> {
        let mut steps = self.steps.lock().await;
        let steps = steps.as_mut().context("call register_store before restore")?;
        let store =
            steps.start.register_store(StoragePlugins::unchanged(), Some(retained_by.for_broker()), registry).await?;
        Ok(steps.store.insert(store).retained_quota())
    }

    /// Fires BeforeStartup, imports `old`, ends revoked sessions and starts the timers. Call it once, after the user
    /// directory has caught up. In a cluster it waits for the other nodes for as long as that takes, and it fails
    /// without an earlier [`Self::join_cluster`].
    ///
    /// `admission` decides who owns a session. With `None`, any accepted login may take any session.
    pub async fn restore(&self, admission: Option<Arc<dyn Admission>>, old: Option<OldStore>) -> Result<()> {
        let Steps { start, membership, store } = self.steps.lock().await.take().context("call restore only once")?;
        let membership = membership.map_or_else(|| start.alone(), Ok)?;
        let store = match store {
            Some(store) => store,
            None => start.register_store(StoragePlugins::unchanged(), None, &Registry::new()).await?,
        };
        let Shortcuts { unused, publish_check, filter_cache } = std::mem::take(&mut *self.shortcuts.lock());
        let shortcuts = HookShortcuts { unused: unused.unwrap_or_default(), publish_check, has_no_forwarder: false };
        let plugins = Plugins { admission, filter_cache, shortcuts, annex_reader: None, dropped: None };
        start.restore(membership, store, plugins, old).await
    }

    /// Serves the clients of the gate's listeners. A client that comes before [`Self::restore`] is done waits up to 30 s.
    pub fn serve(&self, gate: Gate) -> GateHandle {
        self.broker.serve(gate)
    }

    /// The handler that [`Self::serve`] gives to the gate. Call it within a tokio runtime.
    pub fn handler(&self) -> Handler {
        self.broker.handler()
    }

    /// The number of this node's connections that have a session.
    pub fn count(&self) -> usize {
        self.broker.count()
    }

    /// Gives sessions to the clients of the plugin that speaks AMQP.
    pub fn queue_connector(&self) -> Arc<dyn QueueConnector<Publish>> {
        self.broker.queue_connector()
    }

    /// Gives queues and publishers to the plugins that bridge to other systems. Call it once.
    pub fn bridges(&self) -> Bridges {
        Bridges(self.broker.bridges())
    }

    /// Closes the connections that hold the most in their queues and buffers, with DISCONNECT 0x97 in MQTT 5, and returns
    /// their number.
    ///
    /// It stops once they free `excess_bytes`, or the others hold at most `kept_bytes`. Stored messages stay. Output
    /// counts only if its connection makes no progress, or if it is an unstored payload.
    pub fn shed_queues(&self, excess_bytes: usize, kept_bytes: usize) -> usize {
        self.broker.shed_queues(excess_bytes, kept_bytes)
    }

    /// The memory in the connections' buffers, including the kernel's send queues of the sockets that are full.
    pub fn buffered_bytes(&self) -> usize {
        self.broker.buffered_bytes()
    }

    /// Sets the budget of the connections' output. A message waits for it only if its connection must copy over 16 KiB. If
    /// one waits, this closes the stalled connections that hold such copies, and returns their number.
    ///
    /// After the first call, repeat it at least once a second, because only this call resumes the waiting messages.
    pub fn limit_buffers(&self, bytes_max: usize) -> usize {
        self.broker.limit_buffers(bytes_max)
    }

    /// While the alarm is on, pauses the messages of this node's clients and refuses those of the API. Logins and
    /// deliveries continue.
    ///
    /// After the first call, repeat it at least once a second, because only this call resumes the paused clients.
    pub fn set_memory_alarm(&self, has_alarm: bool) {
        self.broker.set_memory_alarm(has_alarm);
    }

    /// Removes the subscriptions and bindings that the ACL forbids, from the sessions of this node and of nodes that
    /// are down. A connection is closed if its subscriptions cannot be removed.
    pub async fn remove_forbidden_subscriptions(&self) {
        self.broker.remove_forbidden_subscriptions().await;
    }

    /// Refuses new clients and closes every connection, with DISCONNECT 0x8B in MQTT 5. Persistent sessions stay.
    ///
    /// Returns `false` if some connections are still open after `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.broker.drain(limit).await
    }

    fn change(&self, edit: impl FnOnce(&mut Settings)) {
        let mut settings = self.settings.lock();
        edit(&mut settings);
        self.broker.reload(settings.clone());
    }
}
