//! The time that a backend has taken for the latest requests.

use std::collections::VecDeque;
use std::time::Duration;

const REQUESTS_MAX: usize = 20;

#[derive(Default)]
pub(super) struct Latency(VecDeque<Duration>);

impl Latency {
    pub(super) fn add(&mut self, time: Duration) {
        if self.0.len() == REQUESTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(time);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn median(&self) -> Option<Duration> {
        let mut times = Vec::from(self.0.clone());
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_an_outlier_and_follows_a_lasting_change() {
        let mut latency = Latency::default();
        assert_eq!(latency.median(), None);
        for secs in [1; 100].into_iter().chain([30]) {
            latency.add(Duration::from_secs(secs));
        }
        assert_eq!(latency.median(), Some(Duration::from_secs(1)));
        for _ in 0..REQUESTS_MAX / 2 {
            latency.add(Duration::from_secs(5));
        }
        assert_eq!(latency.median(), Some(Duration::from_secs(5)));
    }
}
