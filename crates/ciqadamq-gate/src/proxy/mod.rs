//! PROXY protocol: reads the header that a load balancer sends.
//!
//! A header may arrive byte by byte, and no byte after it is taken from the socket. The `ppp` crate (2.3) does not fit: it
//! needs the whole header in memory, with up to 64 KiB of TLVs. It also rejects input that a receiver must ignore: an
//! unknown address family in a LOCAL header, and more than four words after UNKNOWN.
//! Format: <https://www.haproxy.org/download/2.9/doc/proxy-protocol.txt>.

mod parse;
mod read;

use std::net::SocketAddr;

pub(crate) use read::{read_header, starts_like_header};
pub use read::{read_proxy_source, skip_proxy_header};

/// The first bytes of a version 2 header.
const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// TCP over IPv4, TCP over IPv6.
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;

/// What a header says of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Announced {
    /// The client's address, and the one it connected to.
    Proxied { source: SocketAddr, destination: SocketAddr },
    /// The header names no client: it is the proxy's own health check, or the client is unknown.
    Own,
}

/// The header is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Converts an IPv4-mapped address from a dual-stack socket to IPv4.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}
