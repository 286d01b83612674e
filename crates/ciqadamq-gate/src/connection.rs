//! The task of one connection, from the accept until a handler has it or the loopback connection ends.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use crate::config::{GateConfig, ProxyProtocol, Transport};
use crate::eviction::Eviction;
use crate::first_packet::Oversized;
use crate::gate::Stage;
use crate::handshake::{Limits, handshake};
use crate::loopback::Loopback;
use crate::metrics::{Failure, ListenerMetrics, Metrics, Refusal};
use crate::pending::{Pending, Permit};
use crate::stream::Handler;

/// See [`Gate::on_tcp_closed`](crate::Gate::on_tcp_closed).
pub(crate) type TcpClosed = Arc<dyn Fn(&'static str) + Send + Sync>;

/// Where a connection goes after its CONNECT.
pub(crate) enum Destination {
    Handler(Handler),
    Loopback(Loopback),
}

/// What all connections of the gate share.
pub(crate) struct Shared {
    config: GateConfig,
    destination: Destination,
    pending: Arc<Pending>,
    /// Limits only the memory of plain TCP connections; `eviction` limits their number.
    pending_tcp: Arc<Pending>,
    eviction: Eviction,
    on_tcp_closed: Option<TcpClosed>,
    pub(crate) metrics: Metrics,
}

/// What all connections of one listener share.
pub(crate) struct Door {
    pub(crate) name: &'static str,
    pub(crate) transport: Transport,
    pub(crate) proxy_protocol: ProxyProtocol,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) metrics: ListenerMetrics,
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
        destination: Destination,
        metrics: Metrics,
        on_tcp_closed: Option<TcpClosed>,
    ) -> Self {
        Self {
            pending: Pending::new(config.max_pending, config.max_pending_per_ip),
            pending_tcp: Pending::new(0, 0),
            eviction: Eviction::new(&config),
            config,
            destination,
            on_tcp_closed,
            metrics,
        }
    }

    /// Counts a new connection as pending.
    pub(crate) fn admit(&self, door: &Door, peer: IpAddr) -> Result<Permit, Refusal> {
        let pending = if self.evicts(door) { &self.pending_tcp } else { &self.pending };
        // Behind a load balancer the address is not known yet: all connections would count as one client's.
        pending.admit((!door.proxy_protocol.expects(peer)).then_some(peer))
    }

    /// Whether the listener closes its oldest pending connections at a limit, instead of refusing new ones.
    fn evicts(&self, door: &Door) -> bool {
        matches!(self.destination, Destination::Handler(_))
            && door.transport == Transport::Tcp
            && door.proxy_protocol == ProxyProtocol::Off
    }

    fn failed(&self, door: &Door, peer: SocketAddr, reason: Failure) {
        debug!(listener = door.name, %peer, %reason, "handshake failed");
        match (self.on_tcp_closed.as_ref().filter(|_| self.evicts(door)), reason) {
            (Some(report), Failure::Timeout) => report("timeout"),
            (Some(report), Failure::Refused(Refusal::Total)) => report("unauthenticated"),
            (Some(report), Failure::Refused(Refusal::PerIp)) => report("unauthenticated_per_address"),
            _ => self.metrics.failed(door.name, reason),
        }
    }
}

/// Serves one connection.
pub(crate) async fn serve(shared: Arc<Shared>, door: Arc<Door>, new: NewConnection, stage: watch::Receiver<Stage>) {
    let peer = new.peer;
    let deadline = new.accepted_at + shared.config.connect_timeout;
    // The handshakes are boxed because they are much larger than what a loopback connection needs afterwards.
    match &shared.destination {
        Destination::Handler(handler) => {
            let limits = Limits { deadline, stage, ends_at: Stage::Closed };
            if let Err(reason) = Box::pin(hand_over(&shared, &door, new, limits, handler)).await {
                shared.failed(&door, peer, reason);
            }
        }
        Destination::Loopback(loopback) => {
            let connecting = Box::pin(async {
                let mut limits = Limits { deadline, stage: stage.clone(), ends_at: Stage::Drain };
                let (accepted, _permit) = handshake(&shared.config, &door, new, &mut limits, Oversized::Refuse).await?;
                loopback.connect(accepted, &mut limits).await
            });
            let (pump, _entry) = match connecting.await {
                Ok(connected) => connected,
                Err(reason) => return shared.failed(&door, peer, reason),
            };
            pump.run(stage).await;
            debug!(listener = door.name, %peer, "connection ended");
        }
    }
}

async fn hand_over(
    shared: &Shared,
    door: &Door,
    new: NewConnection,
    mut limits: Limits,
    handler: &Handler,
) -> Result<(), Failure> {
    let (accepted_at, ip) = (new.accepted_at, new.peer.ip());
    let (accepted, permit) = tokio::select! {
        biased;
        result = handshake(&shared.config, door, new, &mut limits, Oversized::HandOver) => result?,
        limit = shared.eviction.evicted(accepted_at, ip), if shared.evicts(door) => return Err(Failure::Refused(limit)),
    };
    drop(permit);
    handler(accepted);
    Ok(())
}
