//! The API's listener: opened, served, closed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{LineBudgets, LogBudget, watched};
use ciqadamq_http::{BodyReader, Caller, Listener, ListenerConfig, Peer, ProxyHeader};
use parking_lot::RwLock;
use salvo::Service;
use salvo::http::uri::Scheme;
use thiserror::Error;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use crate::app::{App, CHANGES_MAX, RestDeps};
use crate::brake::Brake;
use crate::config::{RestConfig, RestTransport};
use crate::docs;
use crate::metrics::Metrics;
use crate::routes;
use crate::service::{Pipeline, Scope};
use crate::state::{NodeView, SERVICE, ThisNode};
use crate::waiting::Waiting;

/// The time after the grace period for cancelled requests to end.
const CUT_TIME: Duration = Duration::from_secs(1);
/// The most connections that wait because their address is at its limit.
const CONNECTIONS_WAITING_MAX: usize = 4096;

/// Why the API does not run.
#[derive(Debug, Error)]
pub enum RestError {
    /// The configuration has invalid values.
    #[error("api: {}", .0.join("; "))]
    Config(Vec<String>),
    /// The address is in use or does not belong to this host.
    #[error("api.addr: cannot listen on {addr}; stop the process that uses it or choose another address")]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The address for the internal routes is in use or does not belong to this host.
    #[error("api.internal_addr: cannot listen on {addr}; stop the process that uses it or choose another address")]
    BindInternal {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The metrics are already registered.
    #[error("the metrics of the REST API cannot be registered")]
    Metrics(#[from] prometheus::Error),
    /// The OpenAPI document could not be generated.
    #[error("cannot generate the OpenAPI document")]
    OpenApi(#[from] serde_json::Error),
}

impl App {
    /// Builds the API's state, without a listener.
    pub(crate) fn new(
        config: RestConfig,
        transport: RestTransport,
        deps: RestDeps,
        node: Arc<dyn NodeView>,
    ) -> Result<Arc<Self>, RestError> {
        let problems = config.problems();
        if !problems.is_empty() {
            return Err(RestError::Config(problems));
        }
        let openapi = docs::openapi(&config.version)?;
        let metrics = Metrics::register(&deps.metrics)?;
        let this = Arc::new(ThisNode {
            view: node,
            directory: deps.directory.clone(),
            health: deps.health.clone(),
            parts: deps.cluster.clone(),
            peers: deps.peers.clone(),
            version: config.version.clone(),
            started: Instant::now(),
            local_addr: RwLock::new(None),
        });
        deps.internal.offer(SERVICE, this.clone());
        Ok(Arc::new(Self {
            config,
            transport,
            bodies: BodyReader::new(deps.memory_pool.clone()),
            deps,
            this,
            metrics,
            openapi,
            brake: Brake::default(),
            waiting: Waiting::default(),
            braked: LogBudget::new(1, Duration::from_secs(1)),
            forbidden: LineBudgets::default(),
            changes: Arc::new(Semaphore::new(CHANGES_MAX as usize)),
        }))
    }
}

/// A running API. Dropping it closes all connections at once; [`Server::shutdown`] lets requests finish.
pub struct Server {
    app: Arc<App>,
    local_addr: SocketAddr,
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
    internal: Option<(SocketAddr, JoinHandle<()>)>,
}

impl Server {
    /// Opens the listener and starts serving. `node` supplies the node's id and plugins.
    ///
    /// Must be called in a tokio runtime. Fails if the address cannot be bound.
    pub async fn start(config: RestConfig, deps: RestDeps, node: Arc<dyn NodeView>) -> Result<Self, RestError> {
        Self::open(App::new(config, RestTransport::default(), deps, node)?).await
    }

    pub(crate) async fn open(app: Arc<App>) -> Result<Self, RestError> {
        let addr = app.config.addr;
        let listener = bind(&app, addr, Caller::Api).await.map_err(|source| RestError::Bind { addr, source })?;
        let local_addr = listener.local_addr();
        *app.this.local_addr.write() = Some(local_addr);

        let internal = match app.config.internal_addr {
            Some(addr) => {
                Some(bind(&app, addr, Caller::Node).await.map_err(|source| RestError::BindInternal { addr, source })?)
            }
            None => None,
        };
        let (stop, stopped) = watch::channel(false);
        let run = |listener, scope| {
            tokio::spawn(watched("the REST API", serve(listener, app.clone(), scope, stopped.clone())))
        };
        let scope = if internal.is_some() { Scope::Public } else { Scope::All };
        let task = run(listener, scope);
        let internal = internal.map(|listener| (listener.local_addr(), run(listener, Scope::Internal)));
        if let Some((addr, _)) = &internal {
            tracing::info!(%addr, "internal REST API listens");
        }
        tracing::info!(addr = %local_addr, "REST API listens");
        Ok(Self { app, local_addr, stop, task: Some(task), internal })
    }

    /// Where `/internal/*` answers, if it has a listener of its own.
    pub fn internal_addr(&self) -> Option<SocketAddr> {
        self.internal.as_ref().map(|(addr, _)| *addr)
    }

    /// Where it listens, with the real port.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Takes no more connections, lets requests under way end, and cuts what is left after `shutdown_grace`.
    ///
    /// User changes that were begun are waited for within the same time. Returns at the latest a second after it.
    pub async fn shutdown(mut self) {
        let grace = self.app.config.shutdown_grace;
        self.stop.send_replace(true);
        let Some(mut task) = self.task.take() else { return };
        let mut internal = self.internal.take().map(|(_, task)| task);
        let finish = async {
            if (&mut task).await.is_err() {
                tracing::error!("the REST API stopped unexpectedly");
            }
            if let Some(task) = &mut internal
                && task.await.is_err()
            {
                tracing::error!("the internal REST API stopped unexpectedly");
            }
            self.app.changes_finished().await;
        };
        if tokio::time::timeout(grace.saturating_add(CUT_TIME), finish).await.is_err() {
            task.abort();
            internal.iter().for_each(JoinHandle::abort);
            tracing::warn!("REST requests were aborted at shutdown");
        }
        *self.app.this.local_addr.write() = None;
        tracing::info!(addr = %self.local_addr, "REST API closed");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The connections belong to the task and end with it.
        if let Some(task) = &self.task {
            task.abort();
        }
        if let Some((_, task)) = &self.internal {
            task.abort();
        }
    }
}

async fn bind(app: &App, addr: SocketAddr, caller: Caller) -> io::Result<Listener> {
    let config = ListenerConfig {
        name: "api",
        peers_prefix: Some("/internal/"),
        caller,
        max_connections: app.config.max_connections,
        max_connections_per_address: app.config.max_connections_per_address,
        max_waiting: CONNECTIONS_WAITING_MAX,
        header_timeout: app.config.header_timeout,
        write_timeout: app.config.write_timeout,
        age_max: None,
        proxy_protocol: app.transport.proxy_protocol.clone(),
        proxy_header: ProxyHeader::Skipped,
        tls: app.transport.tls.clone(),
        connections: Some(app.metrics.connections.clone()),
    };
    Listener::bind(addr, config).await
}

async fn serve(listener: Listener, app: Arc<App>, scope: Scope, mut stopped: watch::Receiver<bool>) {
    let grace = app.config.shutdown_grace;
    let service = Service::new(routes::router()).hoop(Pipeline { app, scope });
    let service_for = move |peer: Peer| {
        let scheme = if peer.is_tls { Scheme::HTTPS } else { Scheme::HTTP };
        service.hyper_handler(peer.local_addr.into(), peer.addr.into(), scheme, None, None)
    };
    // An error means that the server was dropped, which is a stop too.
    let stop = async move { drop(stopped.wait_for(|is_stopped| *is_stopped).await) };
    listener.serve(service_for, stop, grace).await;
}
