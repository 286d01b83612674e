//! Exports a replicated log's state to Prometheus. It is read at each scrape.

use std::sync::Arc;

use ciqadamq_core::{ClusterPart, RaftRole};
use ciqadamq_metric_table as table;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, IntGaugeVec};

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
        Ok(Self {
            bytes: part.log_bytes().map(|_| table::RAFT_LOG_BYTES.create_for(group)).transpose()?,
            part,
            role: table::RAFT_ROLE.create_for(group)?,
            term: table::RAFT_TERM.create_for(group)?,
            last_log: table::RAFT_LAST_LOG_INDEX.create_for(group)?,
            applied: table::RAFT_APPLIED_INDEX.create_for(group)?,
            members: table::RAFT_MEMBERS.create_for(group)?,
            reachable: table::RAFT_PEER_REACHABLE.create_for(group)?,
            lag: table::RAFT_PEER_LAG.create_for(group)?,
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
