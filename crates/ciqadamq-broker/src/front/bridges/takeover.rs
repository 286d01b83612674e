//! Decides when a node takes a work queue from a reader whose replica lags. No I/O and no clock.
//!
//! A reader learns of each message from its own replica, so a slow disk delays all senders by that node's lag. The lagging
//! node cannot give the queue up in time, because it proposes nothing before it has applied its last proposal. A node that
//! is ahead therefore takes the session over. That is a single entry, so the queue always has a reader.

use std::time::Duration;

use tokio::time::Instant;

/// A reader that is further behind loses its queue. A takeover repeats the open requests, so a short pause must not cause one.
pub(super) const LAG_MAX: Duration = Duration::from_secs(1);
/// A node that has left a queue takes it from no other node for this long. It may have left because it cannot reach the
/// backend, and a slow reader is then the better one. The rest also keeps nodes that lag by turns from trading the queue.
const REST: Duration = Duration::from_secs(60);

/// This node's last turn as the reader of one queue.
pub(super) enum LastTurn {
    Never,
    Running,
    Ended(Instant),
}

impl LastTurn {
    /// Notes that this node does not read the queue now, and returns whether it may take it from a lagging reader.
    pub(super) fn allows_takeover(&mut self, now: Instant) -> bool {
        match *self {
            Self::Never => true,
            Self::Running => {
                *self = Self::Ended(now);
                false
            }
            Self::Ended(at) => now >= at + REST,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const MINUTES: u32 = 10;
    const TICK: Duration = Duration::from_millis(250);
    const TICKS_PER_MINUTE: u32 = 240;

    /// Runs three nodes, of which the first reads at the start. Returns the node of each takeover.
    fn takeovers(mut lagging_node: impl FnMut() -> usize) -> Vec<usize> {
        let start = Instant::now();
        let mut turns = [LastTurn::Running, LastTurn::Never, LastTurn::Never];
        let mut reader = 0;
        let mut takeovers = Vec::new();
        for tick in 0..MINUTES * TICKS_PER_MINUTE {
            let lagging = lagging_node();
            for (node, turn) in turns.iter_mut().enumerate() {
                if node != reader && turn.allows_takeover(start + TICK * tick) && reader == lagging {
                    *turn = LastTurn::Running;
                    reader = node;
                    takeovers.push(node);
                }
            }
        }
        takeovers
    }

    #[test]
    fn one_slow_node_causes_one_takeover() {
        assert_eq!(takeovers(|| 0), [1]);
    }

    #[test]
    fn nodes_that_lag_by_turns_each_take_the_queue_at_most_once_a_minute() {
        for seed in 0..20 {
            let mut random = SmallRng::seed_from_u64(seed);
            let takeovers = takeovers(|| random.random_range(0..3));
            for node in 0..3 {
                let count = takeovers.iter().filter(|taker| **taker == node).count() as u32;
                assert!((2..=MINUTES).contains(&count), "seed {seed}: node {node} in {takeovers:?}");
            }
        }
    }
}
