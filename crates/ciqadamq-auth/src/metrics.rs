//! Counters of logins and revocations.

use std::sync::Arc;

use ciqadamq_metric_table as table;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge, Registry};

use crate::pool::HashPool;

/// The plugin's metrics. Register them once per process.
pub(crate) struct AuthMetrics {
    /// Logins by result.
    pub logins: IntCounterVec,
    /// Seconds from CONNECT to the decision.
    pub seconds: Histogram,
    /// Sessions that were ended because their login was revoked.
    pub withdrawn: IntCounter,
    /// Stored subscriptions that were removed because the ACL no longer allows them.
    pub unkept: IntCounter,
    /// Logins refused after authentication, because another user took the client id meanwhile.
    pub contested: IntCounter,
    /// Logins whose password went to the hashing threads.
    pub hashed: IntCounter,
    /// New fast verifiers that other nodes have sent.
    pub verifiers_received: IntCounter,
    /// Peers whose pepper differs from this node's.
    pub other_peppers: IntGauge,
}

impl AuthMetrics {
    /// Registers the metrics.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let metrics = Self {
            logins: table::AUTH_LOGINS_TOTAL.register(registry)?,
            seconds: table::AUTH_LOGIN_SECONDS
                .with_buckets(vec![0.000_05, 0.000_2, 0.001, 0.005, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0])?,
            withdrawn: table::AUTH_SESSIONS_WITHDRAWN_TOTAL.register(registry)?,
            unkept: table::AUTH_SUBSCRIPTIONS_WITHDRAWN_TOTAL.register(registry)?,
            contested: table::AUTH_CLIENT_ID_CONTESTED_TOTAL.register(registry)?,
            hashed: table::AUTH_LOGINS_HASHED_TOTAL.register(registry)?,
            verifiers_received: table::AUTH_VERIFIERS_RECEIVED_TOTAL.register(registry)?,
            other_peppers: table::AUTH_PEERS_WITH_OTHER_PEPPER.register(registry)?,
        };
        registry.register(Box::new(metrics.seconds.clone()))?;
        Ok(metrics)
    }
}

/// The load of the hashing pool, read at each scrape.
pub(crate) struct HashLoad {
    pool: Arc<HashPool>,
    gauge: IntGauge,
}

impl HashLoad {
    pub(crate) fn new(pool: Arc<HashPool>) -> prometheus::Result<Self> {
        let gauge = table::AUTH_HASHING.create()?;
        Ok(Self { pool, gauge })
    }
}

impl Collector for HashLoad {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.gauge.set(self.pool.load() as i64);
        self.gauge.collect()
    }
}
