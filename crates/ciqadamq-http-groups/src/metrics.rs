//! The counts and durations of the requests.

use std::time::Duration;

use ciqadamq_metric_table as table;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, Registry};

use crate::backend::RequestError;

pub(crate) struct Metrics {
    requests: IntCounterVec,
    seconds: HistogramVec,
}

/// The series of one queue.
pub(crate) struct QueueMetrics {
    ok: IntCounter,
    status: IntCounter,
    no_response: IntCounter,
    no_connection: IntCounter,
    seconds: Histogram,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            requests: table::HTTP_GROUP_REQUESTS_TOTAL.register(registry)?,
            seconds: table::HTTP_GROUP_REQUEST_SECONDS.register(registry)?,
        })
    }

    pub(crate) fn of(&self, group: &str) -> QueueMetrics {
        let counter = |outcome: &str| self.requests.with_label_values(&[group, outcome]);
        QueueMetrics {
            ok: counter("ok"),
            status: counter("status"),
            no_response: counter("no_response"),
            no_connection: counter("no_connection"),
            seconds: self.seconds.with_label_values(&[group]),
        }
    }
}

impl QueueMetrics {
    pub(crate) fn count(&self, result: &Result<(), RequestError>, time: Duration) {
        match result {
            Ok(()) => self.ok.inc(),
            Err(RequestError::Status(_)) => self.status.inc(),
            Err(RequestError::NoResponse(_)) => self.no_response.inc(),
            Err(RequestError::NoConnection(_)) => self.no_connection.inc(),
        }
        self.seconds.observe(time.as_secs_f64());
    }
}
