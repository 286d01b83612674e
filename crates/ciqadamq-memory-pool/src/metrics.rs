//! The pool's metrics.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_metric_table::{self as table, Metric};
use prometheus::{Counter, IntCounter, PullingGauge, Registry};

use crate::MemoryPool;

pub(crate) struct Metrics {
    waits: IntCounter,
    wait_seconds: Counter,
    pub(crate) refusals: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            waits: table::MEMORY_POOL_WAITS_TOTAL.register(registry)?,
            wait_seconds: table::MEMORY_POOL_WAIT_SECONDS_TOTAL.register(registry)?,
            refusals: table::MEMORY_POOL_REFUSALS_TOTAL.register(registry)?,
        })
    }

    pub(crate) fn count_wait(&self, waited: Duration) {
        self.waits.inc();
        self.wait_seconds.inc_by(waited.as_secs_f64());
    }
}

pub(crate) fn register_gauges(pool: &Arc<MemoryPool>, registry: &Registry) -> prometheus::Result<()> {
    let gauge = |metric: Metric<PullingGauge>, read: fn(&MemoryPool) -> usize| {
        let pool: Weak<MemoryPool> = Arc::downgrade(pool);
        let value = move || pool.upgrade().map_or(0, |pool| read(&pool)) as f64;
        registry.register(Box::new(metric.pulling(value)?))
    };
    gauge(table::MEMORY_POOL_USED_BYTES, MemoryPool::used_bytes)?;
    gauge(table::MEMORY_POOL_LIMIT_BYTES, MemoryPool::capacity)?;
    gauge(table::MEMORY_POOL_WAITING, MemoryPool::waiting)
}
