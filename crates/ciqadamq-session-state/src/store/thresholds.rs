//! The parts of the store at which its rules change, as amounts.

use super::admission::{CROWDED, NEARLY_FULL, with_reserve};
use super::payloads::WHOLE;
use super::room::FAIR_SHARE;
use crate::{Limits, Usage};

/// Each is reached by its messages or by its bytes. An amount is 0 if the store has no such limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Thresholds {
    /// A queue of this size is large.
    pub large_queue: Usage,
    /// What the backend's queues may hold together in a crowded store.
    pub backend_share: Usage,
    /// From here on, large queues stop growing.
    pub crowded: Usage,
    /// If the backend's queues hold this much, its small ones refuse too.
    pub nearly_full: Usage,
    /// The end of the reserve for messages without a publisher.
    pub reserve: Usage,
    /// The end of the reserve for online recipients.
    pub online_reserve: Usage,
}

impl Limits {
    /// The thresholds of a store with these limits.
    pub fn thresholds(&self) -> Thresholds {
        let each = |of: &dyn Fn(u64) -> u64| Usage { messages: of(self.store_messages), bytes: of(self.store_bytes) };
        let part = |part: u64| each(&|limit| (u128::from(limit) * u128::from(part)).div_ceil(WHOLE.into()) as u64);
        Thresholds {
            large_queue: part(FAIR_SHARE),
            backend_share: part(WHOLE / 2),
            crowded: part(CROWDED),
            nearly_full: part(NEARLY_FULL),
            reserve: each(&|limit| with_reserve(limit, 1)),
            online_reserve: each(&|limit| with_reserve(limit, 2)),
        }
    }
}
