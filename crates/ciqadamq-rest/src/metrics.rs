//! The API's own metrics. Their labels have few values: the route's template, a known method and the status.

mod problems;

use ciqadamq_metric_table as table;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, Registry, TextEncoder};
use salvo::http::{Method, StatusCode};

use self::problems::ProblemGauge;
pub(crate) use self::problems::ProblemLabels;

/// The metrics of one API. They are registered once, however often the listener restarts.
#[derive(Debug)]
pub(crate) struct Metrics {
    requests: IntCounterVec,
    latency: HistogramVec,
    pub(crate) in_flight: IntGauge,
    pub(crate) connections: IntGauge,
    pub(crate) token_refusals: IntCounterVec,
    pub(crate) problems: ProblemGauge,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let metrics = Self {
            requests: table::REST_REQUESTS_TOTAL.register(registry)?,
            latency: table::REST_REQUEST_DURATION_SECONDS
                .with_buckets(vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0])?,
            in_flight: table::REST_REQUESTS_IN_FLIGHT.register(registry)?,
            connections: table::REST_CONNECTIONS.register(registry)?,
            token_refusals: table::REST_TOKEN_REFUSALS_TOTAL.register(registry)?,
            problems: ProblemGauge::register(registry)?,
        };
        registry.register(Box::new(metrics.latency.clone()))?;
        Ok(metrics)
    }

    pub(crate) fn answered(&self, route: &str, method: &Method, status: StatusCode, secs: f64) {
        self.requests(route, method, status).inc();
        self.latency(route).observe(secs);
    }

    pub(crate) fn requests(&self, route: &str, method: &Method, status: StatusCode) -> IntCounter {
        self.requests.with_label_values(&[route, method_label(method), status.as_str()])
    }

    pub(crate) fn latency(&self, route: &str) -> Histogram {
        self.latency.with_label_values(&[route])
    }
}

/// Maps unknown methods to one label, because a client can invent any number of them.
fn method_label(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "POST" => "POST",
        "PUT" => "PUT",
        "PATCH" => "PATCH",
        "DELETE" => "DELETE",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    }
}

/// Everything in `registry` in the Prometheus text format.
pub(crate) fn render(registry: &Registry) -> prometheus::Result<String> {
    TextEncoder::new().encode_to_string(&registry.gather())
}
