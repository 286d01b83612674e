//! The counts of this node's connections, and of the cluster's queues.

use std::sync::Arc;

use ciqadamq_core::{QueueStatus, Queues};
use ciqadamq_metric_table::{self as table, Metric};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};

use crate::protocol::Code;

/// The most queues that get metric series of their own. This limits the cost of a scrape.
const LISTED_MAX: usize = 1000;

pub(crate) struct Metrics {
    pub(crate) connections: IntGauge,
    pub(crate) published: IntCounter,
    pub(crate) delivered: IntCounter,
    errors: IntCounterVec,
}

struct QueueGauges {
    queues: Arc<dyn Queues>,
    /// These gauges only supply the descriptions. Each scrape fills new gauges.
    described: Vec<IntGaugeVec>,
}

/// A metric and its value.
type Gauge = (Metric<IntGaugeVec>, fn(&QueueStatus) -> u64);

const GAUGES: [Gauge; 3] = [
    (table::AMQP_QUEUE_MESSAGES, |queue| queue.ready),
    (table::AMQP_QUEUE_UNACKNOWLEDGED, |queue| queue.unacknowledged),
    (table::AMQP_QUEUE_CONSUMERS, |queue| queue.consumers.into()),
];

impl Metrics {
    pub(crate) fn register(registry: &Registry, queues: Arc<dyn Queues>) -> prometheus::Result<Self> {
        let metrics = Self {
            connections: table::AMQP_CONNECTIONS.register(registry)?,
            published: table::AMQP_PUBLISHED_TOTAL.register(registry)?,
            delivered: table::AMQP_DELIVERED_TOTAL.register(registry)?,
            errors: table::AMQP_ERRORS_TOTAL.register(registry)?,
        };
        let described = GAUGES.iter().map(|(metric, _)| metric.create()).collect::<Result<_, _>>()?;
        registry.register(Box::new(QueueGauges { queues, described }))?;
        Ok(metrics)
    }

    pub(crate) fn count_error(&self, code: Code) {
        self.errors.with_label_values(&[(code as u16).to_string()]).inc();
    }
}

impl Collector for QueueGauges {
    fn desc(&self) -> Vec<&Desc> {
        self.described.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut queues = self.queues.list_queues("", LISTED_MAX).items;
        // Leave out exclusive queues, because their names change with every connection.
        queues.retain(|queue| !queue.settings.is_exclusive);
        let fill = |(metric, read): &Gauge| {
            let series = metric.create().ok()?;
            queues.iter().for_each(|queue| series.with_label_values(&[&queue.name]).set(read(queue) as i64));
            Some(series.collect())
        };
        GAUGES.iter().filter_map(fill).flatten().collect()
    }
}
