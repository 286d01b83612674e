//! The gate's listeners and limits.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use tokio_rustls::rustls::ServerConfig;

/// The transport that carries a listener's MQTT bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Plain TCP.
    Tcp,
    /// WebSocket over TCP, on any path.
    WebSocket,
    /// TLS over TCP.
    Tls,
    /// WebSocket over TLS.
    WebSocketTls,
}

impl Transport {
    /// Whether the bytes on the wire are TLS records.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Tls | Self::WebSocketTls)
    }

    /// Whether the MQTT bytes come in WebSocket frames.
    pub fn is_websocket(self) -> bool {
        matches!(self, Self::WebSocket | Self::WebSocketTls)
    }
}

/// The peers that must send a PROXY header, version 1 or 2. Its source then counts as the client's address. A header
/// from any other peer is refused. The gate never detects a header automatically, because a client could forge one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ProxyProtocol {
    /// No peer sends one.
    #[default]
    Off,
    /// Every peer must send one. Use this only if nothing but the load balancer can reach the listener.
    Everybody,
    /// Peers in these networks must send one. An IPv4-mapped address is compared as IPv4.
    Networks(Vec<IpNet>),
}

impl ProxyProtocol {
    /// Whether a connection from this address begins with a header.
    pub fn expects(&self, peer: IpAddr) -> bool {
        match self {
            Self::Off => false,
            Self::Everybody => true,
            Self::Networks(networks) => networks.iter().any(|network| network.contains(&peer.to_canonical())),
        }
    }
}

/// One address the gate listens on.
#[derive(Debug, Clone)]
pub struct GateListener {
    /// Names the listener in logs, metrics and errors. Unique within the gate.
    pub name: &'static str,
    /// Where to listen. Port 0 takes a free one, see [`Gate::local_addrs`](crate::Gate::local_addrs).
    pub addr: SocketAddr,
    /// The transport.
    pub transport: Transport,
    /// The peers that must send a PROXY header.
    pub proxy_protocol: ProxyProtocol,
    /// Certificate and key, from [`tls_config`](crate::tls_config). Needed if the transport has TLS, else unused.
    pub tls: Option<Arc<ServerConfig>>,
}

/// The gate's listeners and limits.
#[derive(Debug, Clone)]
pub struct GateConfig {
    /// The listeners.
    pub listeners: Vec<GateListener>,
    /// From accept until the first MQTT packet, which must be a CONNECT, is complete and handed over: the PROXY
    /// header, the TLS handshake and the HTTP upgrade all fall into it.
    pub connect_timeout: Duration,
    /// Connections that have not sent their CONNECT yet, over all listeners. `0` is unlimited. One more is closed at once.
    ///
    /// TCP listeners without PROXY protocol have a count of their own.
    /// It covers only connections older than a second, and at the limit the oldest one is closed.
    pub max_pending: usize,
    /// The same for one client address (for IPv6 one /64 network, which is what a single host can choose from). `0` is
    /// unlimited. Behind PROXY protocol the announced address counts, not the load balancer's.
    pub max_pending_per_ip: usize,
    /// The largest Remaining Length of a CONNECT, in bytes. The MQTT layer limits all later packets.
    pub max_packet_size: u32,
    /// Connections the kernel completes before they are accepted. The kernel has its own limit too (`somaxconn`).
    pub backlog: i32,
    /// `TCP_NODELAY` for client sockets.
    pub nodelay: bool,
    /// The kernel probes a connection that is silent for this long, and closes it within another 40 % of that time if
    /// the peer does not respond.
    pub tcp_keepalive: Option<Duration>,
    /// The most data in a TLS record to a client, 32 to 16,384 bytes. A client may ask for less.
    ///
    /// Without a limit or a request, an MQTT client's records fit into 1 kB until it is sent a larger packet.
    pub tls_record_bytes_max: Option<usize>,
    /// The client of a WebSocket from these networks has the last address in `X-Forwarded-For`.
    ///
    /// If the listener expects a PROXY header from such a proxy, that header is optional, and counts instead if it is sent.
    /// A proxy must therefore give every WebSocket one of the two headers.
    pub http_proxies: Vec<IpNet>,
}

impl GateConfig {
    /// The given listeners with the defaults: 10 s to connect, 4096 pending connections and 256 per
    /// address, packets of 1 MiB, a backlog of 1024, and no `TCP_NODELAY`.
    pub fn new(listeners: Vec<GateListener>) -> Self {
        Self {
            listeners,
            connect_timeout: Duration::from_secs(10),
            max_pending: 4096,
            max_pending_per_ip: 256,
            max_packet_size: 1024 * 1024,
            backlog: 1024,
            nodelay: false,
            tcp_keepalive: None,
            tls_record_bytes_max: None,
            http_proxies: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn headers_are_expected_from_the_networks_that_are_named_and_from_nobody_else() {
        let networks = ["10.1.0.0/16", "2001:db8::/32"].map(|network| network.parse().unwrap());
        let some = ProxyProtocol::Networks(networks.into());
        for (peer, expected) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("2001:db8::1", true),
            ("10.2.0.1", false),
            ("::ffff:10.2.0.1", false),
            ("2001:db9::1", false),
        ] {
            assert_eq!(some.expects(peer.parse().unwrap()), expected, "{peer}");
        }
        let any = "10.1.2.3".parse().unwrap();
        assert!(ProxyProtocol::Everybody.expects(any));
        assert!(!ProxyProtocol::Off.expects(any) && !ProxyProtocol::Networks(Vec::new()).expects(any));
    }
}
