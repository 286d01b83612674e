//! Lets more proposals share a commit, when that costs no throughput.
//!
//! A commit costs several task wake-ups however little it carries. A short pause before it saves CPU time only if
//! proposals keep arriving during the pause. They do not if their publishers all wait for the commit.

use std::time::Duration;

use tokio::time::Instant;

/// A pause has up to [`steps_max`] steps of this length, which tokio's timer rounds up to about twice as much.
pub(super) const STEP: Duration = Duration::from_millis(1);
/// A batch of this many changes is sent at once.
const BATCH_ENOUGH: usize = 32;
/// A pause ends when the batch has this many changes. Each message brings a second change, its acknowledgement.
const PAUSE_ENOUGH: usize = 128;
/// Commits count as frequent while they follow each other within this time.
const FREQUENT: Duration = Duration::from_millis(2);
/// Pauses begin after this many frequent commits.
const STREAK_MIN: u32 = 8;
/// No pause is tried for this long after repeated useless ones.
const BACK_OFF: Duration = Duration::from_secs(1);
const USELESS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct Pacing {
    last_commit: Option<Instant>,
    streak: u32,
    /// Consecutive pauses that were not useful.
    useless: u32,
    resumes_at: Option<Instant>,
}

impl Pacing {
    pub(super) fn should_pause(&mut self, now: Instant, changes: usize) -> bool {
        let is_frequent = self.last_commit.is_some_and(|last| now - last <= FREQUENT);
        self.streak = if is_frequent { self.streak.saturating_add(1) } else { 0 };
        self.streak >= STREAK_MIN && changes < BATCH_ENOUGH && self.resumes_at.is_none_or(|at| at <= now)
    }

    pub(super) fn paused(&mut self, now: Instant, was_useful: bool) {
        self.useless = if was_useful { 0 } else { self.useless + 1 };
        if self.useless >= USELESS_MAX {
            self.resumes_at = Some(now + BACK_OFF);
        }
    }

    pub(super) fn committed(&mut self, now: Instant) {
        self.last_commit = Some(now);
    }
}

/// The maximum number of steps in a pause. A cluster needs fewer, because its commits take longer, so more proposals
/// arrive during each.
pub(super) fn steps_max(is_clustered: bool) -> u32 {
    if is_clustered { 2 } else { 3 }
}

/// Judges a pause after a step, counted from 1. Returns `None` if the pause continues, and otherwise whether it was
/// useful.
pub(super) fn verdict(step: u32, steps_max: u32, arrived: usize, changes: usize) -> Option<bool> {
    match () {
        // The publishers wait for the commit, or nobody publishes.
        () if arrived == 0 => Some(false),
        // Many publishers that wait for each commit fill a batch in the first step.
        () if changes >= PAUSE_ENOUGH => Some(step > 1),
        () => (step == steps_max).then_some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of pauses in 1,000 commits.
    fn pauses(gap: Duration, changes: usize, are_useful: bool) -> usize {
        let mut pacing = Pacing::default();
        let mut now = Instant::now();
        let mut count = 0;
        for _ in 0..1000 {
            now += gap;
            if pacing.should_pause(now, changes) {
                count += 1;
                pacing.paused(now, are_useful);
            }
            pacing.committed(now);
        }
        count
    }

    /// Runs a pause with these numbers of new changes in its steps. Returns its last step, and whether it was useful.
    fn pause(arrivals: [usize; 3]) -> Option<(u32, bool)> {
        let mut changes = 1;
        (1..).zip(arrivals).find_map(|(step, arrived)| {
            changes += arrived;
            Some((step, verdict(step, steps_max(false), arrived, changes)?))
        })
    }

    #[test]
    fn a_pause_is_useful_while_changes_keep_arriving() {
        assert_eq!(pause([20, 20, 20]), Some((3, true)), "5,000 messages a second with their acknowledgements");
        assert_eq!(pause([80, 80, 80]), Some((2, true)));
        assert_eq!(pause([63, 0, 0]), Some((2, false)), "a publisher with a window of 64");
        assert_eq!(pause([500, 0, 0]), Some((1, false)));
        assert_eq!(pause([0, 0, 0]), Some((1, false)));
    }

    #[test]
    fn only_a_steady_flow_of_small_batches_is_paced() {
        let short = Duration::from_micros(200);
        assert!(pauses(short, 1, true) > 990);
        assert_eq!(pauses(short, BATCH_ENOUGH, true), 0, "the batches are large already");
        assert_eq!(pauses(Duration::from_millis(10), 1, true), 0, "commits are rare");
        assert_eq!(pauses(short, 1, false), USELESS_MAX as usize, "the publishers wait for their acknowledgements");
    }
}
