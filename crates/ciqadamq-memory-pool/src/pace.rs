//! Tells whether a body arrives fast enough to keep its permit. It reads no clock.

use std::time::{Duration, Instant};

/// The longest pause. TCP repeats a lost segment well within this time.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time between two looks at a body that is behind while nobody waits.
const RECHECK_AFTER: Duration = Duration::from_millis(250);

/// The progress of a body that holds a permit while it arrives.
///
/// A sender that stops or trickles would keep the pool from all others. A body must therefore keep the pace at which it
/// arrives within a given time. This is a token bucket: each byte earns its part of that time, and the credit never exceeds
/// one second. A body that stops after a quick start is thus behind a second later.
///
/// The pace matters only while others wait, so a slow link is no problem on a node that has room.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    bytes: usize,
    within: Duration,
    deadline: Instant,
}

impl Pace {
    /// Starts a body that must be fast enough to bring `bytes` in the time `within`.
    pub fn new(bytes: usize, within: Duration, now: Instant) -> Self {
        Self { bytes: bytes.max(1), within, deadline: now + PAUSE_MAX }
    }

    /// Notes that this many further bytes have arrived.
    pub fn advance(&mut self, bytes: usize, now: Instant) {
        let earned = self.within.mul_f64(bytes.min(self.bytes) as f64 / self.bytes as f64);
        self.deadline = (self.deadline + earned).min(now + PAUSE_MAX);
    }

    /// When to call [`Self::must_give_way`], unless further bytes arrive.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the body must give up its permit. Call it only when the socket has no input, so that a busy node does not
    /// blame the sender.
    pub fn must_give_way(&mut self, is_contended: bool, now: Instant) -> bool {
        let is_behind = self.deadline <= now;
        if is_behind && !is_contended {
            self.deadline = now + RECHECK_AFTER;
        }
        is_behind && is_contended
    }
}
