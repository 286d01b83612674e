//! The plugin's life cycle: it starts, gets its cluster and store, restores the sessions, serves clients, and drains.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use ciqadamq_core::{
    Admission, AnnexReader, FilterCache, Forwarding, FrameHandler, Health, OperationError, Principal, Principals,
    QueueConnector, RetainedQuota, UserDirectory,
};
use ciqadamq_gate::{Gate, GateHandle, Handler};
use ciqadamq_session_log::{ClusterDeps, SessionLog};
use ciqadamq_session_store::migration::OldStore;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use rmqtt::Result;
use rmqtt::router::DefaultRouter;
use rmqtt::types::Publish;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::access::owners::ChangedUsers;
use crate::amqp::Connector;
use crate::broker::{Broker, BrokerDeps, Restored};
use crate::cluster::Cluster;
use crate::cluster::calls::{self, Calls};
use crate::cluster::handover::HandoverService;
use crate::cluster::surveys::{self, Surveys};
use crate::delivery::shedding::{self, Scope};
use crate::delivery::turns;
use crate::engine::adapter::Adapter;
use crate::engine::adapter::router::AllRoutes;
use crate::engine::client_events::{self, ClientEvents};
use crate::engine::dollar_levels::{self, EscapingRouter};
use crate::engine::plugin_acl;
use crate::engine::session_hooks::Reports;
use crate::engine::stream_hooks;
use crate::env::Env;
use crate::monitor;
use crate::mqtt;
use crate::publish::retention::{RetainedBy, Retention};
use crate::replica::Replica;
use crate::send_sync::impl_send_sync;
use crate::sessions::Sessions;
use crate::sessions::close::Close;
use crate::sessions::maintenance::{LogWatch, Maintenance};
use crate::store;
use crate::store::import::{Importer, Rebuilt};

const DRAIN_POLL: Duration = Duration::from_millis(10);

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
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    calls: Arc<Calls>,
    surveys: Arc<Surveys>,
    events: Arc<ClientEvents>,
    log_watch: Arc<LogWatch>,
    rebuilt: Arc<Rebuilt>,
    /// `None` once [`Self::restore`] has taken it.
    setup: Mutex<Option<Setup>>,
    restored: Restored,
    tasks: Mutex<JoinSet<()>>,
}

impl_send_sync!(Connections: env, sessions, calls, surveys, events, log_watch, rebuilt, setup, restored, tasks);

/// What start-up collects for the [`Broker`]. Nothing else reads it.
struct Setup {
    is_clustered: bool,
    cluster: Option<Arc<Cluster>>,
    retention: Option<Arc<Retention>>,
    directory: Option<Arc<dyn UserDirectory>>,
    changed_users: Arc<ChangedUsers>,
    health: Arc<Health>,
}

/// Receives the frames that other nodes send.
struct Frames(Restored);

impl Connections {
    /// Lets a node without a lease acknowledge the QoS 1 and 2 messages that need no log entry. Off by default.
    ///
    /// Such a message misses the subscribers that the node has not heard of.
    pub fn set_ack_without_quorum(&self, is_allowed: bool) {
        self.sessions.replica().set_ack_without_quorum(is_allowed);
    }

    /// Adds the dropped messages of streams to these counters, by the label `reason`. No hook fires for them.
    pub fn count_dropped_in(&self, counters: IntCounterVec) {
        self.env.metrics().dropped.get_or_init(|| counters);
    }

    /// Accepts in MQTT 3.1.1 the reserved flags that RabbitMQ ignores, such as a Will QoS without a Will. Off by default.
    pub fn set_lenient_v311(&self, is_lenient: bool) {
        self.env.set_lenient_v311(is_lenient);
    }

    /// Replaces the further settings. They apply to later logins and messages.
    pub fn set_options(&self, options: crate::ConnectionOptions) {
        self.env.set_options(options);
    }

    /// Sets which users are trusted, and how much work the messages of other users may cause. Later calls have no
    /// effect.
    pub fn set_account_options(&self, options: crate::AccountOptions) {
        self.env.accounts().set_options(options);
    }

    /// Replaces [`crate::AccountOptions::trusted_users`], and closes the connections that gain or lose trust as a
    /// result.
    pub fn set_trusted_users(&self, names: BTreeSet<String>) {
        let accounts = self.env.accounts();
        accounts.set_trusted_users(names);
        self.sessions.table().all().for_each(|session| accounts.close_if_trust_changed(&session));
    }

    /// Lets this node, while it leads, route the dead letters whose content matters. Call it once, on every node.
    pub fn route_dead_letters_with(&self, reader: Box<dyn AnnexReader<Publish>>) {
        let reader = self.env.set_annex_reader(reader);
        self.tasks.lock().spawn(crate::amqp::resolve_referrals(self.restored.clone(), reader));
    }

    /// Skips these hooks, which must have no handler now or later. Without this call, every hook fires. Later calls
    /// have no effect.
    pub fn skip_hooks(&self, unused: crate::UnusedHooks) {
        self.env.set_unused_hooks(unused);
    }

    /// Skips MessagePublishCheckAcl for the messages that `admits` allows. Later calls have no effect.
    ///
    /// Use it only if every handler of that hook, now and later, would allow those messages too.
    pub fn allow_without_hook(&self, admits: impl Fn(&Principal, &Publish) -> bool + Send + Sync + 'static) {
        self.env.set_publish_check(Box::new(admits));
    }

    /// Makes routing ask this cache of rmqtt's current router before the router itself. Later calls have no effect.
    pub fn use_filter_cache(&self, cache: Arc<dyn FilterCache>) {
        self.env.set_filter_cache(cache);
    }

    /// Lets rmqtt-retainer and rmqtt-message-storage keep topics such as `a/$b`, which they cannot parse.
    ///
    /// Call it after they have started, and before [`Self::register_store`] or a plugin that wraps their stores.
    pub async fn adapt_storage_plugins(&self) {
        dollar_levels::wrap_stores(self.env.scx()).await;
    }

    /// Sets the node names that plugins see, each `ID@HOST:PORT`. rmqtt-cluster-raft may know only the addresses of
    /// loopback tunnels.
    pub fn name_nodes(&self, names: Vec<String>) {
        self.env.set_node_names(names);
    }

    /// Takes the session table back from rmqtt-cluster-raft, which has just started, and begins to use the other nodes.
    ///
    /// A node of a cluster calls this once, before [`Self::restore`].
    pub async fn join_cluster(&self, forwarding: Arc<dyn Forwarding>) -> Arc<dyn FrameHandler> {
        let mut table = self.env.scx().extends.shared_mut().await;
        match self.setup.lock().as_mut() {
            Some(setup) => {
                let engine_table = std::mem::replace(&mut *table, Box::new(self.adapter()));
                let join = || Arc::new(Cluster::joined(self.env.clone(), forwarding, engine_table));
                *table = Box::new(self.adapter_for(setup.cluster.get_or_insert_with(join).clone()));
            }
            None => error!("this node cannot join a cluster: call join_cluster before restore"),
        }
        Arc::new(Frames(self.restored.clone()))
    }

    /// Registers and starts `ciqadamq-session-store`. Returns the per-user limit for the ACL, if owners are tracked.
    ///
    /// Fails after [`Self::restore`].
    pub async fn register_store(
        &self,
        retained_by: RetainedBy,
        registry: &Registry,
    ) -> Result<Option<Arc<dyn RetainedQuota>>> {
        let retention = {
            let mut setup = self.setup.lock();
            let setup = setup.as_mut().context("call register_store before restore")?;
            let build = || Arc::new(Retention::new(retained_by, self.sessions.clone(), setup.directory.clone()));
            setup.retention.get_or_insert_with(build).clone()
        };
        self.log_watch.report_store_plugin();
        store::register(&self.env, &self.sessions, &retention, registry).await?;
        Ok(retention.tracks_retained().then_some(retention as _))
    }

    /// Fires BeforeStartup, imports `old`, ends revoked sessions and starts the timers. Call it once, after the user
    /// directory has caught up. In a cluster it waits for the other nodes for as long as that takes, and it fails
    /// without an earlier [`Self::join_cluster`].
    ///
    /// `admission` decides who owns a session. With `None`, any accepted login may take any session.
    pub async fn restore(&self, admission: Option<Arc<dyn Admission>>, old: Option<OldStore>) -> Result<()> {
        let setup = self.setup.lock().take().context("call restore only once")?;
        let replica = self.sessions.replica();
        let affinity = turns::affinity(self.env.scx());
        replica.log.change_policies(|policies| policies.delivery.affinity = affinity);
        let importer = Importer::new(self.env.clone(), replica.clone(), setup.health.clone());
        let broker = self.build(setup, admission).await?;
        plugin_acl::add_hooks(&self.env).await;
        self.events.add_hooks().await;
        replica.log.joined().await;
        self.env.scx().extends.hook_mgr().before_startup().await;
        importer.import(old, &self.rebuilt, broker.parked()).await?;
        broker.owners().check_all_owners().await;
        let (sessions, messages) = replica.read(|state| (state.session_count(), state.usage().messages));
        info!(sessions, messages, "sessions restored");
        self.restored.set(broker.clone());
        replica.log.enable_expiry();
        self.spawn_tasks(&broker);
        Ok(())
    }

    /// Serves the clients of the gate's listeners. A client that comes before [`Self::restore`] is done waits up to 30 s.
    pub fn serve(&self, mut gate: Gate) -> GateHandle {
        let closed = self.env.metrics().closed_before_connect.clone();
        gate.on_tcp_closed(Arc::new(move |reason: &str| closed.with_label_values(&[reason]).inc()));
        gate.serve_with(self.handler())
    }

    /// The handler that [`Self::serve`] gives to the gate. Call it within a tokio runtime.
    pub fn handler(&self) -> Handler {
        let restored = self.restored.clone();
        Arc::new(move |accepted| mqtt::spawn(restored.clone(), accepted))
    }

    /// The number of this node's connections that have a session.
    pub fn count(&self) -> usize {
        self.sessions.table().len()
    }

    /// Gives sessions to the clients of the plugin that speaks AMQP.
    pub fn queue_connector(&self) -> Arc<dyn QueueConnector<Publish>> {
        Arc::new(Connector(self.restored.clone()))
    }

    /// Gives queues and publishers to the plugins that bridge to other systems. Call it once.
    pub fn bridges(&self) -> crate::Bridges {
        crate::Bridges::new(self.restored.clone())
    }

    /// Closes the connections that hold the most in their queues and buffers, with DISCONNECT 0x97 in MQTT 5, and returns
    /// their number.
    ///
    /// It stops once they free `excess_bytes`, or the others hold at most `kept_bytes`. Stored messages stay. Output
    /// counts only if its connection makes no progress.
    pub fn shed_queues(&self, excess_bytes: usize, kept_bytes: usize) -> usize {
        shedding::shed(&self.env, self.sessions.table().all(), Scope::All, excess_bytes, kept_bytes)
    }

    /// The memory in the connections' buffers, including the kernel's send queues of the sockets that are full.
    pub fn buffered_bytes(&self) -> usize {
        self.env.memory().buffered_bytes()
    }

    /// The part of [`Self::buffered_bytes`] that waits to be sent.
    pub fn output_bytes(&self) -> usize {
        self.env.memory().output_bytes()
    }

    /// Whether a message waits because of [`Self::limit_buffers`].
    pub fn has_waiting_receivers(&self) -> bool {
        self.env.memory().has_waiting_receivers()
    }

    /// Makes messages above 16 KiB wait for their turn, so that the output stays within `bytes_max`. If a message waits,
    /// this closes stalled connections as [`Self::shed_queues`] does, and returns their number.
    ///
    /// After the first call, repeat it at least once a second, because only this call resumes the waiting messages.
    pub fn limit_buffers(&self, bytes_max: usize) -> usize {
        let Some(excess_bytes) = self.env.memory().limit_buffers(bytes_max) else { return 0 };
        shedding::shed(&self.env, self.sessions.table().all(), Scope::Output, excess_bytes, 0)
    }

    /// While the alarm is on, pauses the messages of this node's clients and refuses those of the API. Logins and
    /// deliveries continue.
    ///
    /// After the first call, repeat it at least once a second, because only this call resumes the paused clients.
    pub fn set_memory_alarm(&self, has_alarm: bool) {
        self.env.memory().set_alarm(has_alarm);
    }

    /// Refuses new clients and closes every connection, with DISCONNECT 0x8B in MQTT 5. Persistent sessions stay.
    ///
    /// Returns `false` if some connections are still open after `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.sessions.begin_drain();
        let all_closed = async {
            self.sessions.close_in_batches().await;
            while self.env.scx().connections.count() > 0 {
                sleep(DRAIN_POLL).await;
            }
            // If this fails, the other nodes or the next start detach the connections and publish their Wills.
            drop(self.sessions.replica().catch_up().await);
            let Ok(broker) = self.started() else { return };
            broker.parked().release_parked();
            if let Some(forwarding) = broker.cluster().forwarding() {
                forwarding.flush().await;
            }
            broker.subscriptions().rewrites().finish().await;
        };
        let is_drained = timeout(limit, all_closed).await.is_ok();
        // The time limit may have passed before the last batch of connections was asked to close.
        self.sessions.table().all().for_each(|session| session.mailbox.request_close(Close::shutting_down()));
        self.tasks.lock().abort_all();
        is_drained
    }

    /// Builds the parts that need no other plugin, and starts the log.
    pub(crate) async fn start(env: Arc<Env>, deps: ConnectionDeps) -> Result<Self> {
        let ConnectionDeps { log, cluster, directory, health, principals } = deps;
        let replica = Arc::new(Replica::new(log.clone(), env.metrics().clone(), env.config().fires_offline_message));
        let sessions = Arc::new(Sessions::new(env.clone(), replica.clone(), principals).await);
        let restored = Restored::default();
        let peers = cluster.as_ref().map(|cluster| cluster.peers.clone());
        let calls = Arc::new(Calls::new(env.clone(), sessions.clone(), peers.clone(), restored.clone()));
        let events = Arc::new(ClientEvents::new(env.clone(), sessions.clone(), peers.clone()));
        let surveys = Arc::new(Surveys::new(env.clone(), sessions.clone(), peers));
        let log_watch = Arc::new(LogWatch::new(sessions.clone(), health.clone()));
        let changed_users = Arc::new(ChangedUsers::default());
        if let Some(directory) = &directory {
            directory.observe(changed_users.clone());
        }
        if let Some(cluster) = &cluster {
            cluster.services.offer(calls::SERVICE, calls.clone());
            cluster.services.offer(surveys::SERVICE, surveys.clone());
            let handover = HandoverService::new(events.clone(), restored.clone());
            cluster.services.offer(client_events::SERVICE, Arc::new(handover));
        }
        let setup =
            Setup { is_clustered: cluster.is_some(), cluster: None, retention: None, directory, changed_users, health };
        log.start(replica, cluster).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(log_watch.clone().watch_log());
        Ok(Self {
            env,
            sessions,
            calls,
            surveys,
            events,
            log_watch,
            rebuilt: Arc::new(Rebuilt::new()),
            setup: Mutex::new(Some(setup)),
            restored,
            tasks: Mutex::new(tasks),
        })
    }

    /// The session table of a node that has not joined a cluster.
    pub(crate) fn adapter(&self) -> Adapter {
        self.adapter_for(Arc::new(Cluster::single(self.env.clone())))
    }

    /// Returns the broker, or an error while the node starts. The API opens before the sessions are restored.
    pub(crate) fn started(&self) -> std::result::Result<&Broker, OperationError> {
        self.restored.get().map(Arc::as_ref)
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    pub(crate) fn surveys(&self) -> &Surveys {
        &self.surveys
    }

    fn adapter_for(&self, cluster: Arc<Cluster>) -> Adapter {
        Adapter::new(
            self.env.clone(),
            self.sessions.clone(),
            self.calls.clone(),
            self.rebuilt.clone(),
            self.restored.clone(),
            cluster,
        )
    }

    /// Builds the broker around the router that the plugins have installed, and gives rmqtt [`AllRoutes`] in its place.
    async fn build(&self, setup: Setup, admission: Option<Arc<dyn Admission>>) -> Result<Arc<Broker>> {
        let Setup { is_clustered, cluster, retention, directory, changed_users, .. } = setup;
        ensure!(cluster.is_some() || !is_clustered, "in a cluster, call join_cluster before restore");
        let cluster = cluster.unwrap_or_else(|| Arc::new(Cluster::single(self.env.clone())));
        let retention = retention
            .unwrap_or_else(|| Arc::new(Retention::new(RetainedBy::Plugin, self.sessions.clone(), directory.clone())));
        let mut router = self.env.scx().extends.router_mut().await;
        let broker = Arc::new(Broker::new(BrokerDeps {
            env: self.env.clone(),
            sessions: self.sessions.clone(),
            cluster,
            retention,
            router: Arc::new(EscapingRouter(std::mem::replace(&mut *router, Box::new(DefaultRouter::new(None))))),
            admission,
            directory,
            changed_users,
            events: self.events.clone(),
            surveys: self.surveys.clone(),
        }));
        *router = Box::new(AllRoutes::new(broker.clone(), self.calls.clone()));
        Ok(broker)
    }

    fn spawn_tasks(&self, broker: &Broker) {
        let maintenance = Arc::new(Maintenance::new(
            self.env.clone(),
            self.sessions.clone(),
            broker.dispatcher().clone(),
            broker.parked().clone(),
        ));
        let mut tasks = self.tasks.lock();
        tasks.spawn(self.sessions.replica().clone().send_deferred());
        tasks.spawn(Reports::new(self.env.clone(), self.sessions.clone()).fire_reports());
        tasks.spawn(stream_hooks::fire_offline_hooks(self.env.clone(), self.sessions.clone()));
        tasks.spawn(broker.subscriptions().rewrites().clone().run());
        tasks.spawn(broker.delays().clone().run());
        tasks.spawn(broker.wills().clone().publish_due_wills());
        tasks.spawn(broker.dispatcher().clone().deliver_published());
        tasks.spawn(broker.owners().clone().follow_users());
        tasks.spawn(self.events.clone().sweep());
        tasks.spawn(self.surveys.timeline().clone().record());
        tasks.spawn(monitor::watch_backlogs(self.env.clone(), self.sessions.replica().clone()));
        tasks.spawn(maintenance.clone().beat());
        tasks.spawn(maintenance.clone().pace_losses());
        tasks.spawn(maintenance.clone().sweep_mailboxes());
        tasks.spawn(maintenance.update_gauges());
    }
}

#[async_trait]
impl FrameHandler for Frames {
    async fn handle(&self, frame: &[u8]) {
        match self.0.wait().await {
            Ok(broker) => broker.dispatcher().receive(frame).await,
            Err(_) => warn!("message from another node dropped: the sessions are not restored yet"),
        }
    }
}
