//! The settings of a listener.

use std::time::Duration;

use ciqadamq_gate::{ProxyProtocol, ServerTls};
use ciqadamq_os::resources::Caller;
use prometheus::IntGauge;

/// The limits and transport of one listener.
#[derive(Debug, Clone)]
pub struct ListenerConfig {
    /// Names the listener in logs.
    pub name: &'static str,
    /// Decides how many of the last open files its connections may take.
    pub caller: Caller,
    /// Connections served at once, at least 1. Further ones wait in the kernel's queue.
    pub max_connections: usize,
    /// Connections of one IPv4 address or IPv6 /64 network that are served at once. 0 means no limit.
    pub max_connections_per_address: usize,
    /// Connections of all addresses that may wait because their address is at its limit. A further one is closed.
    pub max_waiting: usize,
    /// The time for each of the PROXY header, the TLS handshake and a request head. It also closes idle connections.
    pub header_timeout: Duration,
    /// How long a client may read nothing of a response.
    pub write_timeout: Duration,
    /// A connection takes no new request after this long, and is closed after twice as long. That limits a slow reader.
    pub age_max: Option<Duration>,
    /// The addresses of the proxies.
    pub proxy_protocol: ProxyProtocol,
    /// What those proxies send.
    pub proxy_header: ProxyHeader,
    /// With this, the listener serves only HTTPS.
    pub tls: Option<ServerTls>,
    /// The start of the paths that other nodes call. Their bodies never wait for the memory pool, so their connections
    /// keep the receive buffer that a long distance needs.
    pub peers_prefix: Option<&'static str>,
    /// Counts the open connections.
    pub connections: Option<IntGauge>,
}

/// How a listener treats the connections of a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeader {
    /// A header is optional. A client behind the proxy could therefore forge one, so its address is ignored.
    Skipped,
    /// A header is required, and names the client.
    Required,
}
