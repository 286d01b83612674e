//! The evidence that a backend is down, and the times that follow from an outage.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::{Item, Request, Rule};
use crate::response::RequestError;

/// The failures of this many senders are not those of a few bad messages.
const MANY_SENDERS: usize = 5;
/// The most messages whose waits end with an outage. The others keep their waits of up to 30 s.
pub(super) const RESUMED_MAX: usize = 1024;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// An outage that lasts this long is a problem for the operator.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// The next node of a handover reports a lasting outage within this time and that of one request.
const FORGET_AFTER: Duration = Duration::from_secs(10);

/// The failures since a message was last done.
#[derive(Default)]
pub(super) struct Failures {
    origins: BTreeSet<u64>,
    /// The messages that wait in the queue for their retries.
    pub(super) numbers: BTreeSet<u64>,
}

pub(super) struct Outage {
    pub(super) error: RequestError,
    /// Whether the application takes no request at all, so that even new messages must wait.
    pub(super) is_total: bool,
    first: Instant,
    /// The latest failure, or the end of the wait that the backend has asked for.
    pub(super) known_until: Instant,
    /// The duration of the latest request.
    took: Duration,
    pub(super) next_probe: Instant,
}

impl Failures {
    /// Returns whether many senders have failed now. A retry proves nothing, because its message may be bad.
    pub(super) fn note_senders<T>(&mut self, failed: &[Item<T>]) -> bool {
        let first_attempts = failed.iter().filter(|item| !item.is_retry || !Rule::IgnoresRetries.holds());
        let missing = MANY_SENDERS - self.origins.len();
        self.origins.extend(first_attempts.map(|item| item.origin).take(missing));
        self.origins.len() >= MANY_SENDERS && Rule::CountsSenders.holds()
    }
}

impl Outage {
    pub(super) fn begin(error: RequestError, now: Instant) -> Self {
        Self { error, is_total: false, first: now, known_until: now, took: Duration::ZERO, next_probe: now }
    }

    pub(super) fn note_failure<T>(&mut self, request: &Request<T>, error: &RequestError, now: Instant) {
        let asked = error.retry_after().filter(|_| request.is_probe && Rule::ObeysRetryAfter.holds());
        let quiet_until = now + asked.unwrap_or_default().min(RETRY_AFTER_MAX);
        self.error = error.clone();
        self.known_until = self.known_until.max(quiet_until);
        self.took = now - request.began;
        self.next_probe = self.next_probe.max(quiet_until);
        self.pause(request.began);
    }

    /// Delays the next probe after one that began at this time. The pause grows with the outage.
    pub(super) fn pause(&mut self, began: Instant) {
        let pause = (began.saturating_duration_since(self.first) / 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.next_probe = self.next_probe.max(began + pause);
    }

    pub(super) fn is_lasting(&self) -> bool {
        self.known_until - self.first >= REPORT_AFTER || !Rule::DelaysReport.holds()
    }

    /// Whether this node has stopped trying, because another has the queue or the messages are gone.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now >= self.known_until + self.took + FORGET_AFTER && Rule::ForgetsOutage.holds()
    }
}
