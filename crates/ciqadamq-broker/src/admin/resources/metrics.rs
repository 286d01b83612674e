//! The metrics of the process's limits.

use ciqadamq_metric_table::{self as table, Metric};
use ciqadamq_os::resources::Usage;
use prometheus::{IntCounter, PullingGauge, Registry};

/// Registers the metrics, and returns the counter of shed queues.
pub(super) fn register(registry: &Registry) -> prometheus::Result<IntCounter> {
    let gauge = |metric: Metric<PullingGauge>, read: fn(Usage) -> u64| {
        let value = move || read(Usage::current()) as f64;
        registry.register(Box::new(metric.pulling(value)?))
    };
    gauge(table::MEMORY_LIMIT_BYTES, |usage| usage.memory_bytes_max)?;
    gauge(table::MEMORY_USED_BYTES, |usage| usage.memory_bytes)?;
    gauge(table::MEMORY_ALARM, |usage| usage.has_memory_alarm.into())?;
    gauge(table::OPEN_FILES, |usage| usage.open_files)?;
    gauge(table::OPEN_FILES_LIMIT, |usage| usage.open_files_max)?;
    table::QUEUES_SHED_TOTAL.register(registry)
}
