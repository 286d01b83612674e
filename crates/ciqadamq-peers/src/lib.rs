//! Calls to the other nodes of a cluster, over their REST APIs.
//!
//! **The model.** A node has an id and a base URL. A call sends bytes to a named service on it and returns bytes,
//! within one timeout. An error says whether the call may have run, so that the caller knows whether a retry is safe.
//! The outcome of the last call to each node is recorded as its reachability.
//!
//! **Transport.** A call is an HTTP request until the node offers an upgrade. Then it is a frame on a standing connection,
//! which needs no task on the calling side. It carries one call at a time, or one ordered stream of calls.
//! [`serve_calls`] is the other end. Each node has one dialler, which opens the connections independently of the calls.
//!
//! **Limits.** Each node gets up to 64 concurrent calls, and 32 more in a vital lane that never waits for the others. A
//! response has at most 8 MiB. The caller's timeout covers every wait.
//!
//! **Tokens.** [`Rotation`] keeps an old replication token valid while another node needs it.

mod book;
mod call;
mod client;
mod connection;
mod credentials;
mod dialler;
mod frame;
mod http;
mod linger;
mod members;
mod names;
mod offer;
mod pace;
mod pool;
mod rotation;
mod round_trip;
mod server;
mod standing;
mod stream;
mod trust;

pub use ciqadamq_os::dns::NAME_UNRESOLVED;
pub use client::{HttpPeers, PeersConfig, PeersError};
pub use dialler::HANDSHAKE_REFUSED;
pub use frame::{OFFER_HEADER, PIPELINING_HEADER, PROTOCOL, Stream, UPGRADE_SERVICE};
pub use members::{MEMBERS_HEADER, NODE_HEADER, parse_members};
pub use rotation::Rotation;
pub use server::{CallLimits, Caller, NO_SUCH_SERVICE, serve_calls};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
