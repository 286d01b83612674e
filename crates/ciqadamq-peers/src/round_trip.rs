//! Estimates the network's round trip to a node from the times of the calls to it.

use std::time::Duration;

use tokio::time::Instant;

/// A call counts for one or two periods. Probes are much more frequent, and hardly any work.
const PERIOD: Duration = Duration::from_secs(5);

/// The quickest call of the current period and of the one before.
#[derive(Default)]
pub(crate) struct RoundTrip {
    current: Option<Quickest>,
    previous: Option<Quickest>,
}

#[derive(Clone, Copy)]
struct Quickest {
    period_start: Instant,
    time: Duration,
}

impl RoundTrip {
    pub(crate) fn note(&mut self, now: Instant, time: Duration) {
        match &mut self.current {
            Some(current) if now < current.period_start + PERIOD => current.time = current.time.min(time),
            _ => self.previous = self.current.replace(Quickest { period_start: now, time }),
        }
    }

    pub(crate) fn get(&self, now: Instant) -> Option<Duration> {
        let periods = self.current.iter().chain(&self.previous);
        periods.filter(|quickest| now < quickest.period_start + 2 * PERIOD).map(|quickest| quickest.time).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_calls_count_only_once_there_is_no_recent_quick_one() {
        let (start, millis) = (Instant::now(), Duration::from_millis);
        let mut round_trip = RoundTrip::default();
        round_trip.note(start, millis(30));
        round_trip.note(start, millis(2));
        round_trip.note(start + PERIOD, millis(20));
        assert_eq!(round_trip.get(start + PERIOD), Some(millis(2)));
        assert_eq!(round_trip.get(start + 2 * PERIOD), Some(millis(20)));
        assert_eq!(round_trip.get(start + 3 * PERIOD), None);
    }
}
