//! Fits the bytes that a node has in flight to what the links, the disks and the other nodes can take.
//!
//! Every proposal of every node waits behind those bytes, and a leader whose entries wait for too long is replaced. The
//! limit is therefore one batch at first. As in TCP Vegas, it grows only while that adds little delay.
//!
//! A commit needs only a quorum, so its time says nothing about a node with a thinner link. Such a node would lose its
//! lease, so the limit also falls when the probes show that a node is behind.

use std::time::Duration;

use tokio::time::Instant;

use super::lag::Timeline;
use super::window::{BATCH_BYTES_MAX, Window};

/// A limit that has not been reached for this long says nothing about the present.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);
/// A node is behind if it lacks a batch that this node has applied this long ago.
const LAG_MAX: Duration = Duration::from_millis(150);
/// After a node was behind, the limit grows by one batch in this time. The probes need that long to show the effect.
const SLOW_GROWTH: Duration = Duration::from_secs(1);

/// The limit of the bytes in flight.
pub(super) struct Congestion {
    batches: usize,
    reached_at: Instant,
    /// When this node has applied its batches.
    timeline: Timeline,
    /// When another node was last seen to be behind.
    lagged_at: Option<Instant>,
}

impl Congestion {
    pub(super) fn new(now: Instant) -> Self {
        Self { batches: 1, reached_at: now, timeline: Timeline::default(), lagged_at: None }
    }

    /// The size limit of the next batch, unless there is too little room for one.
    pub(super) fn room(&self, bytes_in_flight: usize) -> Option<usize> {
        let room = (self.batches * BATCH_BYTES_MAX).saturating_sub(bytes_in_flight);
        (room >= BATCH_BYTES_MAX / 2).then_some(room.min(BATCH_BYTES_MAX))
    }

    /// Notes the bytes in flight with a new batch. Returns whether that batch has reached the limit.
    pub(super) fn sent(&mut self, now: Instant, bytes_in_flight: usize) -> bool {
        if now > self.reached_at + FORGOTTEN_AFTER {
            self.batches = 1;
        }
        let is_reached = self.room(bytes_in_flight).is_none();
        if is_reached {
            self.reached_at = now;
        }
        is_reached
    }

    /// Compares this node's applied index with those of the others. Each comes with the time at which it was asked for.
    pub(super) fn compare(&mut self, now: Instant, own: u64, mut others: impl Iterator<Item = (Instant, u64)>) {
        self.timeline.note(now, own);
        if others.any(|(asked, applied)| self.timeline.lag(asked, applied) > LAG_MAX) {
            self.lagged_at = Some(now);
        }
    }

    /// Notes that a batch was applied, whether it was late, and whether it had reached the limit.
    pub(super) fn applied(&mut self, now: Instant, is_late: bool, has_reached_limit: bool, window: Window) {
        let wanted = if is_late { self.batches - 1 } else { self.batches + usize::from(has_reached_limit) };
        let regained = self.lagged_at.map_or(wanted, |at| 1 + (now - at).div_duration_f32(SLOW_GROWTH) as usize);
        self.batches = wanted.min(regained).clamp(1, window.full_batches());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const WINDOW: Window = Window { round_trip: Duration::from_millis(20) };

    /// Sends full batches over a link that takes `each` for one. Returns the most that were in flight.
    fn burst(congestion: &mut Congestion, now: &mut Instant, each: Duration) -> usize {
        let (mut in_flight, mut free_at, mut most) = (VecDeque::new(), *now, 0);
        for _ in 0..50 {
            while congestion.room(in_flight.len() * BATCH_BYTES_MAX).is_some() {
                free_at = free_at.max(*now) + each;
                let has_reached_limit = congestion.sent(*now, (in_flight.len() + 1) * BATCH_BYTES_MAX);
                in_flight.push_back((*now, free_at + 2 * WINDOW.round_trip, has_reached_limit));
            }
            most = most.max(in_flight.len());
            let (sent, done, has_reached_limit) = in_flight.pop_front().unwrap();
            *now = done;
            congestion.applied(done, done - sent > WINDOW.batch_time(false), has_reached_limit, WINDOW);
        }
        most
    }

    #[test]
    fn a_fast_link_gets_the_whole_window_and_a_slow_one_a_single_batch() {
        let most = |millis| {
            let mut now = Instant::now();
            burst(&mut Congestion::new(now), &mut now, Duration::from_millis(millis))
        };
        assert_eq!([2, 100, 500].map(most), [WINDOW.full_batches(), 1, 1]);
    }

    #[test]
    fn neither_quick_small_batches_nor_an_earlier_burst_raise_the_limit() {
        let mut now = Instant::now();
        let mut congestion = Congestion::new(now);
        burst(&mut congestion, &mut now, Duration::from_millis(2));
        for _ in 0..100 {
            now += 2 * WINDOW.round_trip;
            let has_reached_limit = congestion.sent(now, 1000);
            congestion.applied(now, false, has_reached_limit, WINDOW);
        }
        assert_eq!(burst(&mut congestion, &mut now, Duration::from_millis(500)), 1);
    }
}
