//! Writes the plugin's settings, and replaces those of its defaults that do harm.

use std::fmt::Write as _;
use std::time::Duration;

use ciqadamq_core::NodeId;

// By its public path, which the `config` fuzz target also has when it includes this file.
use crate::RaftSettings;

const MAX_SIZE_PER_MSG: &str = "raft.max_size_per_msg";
/// The plugin's timer makes each tick this much longer than configured. A merged tick includes that for all its parts.
const TIMER_ROUNDING: Duration = Duration::from_millis(1);
/// Ticks are merged up to this configured length.
const MERGED_TICK_MAX: Duration = Duration::from_millis(50);
/// A node draws its election timeout from as many values as the timeout has ticks. Too few would split the votes.
const ELECTION_TICKS_MIN: u32 = 10;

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
        let merged = self.merged_ticks();
        line("raft.heartbeat", &ms((self.tick + TIMER_ROUNDING) * merged - TIMER_ROUNDING));
        line("raft.proposal_batch_size", &self.proposal_batch_size);
        line("raft.proposal_batch_timeout", &ms(self.proposal_batch_timeout));
        line("raft.grpc_timeout", &ms(self.grpc_timeout));
        line("raft.snapshot_interval", &ms(self.snapshot_interval));
        line("raft.election_tick", &(self.election_tick / merged));
        line("raft.heartbeat_tick", &(self.heartbeat_tick / merged));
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

    /// The number of configured ticks in one of the plugin's. Its thread wakes for each tick, even on an idle node.
    fn merged_ticks(&self) -> u32 {
        // `min_election_tick` and `max_election_tick` count configured ticks too.
        if self.more.iter().any(|more| more.contains("election_tick")) {
            return 1;
        }
        // Only a tick sends a batch that waits for more proposals.
        let tick_max = if self.proposal_batch_timeout.is_zero() { MERGED_TICK_MAX } else { self.tick };
        let candidates =
            (1..=self.election_tick / ELECTION_TICKS_MIN).take_while(|ticks| self.tick * *ticks <= tick_max);
        let keeps_times =
            |ticks: &u32| self.election_tick.is_multiple_of(*ticks) && self.heartbeat_tick.is_multiple_of(*ticks);
        candidates.filter(keeps_times).max().unwrap_or(1)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::RaftSettings;
    use crate::config::{ClusterConfig, test_config};

    #[test]
    fn the_plugin_is_told_to_lead_unless_it_finds_a_leader() {
        let mut config = test_config(7);
        config.raft.more.push("raft.max_inflight_msgs = 256".into());
        let text = config.raft.to_toml(config.node);
        for line in ["leader_id = 7", "raft.max_inflight_msgs = 256"] {
            assert!(text.lines().any(|l| l == line), "{line} not in\n{text}");
        }
    }

    /// The tick's length, and the ticks of an election timeout and of a heartbeat.
    fn timing(settings: &RaftSettings) -> String {
        let text = settings.to_toml(1);
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = ")).unwrap();
        ["raft.heartbeat", "raft.election_tick", "raft.heartbeat_tick"].map(value).join(" ").replace('"', "")
    }

    #[test]
    fn ticks_are_merged_without_changing_a_time() {
        let cases = [
            (5, 100, 20, "59ms 10 2"),
            (5, 60, 12, "35ms 10 2"),
            (5, 1000, 200, "59ms 100 20"),
            (5, 100, 7, "5ms 100 7"),
            (20, 5, 1, "20ms 5 1"),
            (100, 100, 20, "100ms 100 20"),
        ];
        for (tick_ms, election_tick, heartbeat_tick, expected) in cases {
            let tick = Duration::from_millis(tick_ms);
            assert_eq!(timing(&RaftSettings { tick, election_tick, heartbeat_tick, ..test_config(1).raft }), expected);
        }
    }

    #[test]
    fn ticks_stay_apart_if_another_setting_depends_on_them() {
        let batching = RaftSettings { proposal_batch_timeout: Duration::from_millis(2), ..test_config(1).raft };
        assert_eq!(timing(&batching), "5ms 60 12");
        let limited = RaftSettings { more: vec!["raft.max_election_tick = 90".into()], ..test_config(1).raft };
        assert_eq!(timing(&limited), "5ms 60 12");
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
