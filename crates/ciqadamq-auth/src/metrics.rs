//! Counters of logins and revocations.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry};

use crate::pool::HashPool;

/// The plugin's metrics. Register them once per process.
pub struct AuthMetrics {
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
            logins: IntCounterVec::new(
                Opts::new("ciqadamq_auth_logins_total", "Logins by result: ok or the reason for refusal"),
                &["result"],
            )?,
            seconds: Histogram::with_opts(
                HistogramOpts::new(
                    "ciqadamq_auth_login_seconds",
                    "Time from CONNECT until the login is accepted or refused",
                )
                .buckets(vec![0.000_05, 0.000_2, 0.001, 0.005, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0]),
            )?,
            withdrawn: IntCounter::new(
                "ciqadamq_auth_sessions_withdrawn_total",
                "Sessions ended because their user was deleted, disabled or changed",
            )?,
            unkept: IntCounter::new(
                "ciqadamq_auth_subscriptions_withdrawn_total",
                "Stored subscriptions removed because the ACL no longer allows them",
            )?,
            contested: IntCounter::new(
                "ciqadamq_auth_client_id_contested_total",
                "Connections refused because another user took the client id during the login",
            )?,
            hashed: IntCounter::new(
                "ciqadamq_auth_logins_hashed_total",
                "Logins that needed a password hash because no fast verifier or cache entry accepted them",
            )?,
            verifiers_received: IntCounter::new(
                "ciqadamq_auth_verifiers_received_total",
                "New fast verifiers stored for logins on other nodes",
            )?,
            other_peppers: IntGauge::new(
                "ciqadamq_auth_peers_with_other_pepper",
                "Other nodes that cannot use this node's fast verifiers because their pepper differs",
            )?,
        };
        registry.register(Box::new(metrics.logins.clone()))?;
        registry.register(Box::new(metrics.seconds.clone()))?;
        registry.register(Box::new(metrics.withdrawn.clone()))?;
        registry.register(Box::new(metrics.unkept.clone()))?;
        registry.register(Box::new(metrics.contested.clone()))?;
        registry.register(Box::new(metrics.hashed.clone()))?;
        registry.register(Box::new(metrics.verifiers_received.clone()))?;
        registry.register(Box::new(metrics.other_peppers.clone()))?;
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
        let gauge = IntGauge::new("ciqadamq_auth_hashing", "Passwords being hashed or waiting to be hashed")?;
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
