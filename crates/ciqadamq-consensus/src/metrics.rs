//! Exports a replicated log's state to Prometheus. It is read at each scrape.

use std::sync::Arc;

use ciqadamq_core::{ClusterPart, RaftRole};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, IntGaugeVec, Opts};

/// Gauges of one node.
pub struct RaftGauges {
    part: Arc<dyn ClusterPart>,
    role: IntGaugeVec,
    term: IntGauge,
    last_log: IntGauge,
    applied: IntGauge,
    members: IntGauge,
    reachable: IntGaugeVec,
    lag: IntGaugeVec,
    bytes: Option<IntGauge>,
}

impl RaftGauges {
    /// The gauges `ciqadamq_{group}_raft_*`.
    pub fn new(group: &str, part: Arc<dyn ClusterPart>) -> prometheus::Result<Self> {
        let opts =
            |name: &str, help: &str| Opts::new(format!("ciqadamq_{group}_raft_{name}"), help.replace("{}", group));
        let gauge = |name: &str, help: &str| IntGauge::with_opts(opts(name, help));
        let by = |name: &str, help: &str, label: &str| IntGaugeVec::new(opts(name, help), &[label]);
        Ok(Self {
            bytes: part
                .log_bytes()
                .map(|_| gauge("log_bytes", "Size of the log of {} on disk, with its checkpoint"))
                .transpose()?,
            part,
            role: by("role", "1 for this node's role in the raft of {}", "role")?,
            term: gauge("term", "Term of the raft of {}")?,
            last_log: gauge("last_log_index", "Last entry in this node's log of {}")?,
            applied: gauge("applied_index", "Last entry of the log of {} applied here")?,
            members: gauge("members", "Members of the raft of {}, this node included")?,
            reachable: by("peer_reachable", "1 if the member responded to the last call", "peer")?,
            lag: by("peer_lag", "Entries that the member is behind; on the leader only", "peer")?,
        })
    }
}

impl Collector for RaftGauges {
    fn desc(&self) -> Vec<&Desc> {
        let vectors = [&self.role, &self.reachable, &self.lag].into_iter().flat_map(Collector::desc);
        [&self.term, &self.last_log, &self.applied, &self.members]
            .into_iter()
            .chain(&self.bytes)
            .flat_map(Collector::desc)
            .chain(vectors)
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let view = self.part.raft();
        for role in [RaftRole::Leader, RaftRole::Follower, RaftRole::Candidate, RaftRole::Learner, RaftRole::Out] {
            self.role.with_label_values(&[role.as_str()]).set(i64::from(role == view.role));
        }
        self.term.set(view.term.unwrap_or(0) as i64);
        self.last_log.set(view.last_log_index.unwrap_or(0) as i64);
        self.applied.set(view.applied_index.unwrap_or(0) as i64);
        self.members.set((view.voters.len() + view.learners.len()) as i64);
        if let Some(bytes) = &self.bytes {
            bytes.set(self.part.log_bytes().unwrap_or(0) as i64);
        }
        // Drop the old series: the members change, and only the leader knows their lag.
        self.reachable.reset();
        self.lag.reset();
        for peer in &view.peers {
            let id = peer.node.to_string();
            if let Some(reachable) = peer.reachable {
                self.reachable.with_label_values(&[&id]).set(i64::from(reachable));
            }
            if let Some(lag) = peer.lag {
                self.lag.with_label_values(&[&id]).set(lag as i64);
            }
        }
        let vectors = [&self.role, &self.reachable, &self.lag].into_iter().flat_map(Collector::collect);
        [&self.term, &self.last_log, &self.applied, &self.members]
            .into_iter()
            .chain(&self.bytes)
            .flat_map(Collector::collect)
            .chain(vectors)
            .collect()
    }
}
