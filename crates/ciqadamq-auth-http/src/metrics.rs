//! The counts and durations of the requests.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, Opts, Registry};

pub(crate) struct Metrics {
    pub(crate) requests: IntCounterVec,
    pub(crate) seconds: Histogram,
    pub(crate) cache_hits: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let requests = Opts::new("ciqadamq_auth_http_requests_total", "Requests to the authentication service");
        let seconds = HistogramOpts::new("ciqadamq_auth_http_request_seconds", "Their time, with the wait for a turn");
        let metrics = Self {
            requests: IntCounterVec::new(requests, &["path", "result"])?,
            seconds: Histogram::with_opts(seconds)?,
            cache_hits: IntCounter::new("ciqadamq_auth_http_cache_hits_total", "Requests that the cache has saved")?,
        };
        registry.register(Box::new(metrics.requests.clone()))?;
        registry.register(Box::new(metrics.seconds.clone()))?;
        registry.register(Box::new(metrics.cache_hits.clone()))?;
        Ok(metrics)
    }
}
