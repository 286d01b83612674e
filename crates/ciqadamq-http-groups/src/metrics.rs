//! The counts and durations of the requests.

use std::time::Duration;

use ciqadamq_metric_table as table;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, Registry};

use crate::response::{RequestError, Valid};

pub(crate) struct Metrics {
    requests: IntCounterVec,
    items: IntCounterVec,
    seconds: HistogramVec,
}

/// The series of one queue.
pub(crate) struct QueueMetrics {
    ok: IntCounter,
    status: IntCounter,
    invalid_response: IntCounter,
    no_response: IntCounter,
    no_connection: IntCounter,
    items: IntCounter,
    seconds: Histogram,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            requests: table::HTTP_GROUP_REQUESTS_TOTAL.register(registry)?,
            items: table::HTTP_GROUP_ITEMS_TOTAL.register(registry)?,
            seconds: table::HTTP_GROUP_REQUEST_SECONDS.register(registry)?,
        })
    }

    pub(crate) fn of(&self, group: &str) -> QueueMetrics {
        let counter = |outcome: &str| self.requests.with_label_values(&[group, outcome]);
        QueueMetrics {
            ok: counter("ok"),
            status: counter("status"),
            invalid_response: counter("invalid_response"),
            no_response: counter("no_response"),
            no_connection: counter("no_connection"),
            items: self.items.with_label_values(&[group]),
            seconds: self.seconds.with_label_values(&[group]),
        }
    }
}

impl QueueMetrics {
    pub(crate) fn count(&self, items: usize, result: &Result<Valid, RequestError>, time: Duration) {
        match result {
            Ok(_) | Err(RequestError::NothingDone(_)) => self.ok.inc(),
            Err(RequestError::Status { .. }) => self.status.inc(),
            Err(RequestError::InvalidResponse(_)) => self.invalid_response.inc(),
            Err(RequestError::Timeout | RequestError::BrokenConnection(_)) => self.no_response.inc(),
            Err(RequestError::NoConnection(_)) => self.no_connection.inc(),
        }
        self.items.inc_by(items as u64);
        self.seconds.observe(time.as_secs_f64());
    }
}
