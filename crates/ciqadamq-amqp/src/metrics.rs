//! The counts of this node's connections, and of the cluster's queues.

use std::sync::Arc;

use ciqadamq_core::{QueueStatus, Queues};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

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

/// A name, its help text and its value.
type Gauge = (&'static str, &'static str, fn(&QueueStatus) -> u64);

const GAUGES: [Gauge; 3] = [
    ("ciqadamq_amqp_queue_messages", "Messages that wait in a queue for a consumer", |queue| queue.ready),
    ("ciqadamq_amqp_queue_unacknowledged", "Messages of a queue that consumers have", |queue| queue.unacknowledged),
    ("ciqadamq_amqp_queue_consumers", "Consumers of a queue on all nodes", |queue| queue.consumers.into()),
];

impl Metrics {
    pub(crate) fn register(registry: &Registry, queues: Arc<dyn Queues>) -> prometheus::Result<Self> {
        let metrics = Self {
            connections: IntGauge::new("ciqadamq_amqp_connections", "AMQP connections that have logged in")?,
            published: IntCounter::new("ciqadamq_amqp_published_total", "Messages that AMQP clients have published")?,
            delivered: IntCounter::new("ciqadamq_amqp_delivered_total", "Messages sent to AMQP clients")?,
            errors: IntCounterVec::new(
                Opts::new("ciqadamq_amqp_errors_total", "AMQP channels and connections closed for a client's error"),
                &["code"],
            )?,
        };
        registry.register(Box::new(metrics.errors.clone()))?;
        registry.register(Box::new(metrics.connections.clone()))?;
        registry.register(Box::new(metrics.published.clone()))?;
        registry.register(Box::new(metrics.delivered.clone()))?;
        let described = GAUGES.iter().map(by_queue).collect::<Result<_, _>>()?;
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
        let fill = |gauge: &Gauge| {
            let series = by_queue(gauge).ok()?;
            queues.iter().for_each(|queue| series.with_label_values(&[&queue.name]).set(gauge.2(queue) as i64));
            Some(series.collect())
        };
        GAUGES.iter().filter_map(fill).flatten().collect()
    }
}

fn by_queue((name, help, _): &Gauge) -> prometheus::Result<IntGaugeVec> {
    IntGaugeVec::new(Opts::new(*name, *help), &["queue"])
}
