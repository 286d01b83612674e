//! Starts the broker in steps, between which the launcher registers the other plugins.
//!
//! The types enforce the order. [`Start::restore`] consumes the [`Start`], so no step can follow it, and it takes the
//! result of each earlier step, so none can be forgotten.

use std::sync::Arc;

use anyhow::ensure;
use ciqadamq_core::{
    Admission, AnnexReader, FilterCache, Forwarding, Health, Principals, RetainedQuota, UserDirectory,
};
use ciqadamq_memory_pool::MemoryPool;
use ciqadamq_session_log::{ClusterDeps, SessionLog};
use ciqadamq_session_store::OldStore;
use prometheus::{IntCounterVec, Registry};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::grpc::GrpcClients;
use rmqtt::router::DefaultRouter;
use rmqtt::types::Publish;
use tracing::info;

use crate::admin::connections::Connections;
use crate::admin::monitor;
use crate::admin::monitor::backlogs::Backlogs;
use crate::admin::monitor::gauges::Gauges;
use crate::admin::operations::failed::retry_after_alarms;
use crate::admin::operations::responder::Responder;
use crate::base::env::Env;
use crate::base::metrics::Metrics;
use crate::base::settings::Settings;
use crate::base::tasks::Tasks;
use crate::delivery::cluster::Cluster;
use crate::delivery::cluster::lags::close_sessions_with_gaps;
use crate::delivery::cluster::surveys::{self, Surveys};
use crate::delivery::maintenance::Maintenance;
use crate::delivery::turns;
use crate::engine::adapter::Adapter;
use crate::engine::adapter::router::AllRoutes;
use crate::engine::calls::{self, Calls};
use crate::engine::dollar_levels::{self, EscapingRouter};
use crate::engine::session_hooks::Reports;
use crate::engine::store::import::{Importer, Rebuilt};
use crate::engine::{acl_hooks, plugin, store, stream_hooks};
use crate::front::amqp::resolve_referrals;
use crate::front::broker::{Broker, BrokerDeps, Restored};
use crate::front::login::client_events::{self, ClientEvents};
use crate::front::login::handover::HandoverService;
use crate::publish::shortcuts::HookShortcuts;
use crate::replica::Replica;
use crate::sessions::access::owners::ChangedUsers;
use crate::sessions::adoption::adopt_messages;
use crate::sessions::log_watch::LogWatch;
use crate::sessions::retention::{RetainedBy, Retention};
use crate::sessions::{Sessions, shared_queues};

/// What the broker works with.
pub struct Deps {
    /// The open session log. The broker starts it.
    pub log: Arc<SessionLog>,
    /// `None` on a single node.
    pub cluster: Option<ClusterDeps>,
    /// The user directory. Sessions and Retained Messages follow the changes to its users.
    pub directory: Option<Arc<dyn UserDirectory>>,
    /// Receives the health of the store and the tasks, and the progress of an import.
    pub health: Arc<Health>,
    /// The principals of the connected clients. The broker fills the table, and the ACL plugin reads it.
    pub principals: Arc<Principals>,
    /// Limits the memory of the messages on their way in.
    pub memory_pool: Arc<MemoryPool>,
    /// The version that the broker's plugins report.
    pub version: &'static str,
}

/// A broker whose sessions are not restored yet.
pub struct Start {
    connections: Arc<Connections>,
    events: Arc<ClientEvents>,
    log_watch: Arc<LogWatch>,
    rebuilt: Arc<Rebuilt>,
    directory: Option<Arc<dyn UserDirectory>>,
    changed_users: Arc<ChangedUsers>,
    is_clustered: bool,
    version: &'static str,
}

/// The result of [`Start::join_cluster`] or [`Start::alone`].
pub struct Membership(Arc<Cluster>);

/// Shows that the stores of the official plugins are ready to be wrapped or replaced.
pub struct StoragePlugins(());

/// The result of [`Start::register_store`].
pub struct Store(Arc<Retention>);

/// What the other plugins give to the broker.
#[derive(Default)]
pub struct Plugins {
    /// Decides who owns a session. With `None`, any accepted login may take any session.
    pub admission: Option<Arc<dyn Admission>>,
    /// A cache of rmqtt's current router, which routing asks before the router itself.
    pub filter_cache: Option<Arc<dyn FilterCache>>,
    /// The hooks that a message may skip.
    pub shortcuts: HookShortcuts,
    /// Lets this node, while it leads, route the dead letters whose content matters.
    pub annex_reader: Option<Arc<dyn AnnexReader<Publish>>>,
    /// Counters with the label `reason` for the dropped messages of streams, for which no hook fires.
    pub dropped: Option<IntCounterVec>,
}

impl Start {
    /// Starts the session log and the plugin `ciqadamq-connection`, which replaces rmqtt's session table.
    pub async fn register(scx: &ServerContext, settings: Settings, deps: Deps, registry: &Registry) -> Result<Self> {
        let Deps { log, cluster, directory, health, principals, memory_pool, version } = deps;
        let metrics = Arc::new(Metrics::new(registry, log.config().limits)?);
        let backlogs = Arc::<Backlogs>::default();
        registry.register(Box::new(Gauges::new(backlogs.clone(), metrics.discards.incidents.clone())?))?;
        let env = Arc::new(Env::new(scx.clone(), settings, metrics, memory_pool));
        let replica = Arc::new(Replica::new(env.clone(), log.clone()));
        let sessions = Arc::new(Sessions::new(env.clone(), replica.clone(), principals, health.clone()).await);
        let restored = Restored::default();
        let peers = cluster.as_ref().map(|cluster| cluster.peers.clone());
        let calls = Arc::new(Calls::new(env.clone(), sessions.clone(), peers.clone(), restored.clone()));
        let events = Arc::new(ClientEvents::new(env.clone(), sessions.clone(), peers.clone()));
        let surveys = Arc::new(Surveys::new(env.clone(), sessions.clone(), peers));
        let responder = Arc::new(Responder::new(env.clone(), sessions.clone(), surveys.clone()));
        let log_watch = Arc::new(LogWatch::new(sessions.clone(), health.clone()));
        let changed_users = Arc::new(ChangedUsers::default());
        if let Some(directory) = &directory {
            directory.observe(changed_users.clone());
        }
        if let Some(cluster) = &cluster {
            cluster.services.offer(calls::SERVICE, calls.clone());
            cluster.services.offer(surveys::SERVICE, responder.clone());
            let handover = HandoverService::new(events.clone(), restored.clone());
            cluster.services.offer(client_events::SERVICE, Arc::new(handover));
        }
        let is_clustered = cluster.is_some();
        log.start(replica, cluster).await?;
        let tasks = Tasks::new(health.clone());
        tasks.spawn("the health of the log", log_watch.clone().watch_log());
        let connections = Arc::new(Connections {
            env: env.clone(),
            sessions,
            calls,
            surveys,
            responder,
            backlogs,
            health,
            restored,
            tasks,
        });
        let rebuilt = Arc::new(Rebuilt::new());
        let start = Self { connections, events, log_watch, rebuilt, directory, changed_users, is_clustered, version };
        plugin::register(&env, start.single_adapter(), version).await?;
        Ok(start)
    }

    /// The broker's handle, which the API and the other plugins need before the start is complete.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// Takes the session table back from rmqtt-cluster-raft, which has just started, and begins to use the other nodes.
    pub async fn join_cluster(&self, forwarding: Arc<dyn Forwarding>) -> Membership {
        let env = &self.connections.env;
        let mut table = env.scx().extends.shared_mut().await;
        let engine_table = std::mem::replace(&mut *table, Box::new(self.single_adapter()));
        let cluster = Arc::new(Cluster::joined(env.clone(), forwarding, engine_table));
        *table = Box::new(self.adapter(cluster.clone()));
        Membership(cluster)
    }

    /// Like [`Self::join_cluster`], on a node that does not run rmqtt-cluster-raft.
    pub async fn join_cluster_without_raft(&self, forwarding: Arc<dyn Forwarding>, clients: GrpcClients) -> Membership {
        let env = &self.connections.env;
        let cluster = Arc::new(Cluster::joined_without_raft(env.clone(), forwarding, clients));
        *env.scx().extends.shared_mut().await = Box::new(self.adapter(cluster.clone()));
        Membership(cluster)
    }

    /// The membership of a single node. Fails on a node of a cluster.
    pub fn alone(&self) -> Result<Membership> {
        ensure!(!self.is_clustered, "in a cluster, call join_cluster before restore");
        Ok(Membership(Arc::new(Cluster::single(self.connections.env.clone()))))
    }

    /// Registers and starts `ciqadamq-session-store`, unless `retained_by` is `None`.
    pub async fn register_store(
        &self,
        _after: StoragePlugins,
        retained_by: Option<RetainedBy>,
        registry: &Registry,
    ) -> Result<Store> {
        let Connections { env, sessions, .. } = &*self.connections;
        let keeper = retained_by.unwrap_or(RetainedBy::Plugin);
        let retention = Arc::new(Retention::new(keeper, sessions.clone(), self.directory.clone()));
        if retained_by.is_some() {
            self.log_watch.report_store_plugin();
            store::register(env, sessions, &retention, registry, self.version).await?;
        }
        Ok(Store(retention))
    }

    /// Fires BeforeStartup, imports `old`, ends revoked sessions and starts the timers. Call it after the user directory
    /// has caught up. In a cluster it waits for the other nodes for as long as that takes.
    pub async fn restore(
        self,
        membership: Membership,
        store: Store,
        plugins: Plugins,
        old: Option<OldStore>,
    ) -> Result<()> {
        let Connections { env, sessions, health, restored, .. } = &*self.connections;
        let replica = sessions.replica();
        let affinity = turns::affinity(env.scx());
        replica.log.change_settings(|settings| settings.affinity = affinity);
        let importer = Importer::new(env.clone(), replica.clone(), health.clone());
        let broker = self.build(membership, store, plugins).await;
        self.events.add_hooks().await;
        replica.log.joined().await;
        env.scx().extends.hook_mgr().before_startup().await;
        shared_queues::install(env.scx()).await;
        importer.import(old, &self.rebuilt, broker.parked()).await?;
        broker.owners().check_all_owners().await;
        let (sessions, messages) = replica.read(|state| (state.session_count(), state.usage().messages));
        info!(sessions, messages, "sessions restored");
        if replica.read(|state| state.last_id() > 0) {
            env.recorder().presume_allowed_publishes(replica.log.now());
        }
        restored.set(broker.clone());
        replica.log.enable_expiry();
        self.spawn_tasks(&broker);
        Ok(())
    }

    /// The session table of a node that has not joined a cluster.
    fn single_adapter(&self) -> Adapter {
        self.adapter(Arc::new(Cluster::single(self.connections.env.clone())))
    }

    fn adapter(&self, cluster: Arc<Cluster>) -> Adapter {
        let Connections { env, sessions, calls, restored, .. } = &*self.connections;
        Adapter::new(env.clone(), sessions.clone(), calls.clone(), self.rebuilt.clone(), restored.clone(), cluster)
    }

    /// Builds the broker around the router that the plugins have installed, and gives rmqtt [`AllRoutes`] in its place.
    async fn build(&self, Membership(cluster): Membership, Store(retention): Store, plugins: Plugins) -> Arc<Broker> {
        let Plugins { admission, filter_cache, shortcuts, annex_reader, dropped } = plugins;
        let connections = &self.connections;
        if let Some(reader) = &annex_reader {
            connections.tasks.spawn("dead letters", resolve_referrals(connections.restored.clone(), reader.clone()));
        }
        if let Some(counters) = dropped {
            connections.env.metrics().dropped.get_or_init(|| counters);
        }
        let scx = connections.env.scx();
        let file_acl = acl_hooks::add_hooks(scx).await;
        let mut router = scx.extends.router_mut().await;
        let broker = Arc::new(Broker::new(BrokerDeps {
            env: connections.env.clone(),
            sessions: connections.sessions.clone(),
            cluster,
            retention,
            router: Arc::new(EscapingRouter(std::mem::replace(&mut *router, Box::new(DefaultRouter::new(None))))),
            filter_cache,
            admission,
            file_acl,
            shortcuts,
            annex_reader,
            directory: self.directory.clone(),
            changed_users: self.changed_users.clone(),
            events: self.events.clone(),
            surveys: connections.surveys.clone(),
        }));
        *router = Box::new(AllRoutes::new(broker.clone(), connections.calls.clone()));
        broker
    }

    fn spawn_tasks(&self, broker: &Broker) {
        let Connections { env, sessions, responder, backlogs, tasks, .. } = &*self.connections;
        let (dispatcher, replica) = (broker.dispatcher(), sessions.replica());
        let maintenance =
            Arc::new(Maintenance::new(env.clone(), sessions.clone(), dispatcher.clone(), broker.parked().clone()));
        tasks.spawn("acknowledgements", replica.clone().send_deferred());
        let reports = Reports::new(env.clone(), sessions.clone(), broker.unused_hooks());
        tasks.spawn("the hooks of sessions", reports.fire_reports());
        tasks.spawn("the hooks of broadcasts", stream_hooks::fire_offline_hooks(env.clone(), sessions.clone()));
        tasks.spawn("the session storage plugin", broker.subscriptions().rewrites().clone().run());
        tasks.spawn("delayed messages", broker.delays().clone().run());
        tasks.spawn("Wills", broker.wills().clone().publish_due_wills());
        tasks.spawn("the log's messages to clean sessions", dispatcher.clone().deliver_published());
        if self.is_clustered {
            tasks.spawn("the gaps of clean sessions", close_sessions_with_gaps(sessions.clone()));
        }
        tasks.spawn("new work queues", adopt_messages(replica.clone(), broker.owners().clone()));
        tasks.spawn("retries after a memory alarm", retry_after_alarms(env.clone(), replica.clone()));
        tasks.spawn("epochs after a rewind", replica.clone().renew_epochs_after_rewinds());
        tasks.spawn("revocation", broker.owners().clone().follow_users());
        tasks.spawn("the order of client events", self.events.clone().sweep());
        tasks.spawn("statistics", responder.timeline().clone().record());
        tasks.spawn("the comparison of settings", responder.agreement().clone().watch());
        let sampling = monitor::watch_backlogs(backlogs.clone(), env.clone(), replica.clone());
        tasks.spawn("the gauges of the backend's queues", sampling);
        tasks.spawn("heartbeats", maintenance.clone().beat());
        tasks.spawn("lost connections", maintenance.clone().pace_losses());
        tasks.spawn("the expiry of direct messages", maintenance.clone().sweep_mailboxes());
        tasks.spawn("the gauges of sessions", maintenance.update_gauges());
    }
}

impl StoragePlugins {
    /// Lets rmqtt-retainer and rmqtt-message-storage keep topics such as `a/$b`, which they cannot parse.
    ///
    /// Call it after they have started, and before a plugin that wraps their stores.
    pub async fn adapt(scx: &ServerContext) -> Self {
        dollar_levels::wrap_stores(scx).await;
        Self(())
    }
}

impl Store {
    /// The per-user limit of Retained Messages for the ACL, if the log tracks their owners.
    pub fn retained_quota(&self) -> Option<Arc<dyn RetainedQuota>> {
        self.0.tracks_retained().then(|| self.0.clone() as _)
    }
}
