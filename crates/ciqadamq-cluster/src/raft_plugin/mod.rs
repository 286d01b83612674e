//! The code that exists only for `rmqtt-cluster-raft`: the use of its routing table, and the work-arounds for its faults.
//!
//! | the plugin | module |
//! | --- | --- |
//! | stores routes to sessions, not to nodes | [`table`] |
//! | can lose, repeat or delay a proposal | [`reconcile`] |
//! | by default lets its log entries overtake each other | [`settings`] |
//! | can form several clusters, or join itself | [`formation`] |
//! | waits for the name of every node before it leads | [`leader_search`] |
//! | never removes a voter | [`voters`] |
//! | hangs when its quorum is lost for good | [`supervision`], with the decisions in [`watch`] and [`fallback`] |
//! | cannot be stopped | [`raft_port`] |
//! | cannot authenticate | [`loopback`], [`raft_guard`], [`sources`], [`introduction`] |
//! | does not expose its sockets | `sockets`, on Unix |
//! | does not set `TCP_NODELAY` | [`nodelay`] |
//! | keeps connections whose packets vanish | `dead_connections`, on Linux |
//!
//! The crate's README lists the work-arounds that other crates hold.

#[cfg(target_os = "linux")]
mod dead_connections;
pub(crate) mod fallback;
pub(crate) mod formation;
pub(crate) mod introduction;
pub(crate) mod leader_search;
pub(crate) mod loopback;
mod nodelay;
pub(crate) mod raft_guard;
mod raft_port;
pub(crate) mod reconcile;
mod settings;
#[cfg(unix)]
mod sockets;
pub(crate) mod sources;
mod supervision;
pub(crate) mod table;
pub(crate) mod voters;
pub(crate) mod watch;

use ciqadamq_core::watched;

use crate::cluster::Cluster;

/// Starts the tasks that accompany the plugin, once it has started. They run as long as the process, as the plugin does.
pub(crate) fn supervise(cluster: &Cluster) {
    let member = &cluster.member;
    cluster.leader_search.close();
    tokio::spawn(watched("the routing plugin", member.clone().supervise()));
    tokio::spawn(watched("the routing plugin's voters", member.clone().keep_voters(cluster.raft.clone())));
    tokio::spawn(watched("the routing plugin's sockets", nodelay::send_at_once(member.raft_guard.plugin)));
    #[cfg(target_os = "linux")]
    tokio::spawn(watched("the routing plugin's connections", dead_connections::watch(member.clone())));
}
