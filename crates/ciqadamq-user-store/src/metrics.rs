//! Exports the store's statistics to Prometheus. They are read at each scrape.

use std::sync::Arc;

use ciqadamq_core::UserDirectory;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Opts, Registry};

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
        let gauge = |name: &str, help: &str| IntGauge::with_opts(Opts::new(name, help));
        Ok(Self {
            directory,
            users: gauge("ciqadamq_users", "Users in the directory")?,
            revision: gauge("ciqadamq_users_revision", "Revision of the last applied user change")?,
            bytes: gauge("ciqadamq_users_bytes", "Size of the user store on disk, in bytes")?,
            writable: gauge("ciqadamq_users_writable", "1 if the user store accepts changes, 0 if it refuses them")?,
            changes: IntCounterVec::new(
                Opts::new("ciqadamq_users_changes_total", "Requested user changes, by result"),
                &["result"],
            )?,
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
