//! Tells how far another node's replica is behind this one, by this node's clock alone.

use std::collections::VecDeque;
use std::time::Duration;

use ciqadamq_core::NodeId;
use tokio::time::Instant;

use super::Group;
use crate::lease::LEASE;

/// This covers a lag of a whole lease, in a response that is as old again.
const REMEMBERED: Duration = LEASE.saturating_mul(2);

/// When this node had applied which index, oldest first.
#[derive(Default)]
pub(super) struct Timeline(VecDeque<(Instant, u64)>);

impl Timeline {
    pub(super) fn note(&mut self, now: Instant, applied: u64) {
        while self.0.pop_front_if(|(at, _)| *at + REMEMBERED < now).is_some() {}
        // A replaced store starts again from an earlier index.
        while self.0.pop_back_if(|(_, index)| *index > applied).is_some() {}
        self.0.push_back((now, applied));
    }

    /// A lower limit of the lag of a node that was asked at this time, and has responded with this index.
    pub(super) fn lag(&self, asked: Instant, applied: u64) -> Duration {
        let first_missing = self.0.partition_point(|(_, index)| *index <= applied);
        self.0.get(first_missing).map_or(Duration::ZERO, |(at, _)| asked.saturating_duration_since(*at))
    }
}

impl Group {
    pub(crate) fn lagging_nodes(&self, lag_max: Duration) -> Vec<NodeId> {
        let contacts = self.contacts.lock();
        let lags = |node: &NodeId| {
            let response = contacts.leadership.recent_response(*node);
            let reported = response.and_then(|response| Some((response.asked, response.status.applied?)));
            reported.is_some_and(|(asked, applied)| contacts.timeline.lag(asked, applied) > lag_max)
        };
        contacts.leadership.responses().map(|response| response.status.node).filter(lags).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const STEP: Duration = Duration::from_millis(10);
    /// The monitor notes the index at least once in this many steps.
    const REVIEW_STEPS: u32 = 10;

    /// The other node applies each entry a fixed time after this one, and the log is idle for most of the time in some runs.
    #[test]
    fn a_lag_is_never_overstated_and_a_lasting_one_is_found() {
        for seed in 0..50 {
            let mut random = SmallRng::seed_from_u64(seed);
            let lag_steps: u32 = random.random_range(0..500);
            let entries_per_step = random.random_range(0.005..1.0);
            let start = Instant::now();
            let mut timeline = Timeline::default();
            let mut indexes = Vec::new();
            let mut longest = Duration::ZERO;
            for step in 0..3000 {
                let now = start + STEP * step;
                let own = indexes.last().unwrap_or(&0) + u64::from(random.random_bool(entries_per_step));
                indexes.push(own);
                if step % REVIEW_STEPS == 0 {
                    timeline.note(now, own);
                }
                let other = step.checked_sub(lag_steps).map_or(0, |step| indexes[step as usize]);
                longest = longest.max(timeline.lag(now, other));
            }
            let lag = STEP * lag_steps;
            assert!(longest <= lag, "seed {seed}: {longest:?} for a lag of {lag:?}");
            assert!(longest + STEP * REVIEW_STEPS >= lag.min(REMEMBERED), "seed {seed}: {longest:?} of {lag:?}");
        }
    }
}
