//! The task of one connection, from the accept until a handler has it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ciqadamq_os::resources::Caller;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use crate::config::{GateConfig, ProxyProtocol, Transport};
use crate::eviction::Eviction;
use crate::gate::Stage;
use crate::handshake::{Limits, handshake};
use crate::metrics::{Failure, ListenerMetrics, Metrics, Refusal};
use crate::pending::{Pending, Permit};
use crate::proxy::canonical;
use crate::stream::Handler;
use crate::{HandshakePool, ServerTls};

/// See [`Gate::on_tcp_closed`](crate::Gate::on_tcp_closed).
pub(crate) type TcpClosed = Arc<dyn Fn(&'static str) + Send + Sync>;

/// What all connections of the gate share.
pub(crate) struct Shared {
    pub(crate) config: GateConfig,
    handler: Handler,
    /// See [`Gate::divert`](crate::Gate::divert).
    diverted: Vec<(&'static str, Handler)>,
    pending: Arc<Pending>,
    /// Limits only the memory of plain TCP connections; `eviction` limits their number.
    pending_tcp: Arc<Pending>,
    eviction: Eviction,
    on_tcp_closed: Option<TcpClosed>,
    pub(crate) metrics: Arc<Metrics>,
}

/// What all connections of one listener share.
pub(crate) struct Door {
    pub(crate) name: &'static str,
    pub(crate) transport: Transport,
    pub(crate) proxy_protocol: ProxyProtocol,
    pub(crate) tls: Option<DoorTls>,
    pub(crate) metrics: ListenerMetrics,
}

/// The TLS of one listener. Each has its own pool, so that a backend's listener does not wait behind the devices'.
pub(crate) struct DoorTls {
    pub(crate) acceptor: ServerTls,
    pub(crate) pool: HandshakePool,
}

/// A socket that has just been accepted.
pub(crate) struct NewConnection {
    pub(crate) socket: TcpStream,
    /// The other end of the socket. Behind a load balancer this is not the client.
    pub(crate) peer: SocketAddr,
    pub(crate) permit: Permit,
    pub(crate) accepted_at: Instant,
}

impl Shared {
    pub(crate) fn new(
        config: GateConfig,
        handler: Handler,
        metrics: Arc<Metrics>,
        on_tcp_closed: Option<TcpClosed>,
        diverted: Vec<(&'static str, Handler)>,
    ) -> Self {
        Self {
            pending: Pending::new(config.max_pending, config.max_pending_per_ip),
            pending_tcp: Pending::new(0, 0),
            eviction: Eviction::new(&config),
            config,
            handler,
            diverted,
            on_tcp_closed,
            metrics,
        }
    }

    /// Counts a new connection as pending.
    pub(crate) fn admit(&self, door: &Door, socket: &TcpStream, peer: IpAddr) -> Result<Permit, Refusal> {
        ciqadamq_os::resources::admit(socket, Caller::Client)?;
        let pending = if self.evicts(door) { &self.pending_tcp } else { &self.pending };
        // Behind a load balancer the address is not known yet: all connections would count as one client's.
        let is_proxy = door.proxy_protocol.expects(peer) || self.is_http_proxy(door, peer);
        pending.admit((!is_proxy).then_some(peer))
    }

    /// Whether this peer may name its client in `X-Forwarded-For`.
    pub(crate) fn is_http_proxy(&self, door: &Door, peer: IpAddr) -> bool {
        door.transport.is_websocket()
            && self.config.http_proxies.iter().any(|network| network.contains(&peer.to_canonical()))
    }

    /// Whether the listener closes its oldest pending connections at a limit, instead of refusing new ones.
    fn evicts(&self, door: &Door) -> bool {
        door.transport == Transport::Tcp && door.proxy_protocol == ProxyProtocol::Off && self.diversion(door).is_none()
    }

    fn diversion(&self, door: &Door) -> Option<&Handler> {
        self.diverted.iter().find(|(name, _)| *name == door.name).map(|(_, handler)| handler)
    }

    fn failed(&self, door: &Door, peer: SocketAddr, reason: Failure) {
        debug!(listener = door.name, %peer, %reason, "handshake failed");
        if let Some(cause) = reason.cause() {
            self.metrics.log_handshake(door.name, peer, reason, cause);
        }
        match (self.on_tcp_closed.as_ref().filter(|_| self.evicts(door)), reason) {
            (Some(report), Failure::Timeout) => report("timeout"),
            (Some(report), Failure::Refused(limit @ (Refusal::Total | Refusal::PerIp))) => {
                report(if limit == Refusal::Total { "unauthenticated" } else { "unauthenticated_per_address" });
                self.metrics.log_refusal(door.name, limit);
            }
            _ => self.metrics.failed(door.name, reason),
        }
    }
}

/// Serves one connection.
pub(crate) async fn serve(shared: Arc<Shared>, door: Arc<Door>, new: NewConnection, stage: watch::Receiver<Stage>) {
    let (accepted_at, peer) = (new.accepted_at, new.peer);
    let mut limits = Limits { deadline: accepted_at + shared.config.connect_timeout, stage };
    let diversion = shared.diversion(&door);
    let mut client = canonical(peer);
    let outcome = tokio::select! {
        biased;
        outcome = handshake(&shared, &door, new, diversion.is_some(), &mut limits, &mut client) => outcome,
        limit = shared.eviction.evicted(accepted_at, peer.ip()), if shared.evicts(&door) => Err(Failure::Refused(limit)),
    };
    match outcome {
        Ok(accepted) => diversion.unwrap_or(&shared.handler)(accepted),
        Err(reason) => shared.failed(&door, client, reason),
    }
}
