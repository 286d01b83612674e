//! Lowers the number of concurrent requests while the backend is overloaded.
//!
//! A server also works on the requests that have timed out. At a fixed number, a slow one would never reach a current one.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// One of these is for the lanes that do not fail.
const LIMIT_MIN: usize = 2;

/// Whether a backend's latest response has taken over half of the timeout. All readers of a group share it.
///
/// An overloaded server responds more and more slowly before its requests time out. One that hangs on some messages does not.
#[derive(Default)]
pub(crate) struct Slowness(AtomicBool);

/// The limit of one reader.
#[derive(Default)]
pub(crate) struct Congestion {
    /// How far the limit is below the configured one.
    reduction: usize,
    /// The slow responses since the last change.
    responses: usize,
    /// Whether a request has timed out since the last response.
    is_silent: bool,
}

impl Congestion {
    pub(crate) fn limit(&self, requests_max: u16) -> usize {
        let configured = usize::from(requests_max);
        configured.saturating_sub(self.reduction).max(LIMIT_MIN).min(configured)
    }

    /// The part of the limit for failing lanes. A backend that has stalled gives no response until it has worked off the
    /// abandoned requests, so retries must not add to those.
    pub(crate) fn retries_max(&self, requests_max: u16) -> usize {
        if self.is_silent { 1 } else { (self.limit(requests_max) / 2).max(1) }
    }

    /// A quick response allows one more request, and so do `requests_max` slow ones.
    pub(crate) fn note_response(&mut self, slowness: &Slowness, time: Duration, timeout: Duration, requests_max: u16) {
        let is_slow = time > timeout / 2;
        slowness.0.store(is_slow, Relaxed);
        self.is_silent = false;
        self.responses += 1;
        if !is_slow || self.responses >= requests_max.into() {
            self.reduction = self.reduction.saturating_sub(1);
            self.responses = 0;
        }
    }

    /// A slow backend still has the abandoned request, so no new one takes its place.
    pub(crate) fn note_timeout(&mut self, slowness: &Slowness, requests_max: u16) {
        self.is_silent = true;
        if slowness.0.load(Relaxed) && self.limit(requests_max) > LIMIT_MIN {
            self.reduction += 1;
            self.responses = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_lower_the_limit_only_after_a_slow_response_and_responses_restore_it() {
        let (mut congestion, slowness) = (Congestion::default(), Slowness::default());
        for (responses, secs, timeouts, limit) in [(1, 0, 40, 16), (1, 14, 40, 2), (32, 14, 0, 4), (12, 1, 5, 16)] {
            for _ in 0..responses {
                congestion.note_response(&slowness, Duration::from_secs(secs), Duration::from_secs(15), 16);
            }
            (0..timeouts).for_each(|_| congestion.note_timeout(&slowness, 16));
            assert_eq!(congestion.limit(16), limit);
            assert_eq!(congestion.retries_max(16), if timeouts > 0 { 1 } else { limit / 2 });
        }
        assert_eq!(congestion.limit(1), 1);
    }
}
