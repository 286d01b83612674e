//! Exports the cache's statistics to Prometheus. They are read at each scrape.

use std::sync::Arc;

use ciqadamq_metric_table as table;
use prometheus::IntCounter;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use crate::memo::Memo;

pub(crate) struct RouterMetrics {
    memo: Arc<Memo>,
    counters: [IntCounter; 3],
}

impl RouterMetrics {
    pub(crate) fn new(memo: Arc<Memo>) -> prometheus::Result<Self> {
        let counters = [
            table::ROUTER_HITS_TOTAL.create()?,
            table::ROUTER_MISSES_TOTAL.create()?,
            table::ROUTER_EVICTIONS_TOTAL.create()?,
        ];
        Ok(Self { memo, counters })
    }
}

impl Collector for RouterMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.counters.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let counts = self.memo.counts();
        for (counter, value) in self.counters.iter().zip([counts.hits, counts.misses, counts.evictions]) {
            counter.inc_by(value.saturating_sub(counter.get()));
        }
        self.counters.iter().flat_map(Collector::collect).collect()
    }
}
