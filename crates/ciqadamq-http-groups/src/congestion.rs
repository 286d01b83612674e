//! Lowers the number of concurrent requests while the backend is overloaded.
//!
//! A server also works on the requests that have timed out. At a fixed number, a slow one would never reach a current one.

use std::time::Duration;

use tokio::time::Instant;

/// One of these is for the lanes that do not fail.
const LIMIT_MIN: usize = 2;
/// A response within this part of the timeout shows that the backend has room.
const QUICK_DIVISOR: u32 = 4;

pub(crate) struct Congestion {
    /// `usize::MAX` until the first timeout.
    limit: usize,
    /// The timeout of a request that began before this time says nothing new about the load.
    judged_until: Instant,
    /// The responses since the last change of the limit.
    responses: usize,
}

impl Congestion {
    pub(crate) fn new(now: Instant) -> Self {
        Self { limit: usize::MAX, judged_until: now, responses: 0 }
    }

    pub(crate) fn limit(&self, requests_max: u16) -> usize {
        self.limit.min(requests_max.into())
    }

    /// A quick response allows one more request, and so does a whole round of slow ones.
    pub(crate) fn note_response(&mut self, began: Instant, time: Duration, timeout: Duration) {
        self.judged_until = self.judged_until.max(began);
        self.responses += 1;
        if time < timeout / QUICK_DIVISOR || self.responses >= self.limit {
            self.limit = self.limit.saturating_add(1);
            self.responses = 0;
        }
    }

    /// Halves the limit, unless the backend has responded to a later request. The message is then the cause.
    pub(crate) fn note_timeout(&mut self, began: Instant, time: Duration, requests_max: u16) {
        if began >= self.judged_until {
            self.limit = (self.limit(requests_max) / 2).max(LIMIT_MIN);
            self.judged_until = began + time;
            self.responses = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(15);

    #[test]
    fn each_round_of_timeouts_halves_the_limit_and_responses_restore_it() {
        let start = Instant::now();
        let mut congestion = Congestion::new(start);
        for (round, limit) in (0..).zip([8, 4, 2, 2]) {
            (0..16).for_each(|_| congestion.note_timeout(start + TIMEOUT * round, TIMEOUT, 16));
            assert_eq!(congestion.limit(16), limit);
        }
        for (time, limit) in [(TIMEOUT / 2, 6), (TIMEOUT / 100, 16)] {
            (0..14).for_each(|_| congestion.note_response(start + TIMEOUT * 4, time, TIMEOUT));
            assert_eq!(congestion.limit(16), limit);
        }
    }

    #[test]
    fn a_request_that_a_later_one_overtakes_shows_no_overload() {
        let start = Instant::now();
        let mut congestion = Congestion::new(start);
        congestion.note_response(start + TIMEOUT / 2, Duration::ZERO, TIMEOUT);
        congestion.note_timeout(start, TIMEOUT, 16);
        assert_eq!(congestion.limit(16), 16);
    }
}
