//! Limits the payloads that are in memory because they wait for their flush to a segment.
//!
//! A flush cannot run beside a checkpoint, and the disk may take entries faster than it takes segments. The payloads
//! therefore have three levels, each a part of the memory limit. The flush begins at the first. At the second, this node's
//! large messages wait, and its texts go on. The third is for what the other nodes accept: the leader then writes no entry,
//! and a follower takes none. Whoever waits starts the flush.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::{Group, TICK};
use crate::store::{Cause, SEGMENT_BYTES, Store};

/// The flush begins at the memory limit divided by this. Short payloads need about twice their size, and all must fit
/// between the memory alarm and the limit.
const FLUSH_DIVISOR: u64 = 64;
/// Smaller segments would only be merged again.
const FLUSH_BYTES_MIN: u64 = 1 << 20;
const LARGE_MESSAGES_DIVISOR: u64 = 16;
const ENTRIES_DIVISOR: u64 = 8;

/// What stops at a level of the unflushed payloads.
#[derive(Clone, Copy)]
pub(crate) enum Level {
    LargeMessages,
    Entries,
}

/// The signals between the task that flushes and those that wait for it.
#[derive(Default)]
pub(super) struct Flushes {
    request: Notify,
    end: Notify,
}

impl Flushes {
    pub(super) async fn requested(&self) {
        self.request.notified().await;
    }

    pub(super) fn announce_end(&self) {
        self.end.notify_waiters();
    }
}

impl Group {
    /// Whether payloads should move from memory to segments. That happens long before a checkpoint is due.
    pub(super) fn needs_flush(&self, store: &Store) -> bool {
        let by_memory = (self.config.memory_bytes / FLUSH_DIVISOR).clamp(FLUSH_BYTES_MIN, SEGMENT_BYTES);
        self.has_unflushed(store, by_memory.min(self.threshold(store) / 4))
    }

    /// Whether the unflushed payloads have reached a level. If they have, this starts the flush.
    ///
    /// Nothing waits for a flush that fails. The store's fault then refuses new messages, and the log must still take the
    /// entries that free space.
    pub(super) fn awaits_flush(&self, level: Level) -> bool {
        let divisor = match level {
            Level::LargeMessages => LARGE_MESSAGES_DIVISOR,
            Level::Entries => ENTRIES_DIVISOR,
        };
        let store = self.store();
        let bytes_max = (self.config.memory_bytes / divisor).max(FLUSH_BYTES_MIN);
        let must_wait = self.has_unflushed(&store, bytes_max) && !store.faults.has(Cause::Checkpoint);
        if must_wait {
            self.flushes.request.notify_one();
        }
        must_wait
    }

    /// Waits until the unflushed payloads are below a level. Returns `false` if they still are not after `limit`.
    pub(crate) async fn wait_for_flush(&self, level: Level, limit: Duration) -> bool {
        if !self.awaits_flush(level) {
            return true;
        }
        let waiting = async {
            loop {
                let end = self.flushes.end.notified();
                if !self.awaits_flush(level) {
                    return;
                }
                // Consumers also free payloads, without a signal.
                timeout(TICK, end).await.ok();
            }
        };
        Box::pin(timeout(limit, waiting)).await.is_ok()
    }

    fn has_unflushed(&self, store: &Store, bytes: u64) -> bool {
        store.disk.is_some() && self.replica.payloads.read().bytes_in_memory() >= bytes
    }
}
