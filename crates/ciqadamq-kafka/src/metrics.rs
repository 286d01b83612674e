//! The metrics of both plugins.

use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry};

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
        let counter = |name: &str, help: &str| -> prometheus::Result<IntCounterVec> {
            let options = Opts::new(name, help);
            let counter = IntCounterVec::new(options, &["direction", "bridge"])?;
            registry.register(Box::new(counter.clone()))?;
            Ok(counter)
        };
        let partitions = Opts::new("ciqadamq_kafka_partitions", "Partitions that this node reads for an ingress");
        let partitions = IntGaugeVec::new(partitions, &["bridge"])?;
        registry.register(Box::new(partitions.clone()))?;
        Ok(Self {
            partitions,
            records: counter("ciqadamq_kafka_records_total", "Records that were written to Kafka, or published")?,
            skipped: counter("ciqadamq_kafka_skipped_total", "Records that can never be bridged")?,
            errors: counter("ciqadamq_kafka_errors_total", "Failures after which a Kafka bridge tries again")?,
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
