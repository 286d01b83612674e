//! Gauges that are read from rmqtt at each scrape.

use ciqadamq_metric_table::{self as table, Metric};
use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use rmqtt::context::ServerContext;

type Read = fn(&ServerContext) -> i64;

const GAUGES: [(Metric<IntGauge>, Read); 6] = [
    (table::CONNECTIONS, |scx| scx.connections.count() as i64),
    (table::HANDSHAKES, |scx| scx.handshakings.count() as i64),
    (table::SESSIONS, |scx| scx.sessions.count() as i64),
    (table::SUBSCRIPTIONS, |scx| scx.stats.subscriptions.count() as i64),
    (table::MESSAGES_QUEUED, |scx| scx.stats.message_queues.count() as i64),
    (table::MESSAGES_INFLIGHT, |scx| scx.stats.out_inflights.count() as i64),
];

pub(crate) struct EngineGauges {
    scx: ServerContext,
    gauges: Vec<(IntGauge, Read)>,
}

impl EngineGauges {
    pub(crate) fn new(scx: ServerContext) -> prometheus::Result<Self> {
        let gauge = |(metric, read): (Metric<IntGauge>, Read)| Ok((metric.create()?, read));
        let gauges = GAUGES.into_iter().map(gauge).collect::<prometheus::Result<_>>()?;
        Ok(Self { scx, gauges })
    }
}

impl Collector for EngineGauges {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(|(gauge, _)| gauge.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.gauges
            .iter()
            .flat_map(|(gauge, read)| {
                gauge.set(read(&self.scx));
                gauge.collect()
            })
            .collect()
    }
}
