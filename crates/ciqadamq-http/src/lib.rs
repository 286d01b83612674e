//! The HTTP/1 listener of the broker's APIs: connection limits, PROXY protocol, TLS, and an orderly stop.
//!
//! The REST API uses salvo's routing, but not its server. That server accepts connections without a limit, spins when
//! the process is out of file descriptors, and lets a client stay silent before its first byte. It also speaks HTTP/2 as
//! soon as any crate enables that, and then one connection carries many requests past these limits.
//!
//! This crate is wiring between our plugins, and its API may change in any release.

mod body;
mod config;
mod connection;
mod listener;
mod requests;
mod slots;
mod takeover;
mod wire;

pub use body::{BodyError, BodyLimits, BodyReader, Recounted, read_without_permit};
pub use ciqadamq_os::resources::Caller;
pub use config::{ListenerConfig, ProxyHeader};
pub use connection::Peer;
pub use listener::Listener;
pub use requests::{OpenRequests, Stopped};
pub use takeover::{Takeover, Upgraded};
