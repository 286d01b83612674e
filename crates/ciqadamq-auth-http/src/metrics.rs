//! The counts and durations of the requests.

use ciqadamq_metric_table as table;
use prometheus::{Histogram, IntCounter, IntCounterVec, Registry};

pub(crate) struct Metrics {
    pub(crate) requests: IntCounterVec,
    pub(crate) seconds: Histogram,
    pub(crate) cache_hits: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            requests: table::AUTH_HTTP_REQUESTS_TOTAL.register(registry)?,
            seconds: table::AUTH_HTTP_REQUEST_SECONDS.register(registry)?,
            cache_hits: table::AUTH_HTTP_CACHE_HITS_TOTAL.register(registry)?,
        })
    }
}
