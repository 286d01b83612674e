//! The metrics of reading secrets. Their labels have few values, which the configuration fixes.

use ciqadamq_metric_table as table;
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Registry};

use crate::id::SecretId;

/// The metrics of one node's secrets.
#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    reads: IntCounterVec,
    changes: IntCounterVec,
    stale: IntGaugeVec,
    renewal_failed: IntGauge,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            reads: table::SECRETS_READS_TOTAL.register(registry)?,
            changes: table::SECRETS_CHANGES_TOTAL.register(registry)?,
            stale: table::SECRETS_STALE.register(registry)?,
            renewal_failed: table::SECRETS_RENEWAL_FAILED.create()?,
        })
    }

    /// Shows the series of a source at 0, because `increase()` misses the first sample of a series.
    pub(crate) fn watch(&self, ids: &[SecretId], registry: &Registry) -> prometheus::Result<()> {
        ids.iter().for_each(|id| self.show(id));
        registry.register(Box::new(self.renewal_failed.clone()))
    }

    /// The same for one secret.
    pub(crate) fn show(&self, id: &SecretId) {
        self.changes.with_label_values(&[id.to_string().as_str()]);
        self.stale.with_label_values(&[id.to_string().as_str()]);
    }

    pub(crate) fn renewal_failed(&self, has_failed: bool) {
        self.renewal_failed.set(has_failed.into());
    }

    pub(crate) fn read(&self, id: &SecretId, outcome: &str) {
        self.reads.with_label_values(&[id.to_string().as_str(), outcome]).inc();
    }

    pub(crate) fn changed(&self, id: &SecretId) {
        self.changes.with_label_values(&[id.to_string().as_str()]).inc();
    }

    pub(crate) fn stale(&self, id: &SecretId, stale: bool) {
        self.stale.with_label_values(&[id.to_string().as_str()]).set(stale.into());
    }
}
