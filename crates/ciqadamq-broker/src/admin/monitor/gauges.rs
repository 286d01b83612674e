//! The gauges of the backend's queues, from the latest sample.

use std::sync::Arc;

use ciqadamq_metric_table::{self as table, Metric};
use ciqadamq_session_state::DiscardCause;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, IntGauge, IntGaugeVec};

use crate::admin::monitor::backlogs::{Backlogs, QueueSample};
use crate::base::limits::incidents::{Incidents, Severity};

/// The longest `name` label. A group's filter can be far longer than a queue's name.
const LABEL_BYTES_MAX: usize = 255;

/// A metric and its value.
type QueueGauge = (Metric<GaugeVec>, fn(&QueueSample) -> f64);

const QUEUE_GAUGES: [QueueGauge; 13] = [
    (table::BACKEND_QUEUE_MESSAGES, |queue| queue.load.messages as f64),
    (table::BACKEND_QUEUE_BYTES, |queue| queue.load.bytes as f64),
    (table::BACKEND_QUEUE_OLDEST_SECONDS, |queue| queue.oldest_secs as f64),
    (table::BACKEND_QUEUE_CONSUMERS, |queue| queue.consumers as f64),
    (table::BACKEND_QUEUE_QOS_0_MEMBERS, |queue| queue.members_at_qos_0 as f64),
    (table::BACKEND_QUEUE_DELAYING, |queue| u8::from(queue.is_delaying).into()),
    (table::BACKEND_QUEUE_LIMIT_RATIO, |queue| queue.length_ratio),
    (table::BACKEND_QUEUE_NEEDS_CONSUMER, |queue| u8::from(queue.needs_consumer).into()),
    (table::BACKEND_QUEUE_UNACKNOWLEDGED, |queue| queue.unacknowledged.load.messages as f64),
    (table::BACKEND_QUEUE_UNACKNOWLEDGED_BYTES, |queue| queue.unacknowledged.load.bytes as f64),
    (table::BACKEND_QUEUE_UNACKNOWLEDGED_SECONDS, |queue| queue.unacknowledged.oldest_secs as f64),
    (table::BACKEND_QUEUE_FAILING, |queue| queue.work.map_or(0, |work| work.failing) as f64),
    (table::BACKEND_QUEUE_PARKED, |queue| queue.work.map_or(0, |work| work.parked) as f64),
];

pub(crate) struct Gauges {
    backlogs: Arc<Backlogs>,
    incidents: Arc<Incidents>,
    /// These gauges only supply the descriptions. Each scrape fills new gauges.
    described: Vec<GaugeVec>,
    queue_count: IntGauge,
    drops_oldest: IntGauge,
    oldest_secs: IntGauge,
    key_count: IntGauge,
    key_secs: IntGauge,
    users_near_limit: IntGaugeVec,
    object_ratios: GaugeVec,
}

impl Gauges {
    pub(crate) fn new(backlogs: Arc<Backlogs>, incidents: Arc<Incidents>) -> prometheus::Result<Self> {
        Ok(Self {
            backlogs,
            incidents,
            described: QUEUE_GAUGES.iter().map(|(metric, _)| metric.create()).collect::<Result<_, _>>()?,
            queue_count: table::BACKEND_QUEUES.create()?,
            drops_oldest: table::SESSION_STORE_DROPS_OLDEST.create()?,
            oldest_secs: table::SESSION_STORE_OLDEST_SECONDS.create()?,
            key_count: table::IDEMPOTENCY_KEYS.create()?,
            key_secs: table::IDEMPOTENCY_KEY_SECONDS.create()?,
            users_near_limit: table::SESSION_STORE_USERS_NEAR_LIMIT.create()?,
            object_ratios: table::AMQP_OBJECTS_RATIO.create()?,
        })
    }

    fn totals(&self) -> [&dyn Collector; 7] {
        [
            &self.queue_count,
            &self.drops_oldest,
            &self.oldest_secs,
            &self.key_count,
            &self.key_secs,
            &self.users_near_limit,
            &self.object_ratios,
        ]
    }
}

impl Collector for Gauges {
    fn desc(&self) -> Vec<&Desc> {
        let by_queue = self.described.iter().flat_map(Collector::desc);
        by_queue.chain(self.totals().into_iter().flat_map(Collector::desc)).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let sample = self.backlogs.latest();
        let mut warnings = self.incidents.recent();
        warnings.retain(|incident| incident.severity == Severity::Warning);
        self.queue_count.set(sample.queue_count as i64);
        self.drops_oldest.set(sample.drops_oldest.into());
        self.oldest_secs.set(sample.oldest_secs as i64);
        self.key_count.set(sample.key_count as i64);
        self.key_secs.set(sample.key_secs.into());
        self.users_near_limit.with_label_values(&["input_quota"]).set(sample.senders.len() as i64);
        for (label, cause) in [("account", DiscardCause::AccountFull), ("delayed", DiscardCause::DelayedLimit)] {
            let users = warnings.iter().filter(|warning| warning.reason == cause.as_str()).count();
            self.users_near_limit.with_label_values(&[label]).set(users as i64);
        }
        for limit in &sample.object_limits {
            self.object_ratios.with_label_values(&[limit.name]).set(limit.ratio());
        }
        let fill = |(metric, read): &QueueGauge| {
            let series = metric.create().ok()?;
            for queue in &sample.queues {
                let name = &queue.holder.name;
                let label = &name[..name.floor_char_boundary(LABEL_BYTES_MAX)];
                series.with_label_values(&[queue.holder.kind.as_str(), label]).set(read(queue));
            }
            Some(series.collect())
        };
        let by_queue = QUEUE_GAUGES.iter().filter_map(fill).flatten();
        by_queue.chain(self.totals().into_iter().flat_map(Collector::collect)).collect()
    }
}
