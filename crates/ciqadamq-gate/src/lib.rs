//! Accepts TCP, TLS and WebSocket connections, with or without PROXY protocol, and yields MQTT byte streams.
//!
//! A connection is *pending* until it has sent a complete CONNECT. The PROXY header, the TLS handshake, the WebSocket
//! upgrade and the CONNECT share one time limit, and pending connections are limited in number and memory. After the
//! CONNECT, [`Gate::serve`] gives the [`Stream`] to a handler in this process.
//!
//! | module | job |
//! | --- | --- |
//! | `socket`, `gate`, `connection` | binding, accepting, stopping; the task of one connection |
//! | `handshake`, `first_packet` | the steps up to the CONNECT |
//! | `proxy`, `tls`, `ws` | the transport protocols |
//! | `stream`, `io` | the byte stream and the socket under it |
//! | [`transfer`] | reading and writing that stream for a connection, with large payloads in pieces |
//! | `pending`, `eviction`, `allowance`, `tls::pool`, `metrics` | limits and counters |

mod allowance;
mod config;
mod connection;
mod eviction;
mod first_packet;
mod gate;
mod handshake;
mod io;
mod metrics;
mod pending;
mod proxy;
mod socket;
mod stream;
mod tls;
pub mod transfer;
mod ws;

pub use config::{GateConfig, GateListener, ProxyProtocol, Transport};
pub use gate::{Gate, GateError, GateHandle};
pub use proxy::{read_proxy_source, skip_proxy_header};
pub use socket::{bind_socket, limit_receive_buffer};
pub use stream::{Accepted, CloseReason, Handler, Stream};
pub use tls::ca_file::ca_file_config;
pub use tls::chain::{Chain, Issuers};
pub use tls::pinned::pinned_tls_config_or;
pub use tls::pool::HandshakePool;
pub use tls::shared::{ClientTls, Duplex, ServerTls};
pub use tls::validity::{Standing, Validity};
pub use tls::{TlsError, tls_config};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
