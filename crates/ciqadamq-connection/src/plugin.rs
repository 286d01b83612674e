//! The plugin's life: built, registered, serving, drained.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Admission, Principals};
use ciqadamq_gate::{Gate, GateHandle};
use ciqadamq_session_store::Store;
use parking_lot::Mutex;
use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::adapter::Adapter;
use crate::backlog::Backlog;
use crate::broker::{Broker, OTHER_LISTENER, TCP_LISTENER};
use crate::client;
use crate::config::ConnectionConfig;
use crate::metrics::Metrics;
use crate::session::Close;

const NAME: &str = env!("CARGO_PKG_NAME");
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// What the plugin works with.
pub struct ConnectionDeps {
    /// `None` keeps persistent sessions in memory only.
    pub store: Option<Arc<Store>>,
    /// Filled here, read by the ACL plugin.
    pub principals: Arc<Principals>,
}

/// The connections and sessions of this node.
pub struct Connections {
    pub(crate) broker: Arc<Broker>,
    timers: OnceLock<JoinHandle<()>>,
}

/// Registers and starts the plugin, which replaces rmqtt's session table.
///
/// Register the other plugins next, then call [`Connections::restore`] and [`Connections::serve`].
pub async fn register(
    scx: &ServerContext,
    config: ConnectionConfig,
    deps: ConnectionDeps,
    registry: &Registry,
) -> Result<Arc<Connections>> {
    let slots = match config.connections_max {
        0 => Semaphore::MAX_PERMITS,
        max => max.min(Semaphore::MAX_PERMITS),
    };
    let broker = Arc::new(Broker {
        scx: scx.clone(),
        backlog: Backlog::new(&config, deps.store.as_deref()),
        config,
        metrics: Metrics::new(registry)?,
        table: Default::default(),
        timers: Default::default(),
        store: deps.store,
        principals: deps.principals,
        admission: OnceLock::new(),
        connection_slots: Arc::new(Semaphore::new(slots)),
        arrivals: Default::default(),
        limited_filters: Default::default(),
        imports: Mutex::new(Some(Vec::new())),
        is_draining: Default::default(),
        log: Default::default(),
    });
    let connections = Arc::new(Connections { broker: broker.clone(), timers: OnceLock::new() });
    let factory = move || -> DynPluginResult {
        let broker = broker.clone();
        Box::pin(async move { Ok(Box::new(ConnectionPlugin { broker }) as DynPlugin) })
    };
    scx.plugins.register(NAME, true, false, factory).await?;
    Ok(connections)
}

impl Connections {
    /// Fires BeforeStartup, brings stored sessions back and starts their timers. Call it once.
    ///
    /// `admission` decides who owns a session. With `None`, any accepted login may take any session.
    pub async fn restore(&self, admission: Option<Arc<dyn Admission>>) -> Result<()> {
        let broker = &self.broker;
        if let Some(admission) = admission {
            broker.admission.get_or_init(|| admission);
        }
        if let Some(store) = &broker.store {
            broker.restore(store).await?;
        }
        broker.scx.extends.hook_mgr().before_startup().await;
        let imports = broker.imports.lock().take();
        for (session, task) in imports.into_iter().flatten() {
            broker.import(session, task).await?;
        }
        // Last, because a due Will may be for any of the sessions.
        self.timers.get_or_init(|| tokio::spawn(broker.clone().run_timers()));
        Ok(())
    }

    /// Serves the clients of the gate's listeners.
    pub fn serve(&self, mut gate: Gate) -> GateHandle {
        let (broker, closed) = (self.broker.clone(), self.broker.metrics.closed_before_connect.clone());
        gate.on_tcp_closed(Arc::new(move |reason: &str| closed.with_label_values(&[reason]).inc()));
        gate.serve_with(Arc::new(move |accepted| client::spawn(broker.clone(), accepted)))
    }

    /// Refuses new clients and closes every connection, with DISCONNECT 0x8B in MQTT 5. Persistent sessions stay.
    ///
    /// Returns `false` if some connections are still open after `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        let broker = &self.broker;
        broker.is_draining.store(true, Ordering::SeqCst);
        broker.table.all().iter().for_each(|session| session.request_close(Close::shutting_down()));
        let all_closed = async {
            while broker.scx.connections.count() > 0 {
                sleep(DRAIN_POLL).await;
            }
        };
        let is_drained = timeout(limit, all_closed).await.is_ok();
        if let Some(timers) = self.timers.get() {
            timers.abort();
        }
        is_drained
    }
}

#[derive(Plugin)]
struct ConnectionPlugin {
    broker: Arc<Broker>,
}

#[async_trait]
impl Plugin for ConnectionPlugin {
    async fn start(&mut self) -> Result<()> {
        let Broker { scx, config, .. } = &*self.broker;
        for id in [TCP_LISTENER, OTHER_LISTENER] {
            scx.listen_cfgs.insert(id, config.listener.clone());
        }
        *scx.extends.shared_mut().await = Box::new(Adapter(self.broker.clone()));
        info!(plugin = NAME, "started");
        Ok(())
    }

    async fn stop(&mut self) -> Result<bool> {
        warn!(plugin = NAME, "stays active: it runs every client connection");
        Ok(false)
    }
}
