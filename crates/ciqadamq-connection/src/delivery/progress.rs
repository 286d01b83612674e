//! Tells a slow connection from one that has stalled. No I/O and no clock.

use std::time::{Duration, Instant};

/// The time between two measurements of a connection that holds large buffers. A full socket does not wake its task
/// while the kernel's queue drains.
pub(crate) const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Fewer bytes are no progress. Otherwise a client could keep a megabyte for days with its pings.
const STEP_BYTES: u64 = 8 * 1024;

/// The progress of one connection's buffers, and its place among those that wait for memory.
#[derive(Default)]
pub(crate) struct Progress {
    /// When the buffers last began to fill or made progress.
    moved_at: Option<Instant>,
    /// The transferred bytes at the last progress.
    transferred: u64,
    waiting_since: Option<Instant>,
}

impl Progress {
    /// Notes that empty buffers have begun to fill, which ends the wait for a turn.
    pub(crate) fn note_filled(&mut self, now: Instant) {
        self.moved_at = Some(now);
        self.waiting_since = None;
    }

    /// Takes a figure of [`ciqadamq_core::QueueConnection::set_transferred`].
    pub(crate) fn note_transferred(&mut self, bytes: u64, now: Instant) {
        if bytes.abs_diff(self.transferred) >= STEP_BYTES {
            self.moved_at = Some(now);
            self.transferred = bytes;
        }
    }

    pub(crate) fn note_waiting(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since
    }

    /// The time without progress. It has a meaning only while the buffers are not empty.
    pub(crate) fn stalled_for(&self, now: Instant) -> Duration {
        self.moved_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest stall in a minute in which a link carries this many bytes a second.
    fn longest_stall_secs(rate: u64) -> u64 {
        let start = Instant::now();
        let mut progress = Progress::default();
        progress.note_filled(start);
        let stalls = (1..=60).map(|secs| {
            let now = start + Duration::from_secs(secs);
            let stall = progress.stalled_for(now);
            progress.note_transferred(rate * secs, now);
            stall.as_secs()
        });
        stalls.max().unwrap_or(0)
    }

    #[test]
    fn a_slow_link_makes_progress_and_pings_do_not() {
        assert_eq!([125_000, 2000, 2, 0].map(longest_stall_secs), [1, 5, 60, 60]);
    }

    #[test]
    fn a_connection_keeps_its_place_until_it_has_had_its_turn() {
        let [first, second] = [0, 1].map(|secs| Instant::now() + Duration::from_secs(secs));
        let mut progress = Progress::default();
        progress.note_waiting(first);
        progress.note_waiting(second);
        assert_eq!(progress.waiting_since(), Some(first));
        progress.note_filled(second);
        progress.note_waiting(second);
        assert_eq!(progress.waiting_since(), Some(second));
    }
}
