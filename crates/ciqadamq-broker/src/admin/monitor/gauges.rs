//! The gauges of the backend's queues, from the latest sample.

use std::sync::Arc;

use ciqadamq_session_state::DiscardCause;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, IntGauge, IntGaugeVec, Opts};

use crate::admin::monitor::backlogs::{Backlogs, QueueSample};
use crate::base::limits::incidents::{Incidents, Severity};

/// The longest `name` label. A group's filter can be far longer than a queue's name.
const LABEL_BYTES_MAX: usize = 255;

/// A name, its help text and its value.
type QueueGauge = (&'static str, &'static str, fn(&QueueSample) -> f64);

const QUEUE_GAUGES: [QueueGauge; 13] = [
    ("ciqadamq_backend_queue_messages", "Messages that wait for a consumer", |queue| queue.load.messages as f64),
    ("ciqadamq_backend_queue_bytes", "Their size", |queue| queue.load.bytes as f64),
    ("ciqadamq_backend_queue_oldest_seconds", "The age of the first of them", |queue| queue.oldest_secs as f64),
    ("ciqadamq_backend_queue_consumers", "Consumers or connected members", |queue| queue.consumers as f64),
    ("ciqadamq_backend_queue_qos_0_members", "Members of a declared group that have subscribed at QoS 0", |queue| {
        queue.members_at_qos_0 as f64
    }),
    ("ciqadamq_backend_queue_delaying", "1 if the first message waits to be dead-lettered", |queue| {
        u8::from(queue.is_delaying).into()
    }),
    ("ciqadamq_backend_queue_limit_ratio", "The used part of a length with reject-publish", |queue| queue.length_ratio),
    ("ciqadamq_backend_queue_needs_consumer", "0 if it delays or parks messages, or keeps only the latest", |queue| {
        u8::from(queue.needs_consumer).into()
    }),
    ("ciqadamq_backend_queue_unacknowledged", "Messages that consumers have and have not acknowledged", |queue| {
        queue.unacknowledged.load.messages as f64
    }),
    ("ciqadamq_backend_queue_unacknowledged_bytes", "Their size", |queue| queue.unacknowledged.load.bytes as f64),
    ("ciqadamq_backend_queue_unacknowledged_seconds", "For how long a consumer has had the oldest of them", |queue| {
        queue.unacknowledged.oldest_secs as f64
    }),
    ("ciqadamq_backend_queue_failing", "Messages that a work queue will try again", |queue| {
        queue.work.map_or(0, |work| work.failing) as f64
    }),
    ("ciqadamq_backend_queue_parked", "Messages that a work queue has parked", |queue| {
        queue.work.map_or(0, |work| work.parked) as f64
    }),
];

pub(crate) struct Gauges {
    backlogs: Arc<Backlogs>,
    incidents: Arc<Incidents>,
    /// These gauges only supply the descriptions. Each scrape fills new gauges.
    described: Vec<GaugeVec>,
    queue_count: IntGauge,
    drops_oldest: IntGauge,
    key_count: IntGauge,
    key_secs: IntGauge,
    users_near_limit: IntGaugeVec,
    object_ratios: GaugeVec,
}

impl Gauges {
    pub(crate) fn new(backlogs: Arc<Backlogs>, incidents: Arc<Incidents>) -> prometheus::Result<Self> {
        let near_limit = Opts::new("ciqadamq_session_store_users_near_limit", "Users who have used 70 % of a limit");
        let object_ratios = Opts::new("ciqadamq_amqp_objects_ratio", "The used part of a limit on AMQP objects");
        Ok(Self {
            backlogs,
            incidents,
            described: QUEUE_GAUGES.iter().map(by_queue).collect::<Result<_, _>>()?,
            queue_count: IntGauge::new("ciqadamq_backend_queues", "The backend's groups and queues")?,
            drops_oldest: IntGauge::new("ciqadamq_session_store_drops_oldest", "1 if a full store makes room")?,
            key_count: IntGauge::new("ciqadamq_idempotency_keys", "Remembered idempotency keys")?,
            key_secs: IntGauge::new("ciqadamq_idempotency_key_seconds", "How long an idempotency key lasts")?,
            users_near_limit: IntGaugeVec::new(near_limit, &["limit"])?,
            object_ratios: GaugeVec::new(object_ratios, &["limit"])?,
        })
    }

    fn totals(&self) -> [&dyn Collector; 6] {
        [
            &self.queue_count,
            &self.drops_oldest,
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
        let fill = |gauge: &QueueGauge| {
            let series = by_queue(gauge).ok()?;
            for queue in &sample.queues {
                let name = &queue.holder.name;
                let label = &name[..name.floor_char_boundary(LABEL_BYTES_MAX)];
                series.with_label_values(&[queue.holder.kind.as_str(), label]).set(gauge.2(queue));
            }
            Some(series.collect())
        };
        let by_queue = QUEUE_GAUGES.iter().filter_map(fill).flatten();
        by_queue.chain(self.totals().into_iter().flat_map(Collector::collect)).collect()
    }
}

fn by_queue((name, help, _): &QueueGauge) -> prometheus::Result<GaugeVec> {
    GaugeVec::new(Opts::new(*name, *help), &["kind", "name"])
}
