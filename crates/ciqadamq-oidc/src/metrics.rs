//! The metrics of tokens and keys.

use ciqadamq_metric_table as table;
use prometheus::{IntCounterVec, IntGauge, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) tokens: IntCounterVec,
    pub(crate) fetches: IntCounterVec,
    pub(crate) keys: IntGauge,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            tokens: table::OIDC_TOKENS_TOTAL.register(registry)?,
            fetches: table::OIDC_KEY_FETCHES_TOTAL.register(registry)?,
            keys: table::OIDC_KEYS.register(registry)?,
        })
    }
}
