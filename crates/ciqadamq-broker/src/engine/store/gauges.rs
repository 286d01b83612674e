//! The store's metrics, read from the replica at each scrape.

use std::sync::Arc;

use ciqadamq_metric_table::{self as table, Metric};
use ciqadamq_session_state::Usage;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge};

use crate::base::metrics::Metrics;
use crate::sessions::Sessions;

const GAUGES: [Metric<IntGauge>; 8] = [
    table::SESSION_STORE_SESSIONS,
    table::SESSION_STORE_OWED,
    table::SESSION_STORE_MESSAGES,
    table::SESSION_STORE_RETAINED,
    table::SESSION_STORE_BYTES,
    table::SESSION_STORE_DISK_BYTES,
    table::SESSION_STORE_WRITABLE,
    table::SESSION_STORE_DELAYED,
];
const RATIOS: [Metric<Gauge>; 3] =
    [table::SESSION_STORE_USAGE_RATIO, table::SESSION_STORE_LARGEST_QUEUE_RATIO, table::SESSION_STORE_BACKEND_RATIO];
const COUNTERS: [Metric<IntCounter>; 3] =
    [table::SESSION_STORE_COMMITS_TOTAL, table::SESSION_STORE_CHECKPOINTS_TOTAL, table::SESSION_STORE_EVICTED_TOTAL];

#[derive(Default)]
pub(super) struct Totals {
    pub(super) sessions: u64,
    pub(super) queued: u64,
    pub(super) retained: u64,
    owned: u64,
    usage: Usage,
}

pub(super) struct StoreGauges {
    sessions: Arc<Sessions>,
    gauges: Vec<IntGauge>,
    ratios: Vec<Gauge>,
    used: GaugeVec,
    limits: GaugeVec,
    counters: Vec<IntCounter>,
    by_reason: [IntCounterVec; 3],
}

impl Totals {
    /// Each session and queued message counts on one node, so that the nodes' values add up.
    pub(super) fn of(sessions: &Sessions) -> Self {
        sessions.replica().read(|state| {
            let listed = sessions.listed_totals(state);
            let unowned = || state.queued_in_groups() as u64 + state.queued_in_streams();
            Self {
                sessions: listed.persistent,
                queued: listed.persistent_messages + if sessions.is_first(state) { unowned() } else { 0 },
                retained: state.all_retained().len() as u64,
                owned: state.retained_owned() as u64,
                usage: state.usage(),
            }
        })
    }
}

impl StoreGauges {
    pub(super) fn new(sessions: Arc<Sessions>, metrics: &Metrics, tracks_retained: bool) -> prometheus::Result<Self> {
        let mut gauges = GAUGES.iter().map(Metric::create).collect::<Result<Vec<_>, _>>()?;
        let mut counters = COUNTERS.iter().map(Metric::create).collect::<Result<Vec<_>, _>>()?;
        counters.extend([&metrics.stored, &metrics.refused, &metrics.expired_in_store].map(IntCounter::clone));
        if tracks_retained {
            gauges.push(table::RETAIN_OWNED.create()?);
            counters.push(metrics.retained_cleared.clone());
        }
        let ratios = RATIOS.iter().map(Metric::create).collect::<Result<_, _>>()?;
        let (used, limits) = (table::SESSION_STORE_USED.create()?, table::SESSION_STORE_LIMIT.create()?);
        Ok(Self { sessions, gauges, ratios, used, limits, counters, by_reason: metrics.discards.counters() })
    }

    fn all(&self) -> impl Iterator<Item = &dyn Collector> {
        let gauges = self.gauges.iter().map(|gauge| gauge as &dyn Collector);
        let ratios = self.ratios.iter().map(|ratio| ratio as &dyn Collector);
        let counters = self.counters.iter().map(|counter| counter as &dyn Collector);
        let amounts = [&self.used as &dyn Collector, &self.limits];
        gauges
            .chain(ratios)
            .chain(amounts)
            .chain(counters)
            .chain(self.by_reason.iter().map(|counters| counters as &dyn Collector))
    }
}

impl Collector for StoreGauges {
    fn desc(&self) -> Vec<&Desc> {
        self.all().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Totals { sessions, queued, retained, owned, usage } = Totals::of(&self.sessions);
        let log = &self.sessions.replica().log;
        let status = log.status();
        let (delayed, evicted, limits, loads) = self.sessions.replica().read(|state| {
            let largest = state.largest_queues().next().map(|queue| queue.load).unwrap_or_default();
            (
                state.delayed_count() as u64,
                state.evicted(),
                log.limits_in(state),
                [state.charged(), largest, state.backend_load()],
            )
        });
        let messages = usage.messages.saturating_sub(retained);
        let is_writable = log.fault().is_none().into();
        let values =
            [sessions, queued, messages, retained, usage.bytes, status.disk_bytes, is_writable, delayed, owned];
        self.gauges.iter().zip(values).for_each(|(gauge, value)| gauge.set(value as i64));
        self.ratios.iter().zip(loads).for_each(|(gauge, load)| gauge.set(load.ratio(&limits)));
        let [used, ..] = loads;
        for (label, used, limit) in [
            ("messages", used.messages, limits.store_messages),
            ("bytes", used.bytes, limits.store_bytes),
            ("memory_bytes", used.memory, limits.store_memory.bytes()),
        ] {
            self.used.with_label_values(&[label]).set(used as f64);
            self.limits.with_label_values(&[label]).set(limit as f64);
        }
        for (counter, value) in self.counters.iter().zip([status.commits, status.checkpoints, evicted]) {
            counter.inc_by(value.saturating_sub(counter.get()));
        }
        self.all().flat_map(Collector::collect).collect()
    }
}
