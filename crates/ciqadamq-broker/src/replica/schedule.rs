//! Decides when this node's next batch goes to the log. It takes no lock, because every acknowledgement comes here.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicUsize};

/// The batch goes whenever the log asks for one.
const WHEN_ASKED: u8 = 0;
/// The batch goes when the delay has passed.
const DEFERRED: u8 = 1;
const AT_ONCE: u8 = 2;

#[derive(Default)]
pub(super) struct Schedule {
    when: AtomicU8,
    /// See [`ciqadamq_session_log::Changes::awaited_acks`].
    awaited: AtomicUsize,
}

impl Schedule {
    pub(super) fn hurry(&self) {
        self.when.store(AT_ONCE, SeqCst);
    }

    pub(super) fn count_awaited(&self) {
        self.awaited.fetch_add(1, Relaxed);
    }

    pub(super) fn take_awaited(&self) -> usize {
        self.awaited.swap(0, Relaxed)
    }

    /// Schedules the batch for after the delay, unless it is scheduled already. Returns whether the caller must start
    /// the delay.
    pub(super) fn defer(&self) -> bool {
        self.when.load(SeqCst) == WHEN_ASKED && self.when.compare_exchange(WHEN_ASKED, DEFERRED, SeqCst, SeqCst).is_ok()
    }

    /// Returns whether a batch may go now. Call it before collecting the batch, so that later work schedules another.
    pub(super) fn take(&self) -> bool {
        self.when.fetch_update(SeqCst, SeqCst, |when| (when != DEFERRED).then_some(WHEN_ASKED)).is_ok()
    }
}
