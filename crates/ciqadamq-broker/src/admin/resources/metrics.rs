//! The metrics of the process's limits.

use ciqadamq_resources::Usage;
use prometheus::{IntCounter, PullingGauge, Registry};

/// Registers the metrics, and returns the counter of shed queues.
pub(super) fn register(registry: &Registry) -> prometheus::Result<IntCounter> {
    let gauge = |name: &str, help: &str, read: fn(Usage) -> u64| {
        let value = move || read(Usage::current()) as f64;
        registry.register(Box::new(PullingGauge::new(name, help, Box::new(value))?))
    };
    gauge("ciqadamq_memory_limit_bytes", "The memory that the node keeps within", |usage| usage.memory_bytes_max)?;
    gauge("ciqadamq_memory_used_bytes", "The memory that counts against that limit", |usage| usage.memory_bytes)?;
    gauge("ciqadamq_memory_alarm", "1 while publishers are paused for lack of memory", |usage| {
        usage.has_memory_alarm.into()
    })?;
    gauge("ciqadamq_open_files", "Open file descriptors", |usage| usage.open_files)?;
    gauge("ciqadamq_open_files_limit", "The limit of open file descriptors", |usage| usage.open_files_max)?;
    let shed = IntCounter::new("ciqadamq_queues_shed_total", "Connections closed to free memory")?;
    registry.register(Box::new(shed.clone()))?;
    Ok(shed)
}
