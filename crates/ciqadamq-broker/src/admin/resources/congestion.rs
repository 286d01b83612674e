//! Tells when large messages have waited for the buffers of slow clients for so long that the operator should know. It reads
//! no clock.

use std::time::{Duration, Instant};

/// A picture for a large room makes its receivers wait for some seconds, which needs no operator.
const REPORT_AFTER: Duration = Duration::from_secs(30);
/// Receivers that are woken and find no room wait again within this time.
const GAP_MAX: Duration = Duration::from_secs(2);

/// The first and the last measurement of the current wait.
#[derive(Default)]
pub(super) struct Congestion(Option<(Instant, Instant)>);

impl Congestion {
    pub(super) fn note(&mut self, has_waiting_receivers: bool, now: Instant) {
        self.0.take_if(|(_, last)| !has_waiting_receivers && now - *last > GAP_MAX);
        if has_waiting_receivers {
            self.0.get_or_insert((now, now)).1 = now;
        }
    }

    pub(super) fn is_lasting(&self) -> bool {
        self.0.is_some_and(|(first, last)| last - first >= REPORT_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_is_reported_and_a_short_gap_does_not_end_it() {
        let start = Instant::now();
        let mut congestion = Congestion::default();
        let reported = (0..100).filter(|secs| {
            let waits = matches!(secs, 0..=19 | 30..=44 | 46..=69);
            congestion.note(waits, start + Duration::from_secs(*secs));
            congestion.is_lasting()
        });
        assert_eq!(reported.collect::<Vec<_>>(), Vec::from_iter(60..72));
    }
}
