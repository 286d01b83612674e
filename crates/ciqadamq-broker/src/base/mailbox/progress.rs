//! Tells a slow connection from one that has stalled. No I/O and no clock.

use std::time::{Duration, Instant};

/// The time between two measurements of a connection that holds large buffers. A full socket does not wake its task
/// while the kernel's queue drains.
pub(crate) const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Fewer bytes are no progress. Otherwise a client could keep a megabyte for days with its pings.
const STEP_BYTES: u64 = 8 * 1024;
/// A connection has stalled after this time without progress. A mobile link can pause for three seconds, and TCP then
/// waits as long again before it retransmits.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same for a client that has shown that it reads. Its socket or its proxy may take the bytes in rare, large bursts.
const PATIENCE_WITH_READER: Duration = Duration::from_secs(30);
/// Earlier progress shows nothing, because the kernel of a client that has stopped takes the first bytes too.
const FIRST_BYTES: Duration = Duration::from_secs(2);

/// The progress of one connection's buffers.
#[derive(Default)]
pub(crate) struct Progress {
    /// When the buffers last began to fill.
    filled_at: Option<Instant>,
    /// When they last began to fill or made progress.
    moved_at: Option<Instant>,
    /// The transferred bytes at the last progress.
    transferred: u64,
}

impl Progress {
    /// Notes that the buffers hold something new.
    pub(crate) fn note_filled(&mut self, now: Instant) {
        self.filled_at = Some(now);
        self.moved_at = Some(now);
    }

    /// Notes that the connection waits for the node, and not for its client.
    pub(crate) fn note_waiting(&mut self, now: Instant) {
        self.moved_at = Some(now);
    }

    /// Takes a figure of [`ciqadamq_core::QueueConnection::report_buffers`].
    pub(crate) fn note_transferred(&mut self, bytes: u64, now: Instant) {
        if bytes.abs_diff(self.transferred) >= STEP_BYTES {
            self.moved_at = Some(now);
            self.transferred = bytes;
        }
    }

    /// The age of the buffers' content. Like the next two figures, it has a meaning only while they are not empty.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        self.filled_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }

    /// The time without progress.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        self.moved_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }

    pub(crate) fn has_stalled(&self, now: Instant) -> bool {
        let silence = self.silence(now);
        let is_reader = self.age(now) >= silence + FIRST_BYTES;
        silence >= if is_reader { PATIENCE_WITH_READER } else { PATIENCE }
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
            let stall = progress.silence(now);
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
    fn a_client_that_has_shown_that_it_reads_may_pause_for_longer() {
        let start = Instant::now();
        let at = |secs: u64| start + Duration::from_secs(secs);
        let first_stall_after = |progress_secs: u64| {
            let mut progress = Progress::default();
            progress.note_filled(start);
            progress.note_transferred(100_000, at(progress_secs));
            (progress_secs..60).find(|secs| progress.has_stalled(at(*secs)))
        };
        assert_eq!([1, 5].map(first_stall_after), [Some(11), Some(35)]);
    }
}
