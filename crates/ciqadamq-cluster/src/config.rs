//! The routing cluster's configuration, and the settings that it gives `rmqtt-cluster-raft`.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use ciqadamq_core::NodeId;

/// The configuration of the routing cluster. It is the same on every node, except for `node`.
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
    /// Has no effect: the session log keeps the sessions of a node that is down.
    pub keep_dead: Duration,
    /// Has no effect: a publisher does not wait for a clean subscriber's node.
    pub publishers_wait: bool,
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
    /// The length of one tick.
    pub tick: Duration,
    /// The most proposals in one log entry.
    pub proposal_batch_size: u32,
    /// How long an entry waits for more proposals.
    pub proposal_batch_timeout: Duration,
    /// The timeout of a call to another node's raft.
    pub grpc_timeout: Duration,
    /// The timeout of a call to another node's broker.
    pub node_grpc_timeout: Duration,
    /// How long an unfinished CONNECT keeps its client id locked.
    pub try_lock_timeout: Duration,
    /// The interval between snapshots.
    pub snapshot_interval: Duration,
    /// Further settings of the plugin, each as a line of TOML.
    pub more: Vec<String>,
}

const MAX_SIZE_PER_MSG: &str = "raft.max_size_per_msg";

impl RaftSettings {
    /// The plugin's settings as TOML.
    ///
    /// `leader_id` is always this node, so the plugin joins a leader if it finds one and leads otherwise.
    /// [`crate::formation`] starts the plugin only when that choice is safe.
    pub fn to_toml(&self, node: NodeId) -> String {
        let list = |addrs: &[String]| {
            let quoted: Vec<String> =
                addrs.iter().map(|addr| serde_json::Value::from(addr.as_str()).to_string()).collect();
            format!("[{}]", quoted.join(", "))
        };
        let mut text = String::new();
        let mut line = |key: &str, value: &dyn std::fmt::Display| {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{key} = {value}");
        };
        line("leader_id", &node);
        line("laddr", &serde_json::Value::from(self.laddr.to_string()));
        line("worker_threads", &self.worker_threads);
        line("node_grpc_addrs", &list(&self.node_grpc_addrs));
        line("raft_peer_addrs", &list(&self.raft_peer_addrs));
        // The plugin would exit the process abruptly. Our supervision shuts down cleanly instead.
        line("health.exit_on_node_unavailable", &false);
        let ms = |duration: Duration| format!("\"{}ms\"", duration.as_millis());
        line("node_grpc_client_timeout", &ms(self.node_grpc_timeout));
        line("try_lock_timeout", &ms(self.try_lock_timeout));
        line("raft.heartbeat", &ms(self.tick));
        line("raft.proposal_batch_size", &self.proposal_batch_size);
        line("raft.proposal_batch_timeout", &ms(self.proposal_batch_timeout));
        line("raft.grpc_timeout", &ms(self.grpc_timeout));
        line("raft.snapshot_interval", &ms(self.snapshot_interval));
        line("raft.election_tick", &self.election_tick);
        line("raft.heartbeat_tick", &self.heartbeat_tick);
        line("raft.check_quorum", &self.check_quorum);
        line("raft.pre_vote", &self.pre_vote);
        // Batch log entries into one message. By default each entry is sent separately, and messages can overtake each
        // other. The follower then refuses the early ones, and the leader resends them all.
        if !self.more.iter().any(|more| more.trim_start().starts_with(MAX_SIZE_PER_MSG)) {
            line(MAX_SIZE_PER_MSG, &(1024 * 1024));
        }
        for more in &self.more {
            text.push_str(more);
            text.push('\n');
        }
        text
    }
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
        keep_dead: Duration::from_secs(60),
        publishers_wait: true,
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
            try_lock_timeout: Duration::from_secs(3),
            snapshot_interval: Duration::from_secs(600),
            more: Vec::new(),
        },
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_plugin_is_told_to_lead_unless_it_finds_a_leader() {
        let mut config = super::test_config(7);
        config.raft.more.push("raft.max_inflight_msgs = 256".into());
        let text = config.raft.to_toml(config.node);
        for line in ["leader_id = 7", "raft.heartbeat = \"5ms\"", "raft.max_inflight_msgs = 256"] {
            assert!(text.lines().any(|l| l == line), "{line} not in\n{text}");
        }
    }

    #[test]
    fn an_operators_setting_replaces_our_default() {
        let mut config = super::test_config(7);
        let given = |config: &super::ClusterConfig| {
            let text = config.raft.to_toml(config.node);
            text.lines().filter(|line| line.contains("max_size_per_msg")).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(given(&config), ["raft.max_size_per_msg = 1048576"]);
        config.raft.more.push("raft.max_size_per_msg = 0".into());
        assert_eq!(given(&config), ["raft.max_size_per_msg = 0"]);
    }
}
