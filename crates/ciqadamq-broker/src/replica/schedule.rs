//! Decides when this node's next batch goes to the log. It takes no lock, because every acknowledgement comes here.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;

/// The batch goes whenever the log asks for one.
const WHEN_ASKED: u8 = 0;
/// The batch goes when the delay has passed.
const DEFERRED: u8 = 1;
const AT_ONCE: u8 = 2;

#[derive(Default)]
pub(super) struct Schedule(AtomicU8);

impl Schedule {
    pub(super) fn hurry(&self) {
        self.0.store(AT_ONCE, SeqCst);
    }

    /// Schedules the batch for after the delay, unless it is scheduled already. Returns whether the caller must start
    /// the delay.
    pub(super) fn defer(&self) -> bool {
        self.0.load(SeqCst) == WHEN_ASKED && self.0.compare_exchange(WHEN_ASKED, DEFERRED, SeqCst, SeqCst).is_ok()
    }

    /// Returns whether a batch may go now. Call it before collecting the batch, so that later work schedules another.
    pub(super) fn take(&self) -> bool {
        self.0.fetch_update(SeqCst, SeqCst, |when| (when != DEFERRED).then_some(WHEN_ASKED)).is_ok()
    }
}
