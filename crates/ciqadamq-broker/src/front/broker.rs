//! The parts that serve clients, put together once the other plugins are registered.
//!
//! [`Broker`] has no logic of its own. [`Broker::new`] builds each part from the ones before it.

use std::sync::Arc;

use arc_swap::Guard;
use ciqadamq_core::{Admission, AnnexReader, FilterCache, OperationError, UserDirectory};
use rmqtt::context::ServerContext;
use rmqtt::router::Router;
use rmqtt::types::Publish;
use tokio::sync::SetOnce;
use tokio::time::timeout;

use crate::base::env::Env;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::metrics::Metrics;
use crate::base::recorder::Recorder;
use crate::base::send_sync::impl_send_sync;
use crate::base::settings::Settings;
use crate::delivery::Dispatcher;
use crate::delivery::cluster::Cluster;
use crate::delivery::cluster::surveys::Surveys;
use crate::delivery::replay::Replay;
use crate::delivery::routing::Routing;
use crate::delivery::subscriptions::Subscriptions;
use crate::front::login::attach::Logins;
use crate::front::login::client_events::ClientEvents;
use crate::publish::Publisher;
use crate::publish::delays::Delays;
use crate::publish::shortcuts::{HookShortcuts, UnusedHooks};
use crate::publish::wills::Wills;
use crate::replica::Replica;
use crate::sessions::Sessions;
use crate::sessions::access::owners::{ChangedUsers, Owners};
use crate::sessions::access::plugin_acl::FileAcl;
use crate::sessions::parked::Parked;
use crate::sessions::retention::Retention;

/// Everything that a [`Broker`] is built from.
pub(crate) struct BrokerDeps {
    pub(crate) env: Arc<Env>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) router: Arc<dyn Router>,
    pub(crate) filter_cache: Option<Arc<dyn FilterCache>>,
    pub(crate) admission: Option<Arc<dyn Admission>>,
    pub(crate) file_acl: Option<Arc<FileAcl>>,
    pub(crate) shortcuts: HookShortcuts,
    pub(crate) annex_reader: Option<Arc<dyn AnnexReader<Publish>>>,
    pub(crate) directory: Option<Arc<dyn UserDirectory>>,
    pub(crate) changed_users: Arc<ChangedUsers>,
    pub(crate) events: Arc<ClientEvents>,
    pub(crate) surveys: Arc<Surveys>,
}

pub(crate) struct Broker {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    cluster: Arc<Cluster>,
    retention: Arc<Retention>,
    parked: Arc<Parked>,
    routing: Arc<Routing>,
    dispatcher: Arc<Dispatcher>,
    owners: Arc<Owners>,
    events: Arc<ClientEvents>,
    logins: Logins,
    subscriptions: Subscriptions,
    publisher: Arc<Publisher>,
    wills: Arc<Wills>,
    delays: Arc<Delays>,
    annex_reader: Option<Arc<dyn AnnexReader<Publish>>>,
}

impl_send_sync! {
    Broker: env, sessions, cluster, retention, parked, routing, dispatcher, owners, events, logins,
    subscriptions, publisher, wills, delays, annex_reader
}

/// Hands out the [`Broker`] once all sessions are in the log. An earlier caller must wait or report an error.
#[derive(Clone, Default)]
pub(crate) struct Restored(Arc<SetOnce<Arc<Broker>>>);

impl Broker {
    pub(crate) fn new(deps: BrokerDeps) -> Self {
        let BrokerDeps {
            env,
            sessions,
            cluster,
            retention,
            router,
            filter_cache,
            admission,
            file_acl,
            shortcuts,
            annex_reader,
            directory,
            changed_users,
            events,
            surveys,
        } = deps;
        let replica = sessions.replica();
        let parked = Arc::new(Parked::new(env.clone(), replica.clone()));
        let routing = Arc::new(Routing::new(env.clone(), sessions.clone(), router, filter_cache, cluster.clone()));
        let dispatcher = Arc::new(Dispatcher::new(env.clone(), replica.clone(), routing.clone(), cluster.clone()));
        let owners = Arc::new(Owners::new(
            env.clone(),
            sessions.clone(),
            retention.clone(),
            admission,
            directory,
            changed_users,
            file_acl,
        ));
        let logins = Logins::new(env.clone(), sessions.clone(), owners.clone(), events.clone());
        let replay = Replay::new(env.clone(), cluster.clone(), dispatcher.clone(), replica.clone(), retention.clone());
        let subscriptions = Subscriptions::new(
            env.clone(),
            replica.clone(),
            routing.clone(),
            cluster.clone(),
            owners.clone(),
            retention.clone(),
            replay,
        );
        let publisher = Arc::new(Publisher::new(
            env.clone(),
            owners.clone(),
            routing.clone(),
            retention.clone(),
            dispatcher.clone(),
            surveys,
            shortcuts,
        ));
        let wills = Arc::new(Wills::new(env.clone(), sessions.clone(), owners.clone(), publisher.clone()));
        let delays =
            Arc::new(Delays::new(env.clone(), sessions.clone(), owners.clone(), dispatcher.clone(), publisher.clone()));
        Self {
            env,
            sessions,
            cluster,
            retention,
            parked,
            routing,
            dispatcher,
            owners,
            events,
            logins,
            subscriptions,
            publisher,
            wills,
            delays,
            annex_reader,
        }
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn events(&self) -> &ClientEvents {
        &self.events
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) fn retention(&self) -> &Retention {
        &self.retention
    }

    pub(crate) fn parked(&self) -> &Arc<Parked> {
        &self.parked
    }

    pub(crate) fn routing(&self) -> &Routing {
        &self.routing
    }

    pub(crate) fn dispatcher(&self) -> &Arc<Dispatcher> {
        &self.dispatcher
    }

    pub(crate) fn owners(&self) -> &Arc<Owners> {
        &self.owners
    }

    pub(crate) fn logins(&self) -> &Logins {
        &self.logins
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    pub(crate) fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    pub(crate) fn wills(&self) -> &Arc<Wills> {
        &self.wills
    }

    pub(crate) fn delays(&self) -> &Arc<Delays> {
        &self.delays
    }

    pub(crate) fn scx(&self) -> &ServerContext {
        self.env.scx()
    }

    pub(crate) fn settings(&self) -> Guard<Arc<Settings>> {
        self.env.settings()
    }

    pub(crate) fn unused_hooks(&self) -> UnusedHooks {
        self.publisher.unused_hooks()
    }

    pub(crate) fn annex_reader(&self) -> Option<&dyn AnnexReader<Publish>> {
        self.annex_reader.as_deref()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        self.env.metrics()
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        self.env.recorder()
    }

    pub(crate) fn replica(&self) -> &Replica {
        self.sessions.replica()
    }
}

impl Restored {
    /// Makes the broker available to the callers. Later calls have no effect.
    pub(crate) fn set(&self, broker: Arc<Broker>) {
        self.0.set(broker).ok();
    }

    pub(crate) fn get(&self) -> Result<&Arc<Broker>, OperationError> {
        self.0.get().ok_or_else(|| OperationError::Unavailable("the node is starting".into()))
    }

    /// Waits up to [`COMMIT_WAIT`] for the broker.
    pub(crate) async fn wait(&self) -> Result<&Arc<Broker>, Failure> {
        match self.0.get() {
            Some(broker) => Ok(broker),
            None => Box::pin(timeout(COMMIT_WAIT, self.0.wait())).await.map_err(|_| Failure::TimedOut),
        }
    }
}
