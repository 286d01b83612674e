//! The metrics of both plugins.

use ciqadamq_metric_table as table;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Registry};

pub(crate) struct Metrics {
    records: IntCounterVec,
    skipped: IntCounterVec,
    errors: IntCounterVec,
    partitions: IntGaugeVec,
}

/// The metrics of one bridge.
#[derive(Clone)]
pub(crate) struct Counters {
    pub(crate) records: IntCounter,
    pub(crate) skipped: IntCounter,
    pub(crate) errors: IntCounter,
    /// By the name of a bridge. Only an ingress adds its series.
    pub(crate) partitions: IntGaugeVec,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let partitions = table::KAFKA_PARTITIONS.register(registry)?;
        Ok(Self {
            partitions,
            records: table::KAFKA_RECORDS_TOTAL.register(registry)?,
            skipped: table::KAFKA_SKIPPED_TOTAL.register(registry)?,
            errors: table::KAFKA_ERRORS_TOTAL.register(registry)?,
        })
    }

    pub(crate) fn of(&self, direction: &str, bridge: &str) -> Counters {
        let labels = [direction, bridge];
        Counters {
            records: self.records.with_label_values(&labels),
            skipped: self.skipped.with_label_values(&labels),
            errors: self.errors.with_label_values(&labels),
            partitions: self.partitions.clone(),
        }
    }
}
