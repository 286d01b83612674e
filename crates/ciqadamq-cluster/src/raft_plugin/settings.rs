//! Writes the plugin's settings, and replaces those of its defaults that do harm.

use std::fmt::Write as _;
use std::time::Duration;

use ciqadamq_core::NodeId;

// By its public path, which the `config` fuzz target also has when it includes this file.
use crate::RaftSettings;

const MAX_SIZE_PER_MSG: &str = "raft.max_size_per_msg";

impl RaftSettings {
    /// The plugin's settings as TOML.
    ///
    /// `leader_id` is always this node, so the plugin joins a leader if it finds one and leads otherwise.
    /// [`super::formation`] starts the plugin only when that choice is safe.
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

#[cfg(test)]
mod tests {
    use crate::config::{ClusterConfig, test_config};

    #[test]
    fn the_plugin_is_told_to_lead_unless_it_finds_a_leader() {
        let mut config = test_config(7);
        config.raft.more.push("raft.max_inflight_msgs = 256".into());
        let text = config.raft.to_toml(config.node);
        for line in ["leader_id = 7", "raft.heartbeat = \"5ms\"", "raft.max_inflight_msgs = 256"] {
            assert!(text.lines().any(|l| l == line), "{line} not in\n{text}");
        }
    }

    #[test]
    fn an_operators_setting_replaces_our_default() {
        let mut config = test_config(7);
        let given = |config: &ClusterConfig| {
            let text = config.raft.to_toml(config.node);
            text.lines().filter(|line| line.contains("max_size_per_msg")).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(given(&config), ["raft.max_size_per_msg = 1048576"]);
        config.raft.more.push("raft.max_size_per_msg = 0".into());
        assert_eq!(given(&config), ["raft.max_size_per_msg = 0"]);
    }
}
