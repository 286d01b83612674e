//! The API's own metrics. Their labels have few values: the route's template, a known method and the status.

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder,
};
use salvo::http::{Method, StatusCode};

/// The metrics of one API. They are registered once, however often the listener restarts.
#[derive(Debug)]
pub(crate) struct Metrics {
    requests: IntCounterVec,
    latency: HistogramVec,
    pub(crate) in_flight: IntGauge,
    pub(crate) connections: IntGauge,
    pub(crate) token_refusals: IntCounterVec,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let metrics = Self {
            requests: IntCounterVec::new(
                Opts::new("ciqadamq_rest_requests_total", "REST requests by route, method and status"),
                &["route", "method", "status"],
            )?,
            latency: HistogramVec::new(
                HistogramOpts::new(
                    "ciqadamq_rest_request_duration_seconds",
                    "Time from the request head to the response head",
                )
                .buckets(vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0]),
                &["route"],
            )?,
            in_flight: IntGauge::new("ciqadamq_rest_requests_in_flight", "REST requests in progress")?,
            connections: IntGauge::new("ciqadamq_rest_connections", "open connections to the REST API")?,
            token_refusals: IntCounterVec::new(
                Opts::new("ciqadamq_rest_token_refusals_total", "requests refused for their token, by reason"),
                &["reason"],
            )?,
        };
        registry.register(Box::new(metrics.requests.clone()))?;
        registry.register(Box::new(metrics.latency.clone()))?;
        registry.register(Box::new(metrics.in_flight.clone()))?;
        registry.register(Box::new(metrics.connections.clone()))?;
        registry.register(Box::new(metrics.token_refusals.clone()))?;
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
