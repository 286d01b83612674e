//! Forms and supervises the routing cluster, and forwards messages between nodes.
//!
//! The official plugin `rmqtt-cluster-raft` replicates the routing table in memory. This crate runs around it:
//!
//! - [`liveness`] probes the other nodes through the internal service in [`wire`].
//! - [`formation`] decides when the plugin may start, [`watch`] whether it works, and [`voters`] removes former members.
//! - [`leader_search`] keeps the plugin's start from waiting for the names of nodes that are down.
//! - [`fallback`] keeps the node serving while the plugin does not work.
//! - [`routes`] keeps this node's Topic Filters in the table, and announces them until they are replicated.
//! - [`link`] carries frames in order, over the [`port`] shared with rmqtt's gRPC. [`reach`] reports blocked links.
//! - [`tunnel`] authenticates rmqtt's gRPC, and [`raft_guard`] closes the raft's port to other hosts.
//! - [`forwarder`] combines routes and links into [`ciqadamq_core::Forwarding`].

mod cluster;
#[cfg(feature = "compat")]
mod compat;
mod config;
#[cfg(target_os = "linux")]
mod dead_connections;
mod fallback;
mod formation;
mod forwarder;
mod introduction;
mod leader_search;
mod link;
mod liveness;
mod loopback;
mod member;
mod metrics;
mod nodelay;
mod part;
mod plugin;
mod port;
mod raft_guard;
mod raft_port;
mod reach;
mod routes;
#[cfg(feature = "compat")]
mod sessions;
mod sources;
#[cfg(test)]
mod tests;
mod tunnel;
mod voters;
mod watch;
mod wire;

pub use cluster::Cluster;
#[cfg(feature = "compat")]
#[allow(deprecated)]
pub use compat::{GiveStray, in_order};
pub use config::{ClusterConfig, RaftSettings};
pub use loopback::LoopbackPorts;
pub use member::ClusterDeps;
pub use metrics::ClusterMetrics;
pub use part::{PART, RoutesPart};
pub use plugin::register;
#[cfg(feature = "compat")]
#[allow(deprecated)]
pub use sessions::AllSessions;
pub use wire::SERVICE;
