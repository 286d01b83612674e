//! Exports the store's statistics to Prometheus. They are read at each scrape.

use std::sync::Arc;

use ciqadamq_core::UserDirectory;
use ciqadamq_metric_table as table;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Registry};

use crate::raft::RaftGauges;
use crate::{Counters, ReplicatedUsers};

/// Registers the metrics of the user store. Call it before the plugin starts: a node first waits for its cluster, and
/// operators need the metrics during that wait.
///
/// # Errors
/// If the metrics are already registered.
pub fn register_metrics(users: &Arc<ReplicatedUsers>, registry: &Registry) -> prometheus::Result<()> {
    registry.register(Box::new(RaftGauges::new("users", users.clone())?))?;
    registry.register(Box::new(users.fault_metrics()?))?;
    registry.register(Box::new(StoreMetrics::new(users.clone())?))
}

struct StoreMetrics {
    directory: Arc<ReplicatedUsers>,
    users: IntGauge,
    revision: IntGauge,
    bytes: IntGauge,
    writable: IntGauge,
    changes: IntCounterVec,
}

impl StoreMetrics {
    fn new(directory: Arc<ReplicatedUsers>) -> prometheus::Result<Self> {
        Ok(Self {
            directory,
            users: table::USERS.create()?,
            revision: table::USERS_REVISION.create()?,
            bytes: table::USERS_BYTES.create()?,
            writable: table::USERS_WRITABLE.create()?,
            changes: table::USERS_CHANGES_TOTAL.create()?,
        })
    }

    /// Advances the Prometheus counters to the store's values.
    fn follow(&self, counters: Counters) {
        let Counters { commits: _, applied, rejected, failed, busy } = counters;
        for (result, value) in [("applied", applied), ("rejected", rejected), ("failed", failed), ("busy", busy)] {
            let counter = self.changes.with_label_values(&[result]);
            counter.inc_by(value.saturating_sub(counter.get()));
        }
    }
}

impl Collector for StoreMetrics {
    fn desc(&self) -> Vec<&Desc> {
        let gauges = [&self.users, &self.revision, &self.bytes, &self.writable];
        gauges.into_iter().flat_map(Collector::desc).chain(self.changes.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let status = self.directory.status();
        self.users.set(status.users as i64);
        self.revision.set(status.revision.0 as i64);
        self.bytes.set(status.bytes as i64);
        self.writable.set(i64::from(status.read_only.is_none()));
        self.follow(self.directory.store().counters());
        let gauges = [&self.users, &self.revision, &self.bytes, &self.writable];
        gauges.into_iter().flat_map(Collector::collect).chain(self.changes.collect()).collect()
    }
}
