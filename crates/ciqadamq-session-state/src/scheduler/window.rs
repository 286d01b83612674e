//! The number of messages that a member may hold.
//!
//! A larger window hides more of a commit's time, and makes more lanes wait when its member is slow, crashes or hangs.
//! So only a member that acknowledges quickly gets a large one.

use serde::{Deserialize, Serialize};

use crate::Millis;

/// The window of every member may grow to this size.
pub(super) const USUAL_MAX: usize = 32;
const FAST_MAX: usize = 256;
/// Between those two limits, a member may hold what it acknowledges in this time.
const PERIOD: Millis = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Window {
    size: usize,
    limit: usize,
    period_start: Millis,
    /// Since the start of the period.
    successes: u32,
}

impl Default for Window {
    fn default() -> Self {
        Self { size: 1, limit: USUAL_MAX, period_start: 0, successes: 0 }
    }
}

impl Window {
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn note_success(&mut self, now: Millis) {
        let elapsed = now.saturating_sub(self.period_start);
        if elapsed >= PERIOD {
            let per_period = Millis::from(self.successes) * PERIOD / elapsed;
            self.limit = (per_period as usize).clamp(USUAL_MAX, FAST_MAX);
            self.period_start = now;
            self.successes = 0;
        }
        self.successes = self.successes.saturating_add(1);
        self.size = self.limit.min(self.size + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_the_rate_of_its_member() {
        let mut window = Window::default();
        for (second, (rate, size)) in (0..).zip([(5, 6), (50, 32), (1000, 100), (20_000, 256), (50, 32)]) {
            (0..rate).for_each(|number| window.note_success(1000 * second + 1000 * number / rate));
            assert_eq!(window.size(), size);
        }
    }
}
