//! Accepts connections, and ends them when the listener stops.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::LogBudget;
use ciqadamq_gate::{HandshakePool, bind_socket};
use hyper::body::{Body, Incoming};
use hyper::service::Service;
use hyper::{Request, Response};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::config::ListenerConfig;
use crate::connection::{self, Accepted, Peer};
use crate::slots::Slots;

/// The pause after `accept` fails for lack of a resource.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// A bound address. Clients wait until [`Listener::serve`] runs.
pub struct Listener {
    socket: TcpListener,
    local_addr: SocketAddr,
    config: Arc<ListenerConfig>,
    slots: Arc<Slots>,
    log: LogBudget,
}

impl Listener {
    /// Fails if the address is not available.
    pub async fn bind(addr: SocketAddr, config: ListenerConfig) -> io::Result<Self> {
        let socket = bind_socket(addr)?.listen(BACKLOG)?;
        let local_addr = socket.local_addr()?;
        let slots = Slots::new(&config);
        Ok(Self { socket, local_addr, config: Arc::new(config), slots, log: LogBudget::default() })
    }

    /// The address, with the port that was chosen for port 0.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Gives each connection's requests to the service that `service_for` builds for it.
    ///
    /// When `stop` completes, the address is released and requests in progress get `grace` to end. Dropping the future
    /// closes all connections at once.
    pub async fn serve<F, S, B>(self, service_for: F, stop: impl Future<Output = ()>, grace: Duration)
    where
        F: Fn(Peer) -> S + Send + Sync + 'static,
        S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
        S::Future: Send + 'static,
        S::Error: Into<Box<dyn Error + Send + Sync>>,
        B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let service_for = Arc::new(service_for);
        let pool = Arc::new(HandshakePool::start(self.config.name, None));
        let stopping = watch::Sender::new(false);
        let mut stop = pin!(stop);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = &mut stop => break,
                // Removing ended tasks keeps the set as small as the number of open connections.
                Some(_) = connections.join_next(), if !connections.is_empty() => {}
                accepted = self.accept() => {
                    let config = self.config.clone();
                    let serving = connection::serve(accepted, config, pool.clone(), service_for.clone(), stopping.subscribe());
                    connections.spawn(serving);
                }
            }
        }
        let listener = self.config.name;
        drop(self);
        stopping.send_replace(true);
        let ended = async { while connections.join_next().await.is_some() {} };
        if timeout(grace, ended).await.is_err() {
            warn!(listener, connections = connections.len(), "closing HTTP connections after the grace period");
            connections.shutdown().await;
        }
    }

    async fn accept(&self) -> Accepted {
        let permit = self.slots.reserve().await;
        loop {
            match self.socket.accept().await {
                Ok((tcp, _)) if ciqadamq_os::resources::admit(&tcp, self.config.caller).is_err() => {
                    if let Some(suppressed) = self.log.spend() {
                        warn!(listener = self.config.name, suppressed, "HTTP connection refused: too many open files");
                    }
                }
                Ok((tcp, mut addr)) => {
                    // A listener on `[::]` sees an IPv4 client at an IPv4-mapped address.
                    addr.set_ip(addr.ip().to_canonical());
                    let peer = Peer { addr, local_addr: self.local_addr, is_tls: self.config.tls.is_some() };
                    return Accepted { tcp, peer, slot: self.slots.occupy(permit) };
                }
                Err(error) => {
                    if let Some(suppressed) = self.log.spend() {
                        warn!(listener = self.config.name, %error, suppressed, "an HTTP connection could not be accepted");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
