//! Binding, accepting, and stopping.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::watched;
use prometheus::Registry;
use socket2::{SockRef, TcpKeepalive};
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use crate::config::{GateConfig, GateListener};
use crate::connection::{Door, DoorTls, NewConnection, Shared, TcpClosed, serve};
use crate::metrics::Metrics;
use crate::socket::bind_socket;
use crate::stream::Handler;
use crate::{HandshakePool, ServerTls};

/// The pause after `accept` fails for lack of files or memory. An immediate retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long aborted tasks may take to end.
const ABORT_GRACE: Duration = Duration::from_secs(1);

/// Why the gate cannot open.
#[derive(Debug, Error)]
pub enum GateError {
    /// Another process listens on the address.
    #[error(
        "listener `{listener}`: address {addr} is already in use; stop the other process or choose another address"
    )]
    AddressInUse {
        /// The listener's name.
        listener: &'static str,
        /// The address asked for.
        addr: SocketAddr,
    },
    /// The address cannot be listened on.
    #[error("listener `{listener}`: cannot listen on {addr}: {source}")]
    Bind {
        /// The listener's name.
        listener: &'static str,
        /// The address asked for.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A TLS listener without certificate.
    #[error("listener `{listener}` needs a certificate and a key")]
    NoTls {
        /// The listener's name.
        listener: &'static str,
    },
    /// Two listeners share a name.
    #[error("two listeners are called `{listener}`; names must be unique")]
    DuplicateName {
        /// The name.
        listener: &'static str,
    },
    /// The registry has metrics of these names already.
    #[error("the gate's metrics cannot be registered: {0}")]
    Metrics(#[from] prometheus::Error),
}

/// The stages of the gate's shutdown, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Open,
    /// No new connections are accepted.
    Closed,
    /// Connections are closed at once.
    Abort,
}

/// Waits for a stage. Dropping the last handle counts as reaching the final one.
pub(crate) async fn reached(receiver: &mut watch::Receiver<Stage>, wanted: Stage) {
    // The only error is that the sender is gone.
    let _ = receiver.wait_for(|stage| *stage >= wanted).await;
}

/// A gate whose listeners are bound: clients may connect, but nobody is served until [`Gate::serve`].
pub struct Gate {
    config: GateConfig,
    listeners: Vec<(TcpListener, Arc<Door>)>,
    metrics: Arc<Metrics>,
    stage: watch::Sender<Stage>,
    on_tcp_closed: Option<TcpClosed>,
    diverted: Vec<(&'static str, Handler)>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("listeners", &self.local_addrs()).finish_non_exhaustive()
    }
}

impl Gate {
    /// Binds all listeners, or none. To be called within a tokio runtime.
    ///
    /// # Errors
    /// The first listener that cannot be bound, with its address; a TLS listener without certificate.
    pub fn bind(config: GateConfig, registry: &Registry) -> Result<Self, GateError> {
        let mut listeners: Vec<(TcpListener, GateListener)> = Vec::with_capacity(config.listeners.len());
        for wanted in &config.listeners {
            let listener = wanted.name;
            if wanted.transport.is_tls() && wanted.tls.is_none() {
                return Err(GateError::NoTls { listener });
            }
            if listeners.iter().any(|(_, other)| other.name == listener) {
                return Err(GateError::DuplicateName { listener });
            }
            let bound = listen(wanted.addr, &config).map_err(|source| match source.kind() {
                io::ErrorKind::AddrInUse => GateError::AddressInUse { listener, addr: wanted.addr },
                _ => GateError::Bind { listener, addr: wanted.addr, source },
            })?;
            listeners.push((bound, wanted.clone()));
        }
        let metrics = Arc::new(Metrics::register(registry)?);
        let listeners = listeners
            .into_iter()
            .map(|(bound, wanted)| {
                let tls = wanted.tls.filter(|_| wanted.transport.is_tls()).map(|settings| DoorTls {
                    acceptor: ServerTls::new(settings),
                    pool: HandshakePool::start(wanted.name, Some(metrics.tls_waiting(wanted.name))),
                });
                let door = Door {
                    name: wanted.name,
                    transport: wanted.transport,
                    proxy_protocol: wanted.proxy_protocol,
                    tls,
                    metrics: metrics.listener(wanted.name),
                };
                (bound, Arc::new(door))
            })
            .collect();
        let stage = watch::Sender::new(Stage::Open);
        Ok(Self { config, listeners, metrics, stage, on_tcp_closed: None, diverted: Vec::new() })
    }

    /// The names of the listeners and the addresses they have, with the port that was chosen where 0 was asked for.
    pub fn local_addrs(&self) -> Vec<(&'static str, SocketAddr)> {
        self.listeners
            .iter()
            // A bound socket has an address.
            .filter_map(|(listener, door)| Some((door.name, listener.local_addr().ok()?)))
            .collect()
    }

    /// The settings of the TLS listeners, through which their certificates can be replaced.
    pub fn tls(&self) -> Vec<ServerTls> {
        self.listeners.iter().filter_map(|(_, door)| door.tls.as_ref()).map(|tls| tls.acceptor.clone()).collect()
    }

    /// Reports each plain TCP connection that [`Gate::serve`] closes for lack of a CONNECT. The argument is `timeout`,
    /// `unauthenticated` (over `max_pending`) or `unauthenticated_per_address` (over `max_pending_per_ip`). The gate's own
    /// refusal and failure counters then leave these connections out.
    pub fn on_tcp_closed(&mut self, f: Arc<dyn Fn(&'static str) + Send + Sync>) {
        self.on_tcp_closed = Some(f);
    }

    /// Gives the connections of a listener that does not speak MQTT to `handler`, right after PROXY and TLS.
    ///
    /// They have `TCP_NODELAY`, and count as pending until the handler calls [`Stream::end_pending`](crate::Stream::end_pending).
    pub fn divert(&mut self, listener: &'static str, handler: Handler) {
        self.diverted.push((listener, handler));
    }

    /// Starts accepting, and calls `handler` for each connection that has sent its CONNECT. The handler then owns the
    /// stream: stopping the gate does not affect it. Must be called within a tokio runtime.
    pub fn serve(self, handler: Handler) -> GateHandle {
        let shared = Arc::new(Shared::new(self.config, handler, self.metrics, self.on_tcp_closed, self.diverted));
        for (listener, door) in self.listeners {
            // The task ends with the stage, or with the last handle, whose drop closes the channel.
            tokio::spawn(watched("a listener", accept(listener, door, shared.clone(), self.stage.subscribe())));
        }
        GateHandle { stage: Arc::new(self.stage) }
    }
}

/// A gate that serves. All clones are one gate; when the last is dropped, the gate and its connections end at once.
/// Streams that a handler has taken over are not the gate's connections.
#[derive(Debug, Clone)]
#[must_use = "the gate ends when its last handle is dropped"]
pub struct GateHandle {
    stage: Arc<watch::Sender<Stage>>,
}

impl GateHandle {
    /// Closes the listeners and ends unfinished handshakes. Other connections continue.
    pub fn stop_accepting(&self) {
        self.advance(Stage::Closed);
    }

    /// Like [`Self::stop_accepting`], and waits until the unfinished handshakes have ended. It cuts off those that are left
    /// after `deadline`.
    pub async fn shutdown(&self, deadline: Duration) {
        self.advance(Stage::Closed);
        // Every task of the gate holds a receiver until it ends.
        if timeout(deadline, self.stage.closed()).await.is_ok() {
            return;
        }
        self.advance(Stage::Abort);
        if timeout(ABORT_GRACE, self.stage.closed()).await.is_err() {
            warn!(tasks = self.stage.receiver_count(), "some listener tasks did not stop");
        }
    }

    fn advance(&self, to: Stage) {
        self.stage.send_if_modified(|stage| {
            let forward = *stage < to;
            *stage = (*stage).max(to);
            forward
        });
    }
}

/// Connections inherit the keep-alive settings from their listener.
fn listen(addr: SocketAddr, config: &GateConfig) -> io::Result<TcpListener> {
    const PROBES: u32 = 4;
    let listener = bind_socket(addr)?.listen(u32::try_from(config.backlog).unwrap_or(0).max(1))?;
    if let Some(idle) = config.tcp_keepalive {
        let interval = (idle / 10).max(Duration::from_secs(1));
        let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(PROBES);
        SockRef::from(&listener).set_tcp_keepalive(&keepalive)?;
    }
    Ok(listener)
}

/// Accepts until the gate closes, then keeps the listener's connections until they have ended.
async fn accept(listener: TcpListener, door: Arc<Door>, shared: Arc<Shared>, mut stage: watch::Receiver<Stage>) {
    let mut tasks = JoinSet::new();
    info!(listener = door.name, transport = ?door.transport, proxy_protocol = ?door.proxy_protocol, "listener started");
    let connections = stage.clone();
    loop {
        tokio::select! {
            () = reached(&mut stage, Stage::Closed) => break,
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => note_panic(&door, ended),
            accepted = listener.accept() => match accepted {
                Ok((socket, peer)) => {
                    door.metrics.accepted.inc();
                    match shared.admit(&door, &socket, peer.ip()) {
                        Ok(permit) => {
                            let new = NewConnection { socket, peer, permit, accepted_at: Instant::now() };
                            tasks.spawn(serve(shared.clone(), door.clone(), new, connections.clone()));
                        }
                        Err(refusal) => shared.metrics.refused(door.name, refusal),
                    }
                }
                Err(e) if is_the_clients(&e) => {}
                Err(e) => {
                    warn!(listener = door.name, error = %e, "accept failed");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop((listener, connections));
    info!(listener = door.name, connections = tasks.len(), "listener stopped");
    loop {
        tokio::select! {
            ended = tasks.join_next() => match ended {
                Some(ended) => note_panic(&door, ended),
                None => break,
            },
            () = reached(&mut stage, Stage::Abort) => break,
        }
    }
    tasks.shutdown().await;
}

fn note_panic(door: &Door, ended: Result<(), tokio::task::JoinError>) {
    if let Err(e) = ended
        && e.is_panic()
    {
        error!(listener = door.name, error = %e, "a connection's task panicked; its client is disconnected");
    }
}

/// Whether `accept` failed only because the client had already disconnected.
fn is_the_clients(e: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(e.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}
