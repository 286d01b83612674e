//! Measures how long one kind of operation takes, also while it has not finished.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::transfer_time;

/// The number of recent operations from which the typical duration is taken.
const SAMPLES: usize = 4;
/// Fewer operations suffice if they were so slow that waiting for all samples would stall the cluster for seconds.
const SAMPLING_TIME_MAX: Duration = Duration::from_millis(1500);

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

    /// How long the last finished operation took.
    pub(crate) fn latest(&self) -> Duration {
        self.0.lock().recent.front().copied().unwrap_or_default()
    }

    /// The shortest of the last few operations, so that a single slow one does not count.
    pub(crate) fn typical(&self) -> Duration {
        let recent = &self.0.lock().recent;
        let shortest_of = |count: usize| {
            let shortest = *recent.iter().take(count).min()?;
            (count == SAMPLES || shortest * count as u32 >= SAMPLING_TIME_MAX).then_some(shortest)
        };
        (2..=recent.len()).find_map(shortest_of).unwrap_or_default()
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
    fn very_slow_operations_are_typical_sooner_but_a_single_one_is_not() {
        let typical = |newest_first: [u64; SAMPLES]| {
            let stopwatch = Stopwatch::default();
            stopwatch.0.lock().recent = newest_first.map(Duration::from_millis).into();
            stopwatch.typical().as_millis()
        };
        assert_eq!(typical([5000, 1, 1, 1]), 1);
        assert_eq!(typical([400, 400, 400, 1]), 1);
        assert_eq!(typical([400, 400, 400, 200]), 200);
        assert_eq!(typical([742, 742, 742, 1]), 742);
    }

    #[test]
    fn a_small_operation_is_not_late_while_it_waits_behind_a_large_one() {
        let stopwatch = Stopwatch::default();
        let laps = [8 << 20, 0].map(|bytes| stopwatch.start(bytes));
        assert!(laps[1].due >= laps[0].due);
        drop(laps);
        assert_eq!(stopwatch.allowance(), Duration::ZERO);
    }
}
