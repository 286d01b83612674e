//! Lets a receiver overtake the line for the buffers' budget while stalled receivers hold that budget. No I/O and no clock.
//!
//! Only writing to a receiver shows whether it reads, and it keeps that memory until it has stalled for [`PATIENCE`]. The
//! passes therefore have a reserve beside the budget, which opens step by step over that time. Stalled receivers cannot
//! take it at once, and are disconnected as fast as they take it. A receiver that reads returns its pass at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::base::mailbox::progress::{MEASURE_EVERY, PATIENCE};

/// The reserve is the budget divided by this.
const BUDGET_DIVISOR: usize = 4;
/// The reserve opens in this time, by which the first stalled holder of a pass is disconnected.
const OPENING: Duration = PATIENCE.saturating_add(MEASURE_EVERY);
/// A pass expires unless it is used in this time. Its message may be gone, or may wait for a commit.
const USE_WITHIN: Duration = Duration::from_secs(1);
/// A returned pass is kept this long for a message that has just begun to wait. Its receiver reads, and would otherwise
/// lose the room to a stalled one before each further message.
const KEPT_FOR: Duration = Duration::from_secs(3);

/// The right to write one message. It takes its part of the reserve until it is dropped.
pub(super) struct Pass {
    issued: Instant,
    bytes: usize,
    is_used: AtomicBool,
}

/// The passes that have been issued, oldest first.
#[derive(Default)]
pub(super) struct Passes {
    /// Each with its time and its bytes.
    issued: Vec<(Instant, usize, Weak<Pass>)>,
    /// When a pass was last returned too early for a stalled receiver.
    returned: Option<Instant>,
    /// The bytes of such passes that have not been issued again. They stay open even if the reserve is overdrawn, as it is
    /// after its last pass or a fall of the budget.
    kept_bytes: usize,
    /// These three are as of the last review.
    reserve_bytes: usize,
    open_bytes: usize,
    taken_bytes: usize,
}

impl Pass {
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.is_used() || now.saturating_duration_since(self.issued) < USE_WITHIN
    }

    pub(super) fn mark_used(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }
}

impl Passes {
    /// Forgets the passes that have ended, and sizes the reserve. Returns the bytes that are being written with a pass.
    pub(super) fn review(&mut self, budget_bytes: usize, now: Instant) -> usize {
        let is_young = |issued: &Instant| now.saturating_duration_since(*issued) < PATIENCE;
        if self.returned.is_some_and(|at| now.saturating_duration_since(at) >= KEPT_FOR) {
            self.kept_bytes = 0;
        }
        for (issued, bytes, pass) in &self.issued {
            if pass.strong_count() == 0 && is_young(issued) {
                self.returned = Some(now);
                self.kept_bytes += bytes;
            }
        }
        let held = self.issued.iter().filter_map(|(_, _, pass)| pass.upgrade());
        let valid: Vec<_> = held.filter(|pass| pass.is_valid(now)).collect();
        self.issued = valid.iter().map(|pass| (pass.issued, pass.bytes, Arc::downgrade(pass))).collect();
        let age = valid.first().map_or(Duration::ZERO, |oldest| now.saturating_duration_since(oldest.issued));
        // A head start lets several small messages go at once.
        let open_part = (age + USE_WITHIN).div_duration_f64(OPENING + USE_WITHIN).min(1.0);
        self.reserve_bytes = budget_bytes / BUDGET_DIVISOR;
        self.open_bytes = (self.reserve_bytes as f64 * open_part) as usize;
        self.taken_bytes = valid.iter().map(|pass| pass.bytes).sum();
        self.kept_bytes = self.kept_bytes.min(budget_bytes.saturating_sub(self.taken_bytes));
        valid.iter().filter(|pass| pass.is_used()).map(|pass| pass.bytes).sum()
    }

    pub(super) fn has_room(&self) -> bool {
        self.taken_bytes < self.open_bytes || self.kept_bytes > 0
    }

    /// Whether the room is kept for messages that began to wait later than this one.
    pub(super) fn is_kept_from(&self, waiting_since: Instant, now: Instant) -> bool {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < KEPT_FOR;
        self.returned.is_some_and(is_recent) && !is_recent(waiting_since)
    }

    /// `None` if the reserve has no room now, or is smaller than the message.
    pub(super) fn issue(&mut self, bytes: usize, now: Instant) -> Option<Arc<Pass>> {
        if !self.has_room() || bytes > self.reserve_bytes {
            return None;
        }
        let pass = Arc::new(Pass { issued: now, bytes, is_used: AtomicBool::new(false) });
        self.issued.push((now, bytes, Arc::downgrade(&pass)));
        self.taken_bytes += bytes;
        self.kept_bytes = self.kept_bytes.saturating_sub(bytes);
        Some(pass)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;
    const BUDGET: usize = 40 * MB;

    #[test]
    fn stalled_receivers_take_the_reserve_step_by_step_and_never_more() {
        let (mut passes, start) = (Passes::default(), Instant::now());
        let mut held = Vec::new();
        let counts = [0, 0, 2, 5, 11, 60].map(|secs| {
            let now = start + Duration::from_secs(secs);
            assert_eq!(passes.review(BUDGET, now), held.len() * MB);
            held.extend(std::iter::from_fn(|| passes.issue(MB, now)).inspect(|pass| pass.mark_used()));
            held.len()
        });
        assert_eq!(counts, [1, 1, 3, 5, 10, 10]);
    }

    #[test]
    fn a_returned_pass_is_kept_for_the_next_message_of_its_reader_and_a_stalled_one_is_not() {
        let (mut passes, start) = (Passes::default(), Instant::now());
        let at = |secs| start + Duration::from_secs(secs);
        passes.review(BUDGET, start);
        passes.issue(MB, start).unwrap().mark_used();
        passes.review(BUDGET, at(11));
        assert!(!passes.is_kept_from(start, at(11)));

        passes.issue(MB, at(11)).unwrap().mark_used();
        passes.review(BUDGET, at(12));
        assert!(passes.is_kept_from(start, at(13)) && !passes.is_kept_from(at(12), at(13)));
        assert!(!passes.is_kept_from(start, at(15)));
    }

    #[test]
    fn a_reader_keeps_its_room_although_a_stalled_receiver_has_overdrawn_the_reserve() {
        let (mut passes, now) = (Passes::default(), Instant::now());
        passes.review(BUDGET, now);
        let [of_reader, _of_stalled] = [MB / 2, MB].map(|bytes| passes.issue(bytes, now).unwrap());
        drop(of_reader);
        passes.review(BUDGET / 4, now);
        assert!(passes.issue(MB / 2, now).is_some());
        assert!(!passes.has_room());
    }

    #[test]
    fn a_pass_that_is_returned_or_not_used_makes_room() {
        let (mut passes, start) = (Passes::default(), Instant::now());
        let mut ask = |bytes, millis| {
            let now = start + Duration::from_millis(millis);
            passes.review(BUDGET, now);
            passes.issue(bytes, now)
        };
        assert!(ask(11 * MB, 0).is_none());
        drop(ask(5 * MB, 0).unwrap());
        let unused = ask(5 * MB, 0).unwrap();
        assert!(ask(MB, 900).is_none());
        assert!(ask(MB, 1000).is_some() && !unused.is_valid(start + USE_WITHIN));
    }
}
