//! Measures how long one kind of operation takes, also while it has not finished.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::transfer_time;

/// The number of recent operations from which the typical duration is taken.
const SAMPLES: usize = 4;

/// Times operations. Large operations take longer, so each duration excludes an allowance for the size of the operation
/// and of those that it waits behind.
#[derive(Default)]
pub(crate) struct Stopwatch(Mutex<Timings>);

#[derive(Default)]
struct Timings {
    /// When each running operation should have ended.
    running: Vec<Instant>,
    /// The sum of the allowances of the running operations.
    allowance: Duration,
    recent: VecDeque<Duration>,
}

/// A running operation. Dropping this ends it.
pub(crate) struct Lap<'a> {
    stopwatch: &'a Stopwatch,
    due: Instant,
    allowance: Duration,
}

impl Stopwatch {
    pub(crate) fn start(&self, bytes: usize) -> Lap<'_> {
        let allowance = transfer_time(bytes);
        let mut timings = self.0.lock();
        timings.allowance += allowance;
        let due = Instant::now() + timings.allowance;
        timings.running.push(due);
        Lap { stopwatch: self, due, allowance }
    }

    /// The time that is allowed for the sizes of the running operations.
    pub(crate) fn allowance(&self) -> Duration {
        self.0.lock().allowance
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.0.lock().running.is_empty()
    }

    /// How long the oldest running operation has taken.
    pub(crate) fn running(&self) -> Duration {
        self.0.lock().running.iter().min().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The shortest of the last few operations, so that a single slow one does not count.
    pub(crate) fn typical(&self) -> Duration {
        let recent = &self.0.lock().recent;
        recent.iter().min().copied().filter(|_| recent.len() == SAMPLES).unwrap_or_default()
    }
}

impl Drop for Lap<'_> {
    fn drop(&mut self) {
        let mut timings = self.stopwatch.0.lock();
        if let Some(at) = timings.running.iter().position(|due| *due == self.due) {
            timings.running.swap_remove(at);
        }
        timings.allowance -= self.allowance;
        timings.recent.truncate(SAMPLES - 1);
        timings.recent.push_front(self.due.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_operation_is_not_late_while_it_waits_behind_a_large_one() {
        let stopwatch = Stopwatch::default();
        let laps = [8 << 20, 0].map(|bytes| stopwatch.start(bytes));
        assert!(laps[1].due >= laps[0].due);
        drop(laps);
        assert_eq!(stopwatch.allowance(), Duration::ZERO);
    }
}
