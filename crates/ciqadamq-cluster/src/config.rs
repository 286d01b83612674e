//! The routing cluster's configuration, and the settings that it gives `rmqtt-cluster-raft`.

use std::net::SocketAddr;
use std::time::Duration;

use ciqadamq_core::NodeId;

/// The configuration of the routing cluster. It is the same on every node, except for `node` and `has_plugin`.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// This node's id.
    pub node: NodeId,
    /// The ids of all nodes, including this one, sorted.
    pub nodes: Vec<NodeId>,
    /// The node that starts a new cluster. If it is unavailable, the available node with the lowest id does.
    pub starter: NodeId,
    /// Pause between two tries to find the cluster.
    pub join_retry: Duration,
    /// The number of tries before giving up; 0 means no limit.
    pub join_max_retries: u32,
    /// Whether this node runs `rmqtt-cluster-raft`. Without that plugin, the raft's port stays closed, and the node
    /// serves from direct announcements.
    pub has_plugin: bool,
    /// The settings of the plugin's raft.
    pub raft: RaftSettings,
}

/// Settings of `rmqtt-cluster-raft`.
#[derive(Debug, Clone)]
pub struct RaftSettings {
    /// `id@host:port` of each node's gRPC
    pub node_grpc_addrs: Vec<String>,
    /// `id@host:port` of each node's raft
    pub raft_peer_addrs: Vec<String>,
    /// The address on which the raft listens.
    pub laddr: SocketAddr,
    /// The number of raft threads.
    pub worker_threads: usize,
    /// Ticks without a leader before an election.
    pub election_tick: u32,
    /// Ticks between heartbeats.
    pub heartbeat_tick: u32,
    /// Whether a leader without a quorum steps down.
    pub check_quorum: bool,
    /// Whether a candidate holds a pre-vote before an election.
    pub pre_vote: bool,
    /// The length of one tick. The plugin gets several ticks as one where that changes none of the times.
    pub tick: Duration,
    /// The most proposals in one log entry.
    pub proposal_batch_size: u32,
    /// How long an entry waits for more proposals.
    pub proposal_batch_timeout: Duration,
    /// The timeout of a call to another node's raft.
    pub grpc_timeout: Duration,
    /// The timeout of a call to another node's broker.
    pub node_grpc_timeout: Duration,
    /// The interval between snapshots.
    pub snapshot_interval: Duration,
    /// Further settings of the plugin, each as a line of TOML.
    pub more: Vec<String>,
}

/// Three nodes, of which node 1 starts.
#[cfg(test)]
pub(crate) fn test_config(node: NodeId) -> ClusterConfig {
    ClusterConfig {
        node,
        nodes: vec![1, 2, 3],
        starter: 1,
        join_retry: Duration::from_secs(5),
        join_max_retries: 0,
        has_plugin: true,
        raft: RaftSettings {
            node_grpc_addrs: Vec::new(),
            raft_peer_addrs: Vec::new(),
            laddr: ([127, 0, 0, 1], 6003).into(),
            worker_threads: 1,
            election_tick: 60,
            heartbeat_tick: 12,
            check_quorum: true,
            pre_vote: true,
            tick: Duration::from_millis(5),
            proposal_batch_size: 60,
            proposal_batch_timeout: Duration::ZERO,
            grpc_timeout: Duration::from_secs(1),
            node_grpc_timeout: Duration::from_secs(1),
            snapshot_interval: Duration::from_secs(600),
            more: Vec::new(),
        },
    }
}
