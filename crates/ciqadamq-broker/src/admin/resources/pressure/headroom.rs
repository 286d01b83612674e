//! Keeps room for the log's next large entry when slow receivers fill the memory of a small node.
//!
//! An entry of 15 MB takes 90 MB while it is written and replicated, and no node can refuse the entries of the others. On a
//! node of 256 MiB, that does not fit above the level at which the shedding begins. While such entries occur, the shedding
//! therefore begins earlier. It takes a second to act, so the large messages wait for it.

use std::time::{Duration, Instant};

use super::{KEPT_PERCENT, SHED_FROM_PERCENT, SHED_TO_PERCENT, Sample};

/// An entry was measured at six times its size. The rest is for the start of the next one.
const ENTRY_PEAK_FACTOR: u64 = 8;
/// The node expects another entry of a size for this long.
const ENTRY_REMEMBERED: Duration = Duration::from_secs(60);
const LEVEL_MIN_PERCENT: u64 = 50;
/// The shedding has had two turns after this time. It cannot free the payloads of a store without a disk.
const HOLD_MAX: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Headroom {
    largest_entry: Option<(Instant, u64)>,
    short_since: Option<Instant>,
}

/// The receivers' payloads take memory that the next large entry needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shortage {
    /// The shedding goes down to this use of the memory.
    pub(super) goal_bytes: u64,
    pub(super) holds_large_messages: bool,
}

impl Headroom {
    /// `percent` is the unit of the levels.
    pub(super) fn review(&mut self, sample: Sample, limit: u64, percent: u64, now: Instant) -> Option<Shortage> {
        let is_larger =
            |(at, bytes): &(Instant, u64)| *bytes > sample.largest_entry_bytes && now - *at < ENTRY_REMEMBERED;
        let (_, entry_bytes) = *self
            .largest_entry
            .insert(self.largest_entry.filter(is_larger).unwrap_or((now, sample.largest_entry_bytes)));
        let level = limit.saturating_sub(ENTRY_PEAK_FACTOR * entry_bytes).max(LEVEL_MIN_PERCENT * percent);

        let is_below_shedding = level < SHED_FROM_PERCENT * percent;
        let can_be_freed = sample.payload_bytes > 2 * KEPT_PERCENT * percent;
        let is_short = is_below_shedding && can_be_freed && sample.used_bytes > level;
        self.short_since = is_short.then(|| self.short_since.unwrap_or(now));
        self.short_since.map(|since| Shortage {
            goal_bytes: level - (SHED_FROM_PERCENT - SHED_TO_PERCENT) * percent,
            holds_large_messages: now - since < HOLD_MAX,
        })
    }
}
