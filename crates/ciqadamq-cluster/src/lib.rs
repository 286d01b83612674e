//! Forms and supervises the routing cluster, and forwards messages between nodes.
//!
//! - [`liveness`] probes the other nodes through the internal service in [`wire`].
//! - [`routes`] announces this node's Topic Filters to the others, and keeps theirs.
//! - [`link`] carries frames in order, over the [`port`] shared with rmqtt's gRPC. [`reach`] reports blocked links.
//! - [`tunnel`] authenticates rmqtt's gRPC.
//! - [`forwarder`] combines routes and links into [`ciqadamq_core::Forwarding`].
//! - [`raft_plugin`] has the code that exists only for the official plugin `rmqtt-cluster-raft`, which replicates the
//!   routing table in memory.

mod cluster;
mod config;
mod forwarder;
mod link;
mod liveness;
mod member;
mod metrics;
mod part;
mod plugin;
mod port;
mod raft_plugin;
mod reach;
mod routes;
#[cfg(test)]
mod tests;
mod tunnel;
mod wire;

pub use cluster::Cluster;
pub use config::{ClusterConfig, RaftSettings};
pub use member::ClusterDeps;
pub use metrics::ClusterMetrics;
pub use part::{PART, RoutesPart};
pub use plugin::register;
pub use raft_plugin::loopback::LoopbackPorts;
pub use wire::SERVICE;
