//! Estimates how long the consumers of a queue need for the messages that wait.
//!
//! A node notes a queue's messages, and counts after a period how many of them have left. That is the consumers' rate
//! only if some are still there, so a queue whose consumers keep up has no estimate.

use std::collections::HashMap;
use std::time::Duration;

use ciqadamq_session_state::{Millis, ShareId, SharedQueue, State};

/// A period is this part of the time that a backlog may take, between the two limits.
const PERIOD_DIVISOR: Millis = 30;
const PERIOD_MIN: Millis = 2000;
const PERIOD_MAX: Millis = 10_000;
/// The consumers must have been too slow in this many periods in a row. In one or two they may have been restarting.
const SLOW_PERIODS: u32 = 3;

/// One entry for each sampled queue that has messages.
#[derive(Default)]
pub(super) struct Drains(HashMap<ShareId, Drain>);

/// How a queue drains.
#[derive(Clone, Copy, Default)]
pub(crate) struct Pace {
    /// The time for the messages that are due. It is 0 unless the consumers have been too slow for a while.
    pub(crate) drain_secs: u64,
    /// For how long no message has been seen to leave.
    pub(crate) idle_secs: u64,
}

struct Drain {
    /// The start of the current period.
    start: Observation,
    /// The messages that have left in the latest period, and its length.
    rate: (u64, Millis),
    slow_periods: u32,
    moved_at: Millis,
}

/// See [`ciqadamq_session_state::Outstanding`].
#[derive(Clone, Copy)]
struct Observation {
    at: Millis,
    last_id: u64,
    messages: u64,
    due: u64,
}

impl Drains {
    /// `allowed` is [`crate::Settings::old_backlog`].
    pub(super) fn sample(
        &mut self,
        state: &State,
        queues: &[SharedQueue<'_>],
        allowed: Duration,
        now: Millis,
    ) -> HashMap<ShareId, Pace> {
        let allowed = Millis::try_from(allowed.as_millis()).unwrap_or(Millis::MAX);
        let mut earlier = std::mem::take(&mut self.0);
        let mut paces = HashMap::new();
        for queue in queues {
            let Some(found) = state.outstanding(queue.id).filter(|found| found.messages > 0) else { continue };
            let seen = Observation { at: now, last_id: state.last_id(), messages: found.messages, due: found.due };
            let mut drain = earlier.remove(&queue.id).unwrap_or_else(|| Drain::new(seen));
            drain.observe(seen, allowed, |last_id| state.outstanding_up_to(queue.id, last_id));
            if queue.consumers == 0 {
                drain.slow_periods = 0;
            }
            paces.insert(queue.id, drain.pace(seen));
            self.0.insert(queue.id, drain);
        }
        paces
    }
}

impl Drain {
    fn new(start: Observation) -> Self {
        Self { start, rate: (0, 0), slow_periods: 0, moved_at: start.at }
    }

    /// Ends the period if it is over. `count_up_to` counts the messages that remain of those up to an id.
    fn observe(&mut self, seen: Observation, allowed: Millis, count_up_to: impl FnOnce(u64) -> u64) {
        let elapsed = seen.at - self.start.at;
        if elapsed < (allowed / PERIOD_DIVISOR).clamp(PERIOD_MIN, PERIOD_MAX) {
            return;
        }
        let start = std::mem::replace(&mut self.start, seen);
        let gone = start.messages.saturating_sub(count_up_to(start.last_id));
        self.rate = (gone, elapsed);
        if gone > 0 {
            self.moved_at = seen.at;
        }
        // Consumers that take nothing have no rate. They hang or are down, which other problems report.
        let is_slow = gone < start.due && self.millis_for(start.due).is_some_and(|needed| needed >= allowed);
        self.slow_periods = if is_slow { self.slow_periods.saturating_add(1) } else { 0 };
    }

    fn pace(&self, seen: Observation) -> Pace {
        let needed = self.millis_for(seen.due).filter(|_| self.slow_periods >= SLOW_PERIODS);
        Pace { drain_secs: needed.map_or(0, secs), idle_secs: secs(seen.at - self.moved_at) }
    }

    fn millis_for(&self, messages: u64) -> Option<Millis> {
        let (gone, elapsed) = self.rate;
        messages.cast_signed().saturating_mul(elapsed).checked_div(gone.cast_signed())
    }
}

fn secs(millis: Millis) -> u64 {
    u64::try_from(millis).unwrap_or(0) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Millis = 300_000;

    /// Samples a queue every 5 s, and returns its estimates. Each step has the messages that have come and gone.
    /// `stuck` further ones are parked.
    fn estimates(stuck: u64, steps: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut drain = Drain::new(Observation { at: 0, last_id: 0, messages: stuck, due: 0 });
        let mut last_id = 0;
        let mut taken = 0;
        let mut all = Vec::new();
        for (step, (arrivals, capacity)) in (1..).zip(steps) {
            last_id += arrivals;
            taken = u64::min(last_id, taken + capacity);
            let due = last_id - taken;
            let seen = Observation { at: step * 5000, last_id, messages: stuck + due, due };
            drain.observe(seen, ALLOWED, |id| stuck + id.saturating_sub(taken));
            all.push(drain.pace(seen).drain_secs);
        }
        all
    }

    fn is_silent(estimates: &[u64]) -> bool {
        estimates.iter().all(|secs| *secs == 0)
    }

    #[test]
    fn an_hour_of_work_is_found_within_a_minute() {
        let all = estimates(0, [(36_000, 0)].into_iter().chain([(50, 50); 8]));
        assert_eq!(all, [0, 0, 0, 0, 0, 0, 0, 3600, 3600]);
    }

    #[test]
    fn a_burst_that_drains_in_seconds_is_not_judged_by_the_earlier_trickle() {
        let trickle = [(100, 5)].into_iter().chain([(5, 5); 20]);
        assert!(is_silent(&estimates(0, trickle.chain([(50_000, 5)]).chain([(5, 20_000); 4]))));
    }

    #[test]
    fn an_outage_with_a_shaky_start_and_end_is_no_slow_rate() {
        let outage = [(5000, 10)].into_iter().chain([(5000, 0); 20]);
        assert!(is_silent(&estimates(0, outage.chain([(5000, 10); 3]).chain([(5000, 50_000); 4]))));
    }

    #[test]
    fn parked_messages_are_no_work() {
        assert!(is_silent(&estimates(100_000, [(20, 0)].into_iter().chain([(5, 5); 20]))));
    }

    #[test]
    fn the_estimate_ends_within_a_period_once_the_consumers_are_fast() {
        let all = estimates(0, [(36_000, 0)].into_iter().chain([(50, 50); 9]).chain([(50, 2000); 2]));
        assert_eq!([all[9], all[11]], [3600, 0]);
    }
}
