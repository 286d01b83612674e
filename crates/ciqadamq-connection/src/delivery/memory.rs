//! The memory in the connections' buffers, and the node's memory alarm.
//!
//! A connection keeps the identifiers of stored messages, and reads a message only to write it. Its payloads are
//! therefore in two places: its queue of direct messages, and its buffers, which include the kernel's send queue. Its
//! mailbox has both figures, and the shedding reads them there.
//!
//! All buffers share one budget. While that is spent, only small messages are written, so many slow receivers cannot fill
//! the memory between two measurements. The launcher sets the budget and the alarm. Without it, nothing waits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::time::{sleep, timeout};

use crate::delivery::mailbox::Mailbox;

/// A message up to this size never waits, and a connection's buffers up to this size are not counted.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;
/// A stored message is in memory this many times while it is read, decoded and encoded.
const LOAD_COPIES: usize = 3;
/// The time between two searches for slow receivers, each of which visits all connections.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Memory {
    buffered: IntGauge,
    buffered_max: AtomicUsize,
    has_alarm: AtomicBool,
    /// The connections that wait for the budget.
    receivers: Waiters,
    /// The connections that wait for the end of the alarm.
    publishers: Waiters,
    last_search: Mutex<Option<Instant>>,
}

/// By the address of the mailbox. A connection that is added too late for one signal gets that of the next measurement.
#[derive(Default)]
struct Waiters(Mutex<BTreeMap<usize, Weak<Mailbox>>>);

impl Memory {
    pub(crate) fn new(buffered: IntGauge) -> Self {
        Self {
            buffered,
            buffered_max: AtomicUsize::new(usize::MAX),
            has_alarm: AtomicBool::new(false),
            receivers: Waiters::default(),
            publishers: Waiters::default(),
            last_search: Mutex::default(),
        }
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered.get().try_into().unwrap_or(0)
    }

    /// Records the size of a connection's buffers. Only its own task calls this.
    pub(crate) fn set_buffered(&self, mailbox: &Mailbox, bytes: usize) {
        let counted = if bytes > SMALL_BYTES { bytes } else { 0 };
        let before = mailbox.buffered_bytes();
        if counted != before {
            mailbox.set_buffered_bytes(counted);
            self.buffered.add(counted as i64 - before as i64);
        }
    }

    /// Counts stored messages of this size before they are read, until the next [`Self::set_buffered`].
    pub(crate) fn reserve(&self, mailbox: &Mailbox, stored_bytes: usize) {
        self.set_buffered(mailbox, mailbox.buffered_bytes() + stored_bytes * LOAD_COPIES);
    }

    /// Forgets a connection that has ended.
    pub(crate) fn release(&self, mailbox: &Arc<Mailbox>) {
        self.set_buffered(mailbox, 0);
        self.receivers.remove(mailbox);
        self.publishers.remove(mailbox);
    }

    pub(crate) fn has_room(&self) -> bool {
        self.buffered_bytes() <= self.buffered_max.load(Ordering::Relaxed)
    }

    /// The size of the largest message that may be written now.
    pub(crate) fn message_bytes_max(&self) -> u32 {
        if self.has_room() { u32::MAX } else { SMALL_BYTES as u32 }
    }

    pub(crate) fn signal_when_there_is_room(&self, mailbox: &Arc<Mailbox>) {
        self.receivers.add(mailbox);
    }

    /// Sets the budget. Returns the bytes that slow receivers must free, if others wait for them.
    pub(crate) fn limit_buffers(&self, bytes_max: usize) -> Option<usize> {
        self.buffered_max.store(bytes_max, Ordering::Relaxed);
        if self.has_room() {
            self.receivers.signal_all();
            return None;
        }
        let mut last_search = self.last_search.lock();
        if self.receivers.is_empty() || last_search.is_some_and(|at| at.elapsed() < SEARCH_EVERY) {
            return None;
        }
        *last_search = Some(Instant::now());
        Some(self.buffered_bytes().saturating_sub(bytes_max / 2))
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.has_alarm.load(Ordering::Relaxed)
    }

    /// Whether the alarm is on. If it is, the connection is signalled when it ends.
    pub(crate) fn pauses(&self, mailbox: &Arc<Mailbox>) -> bool {
        let has_alarm = self.has_alarm();
        if has_alarm {
            self.publishers.add(mailbox);
        }
        has_alarm
    }

    pub(crate) fn set_alarm(&self, has_alarm: bool) {
        self.has_alarm.store(has_alarm, Ordering::Relaxed);
        if !has_alarm {
            self.publishers.signal_all();
        }
    }

    /// Waits up to `limit` for a condition, in a task that cannot be signalled. The caller goes on in either case.
    pub(crate) async fn wait_until(&self, limit: Duration, condition: impl Fn(&Self) -> bool) {
        let waiting = async {
            while !condition(self) {
                sleep(POLL_EVERY).await;
            }
        };
        timeout(limit, waiting).await.ok();
    }
}

impl Waiters {
    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn add(&self, mailbox: &Arc<Mailbox>) {
        self.0.lock().entry(Arc::as_ptr(mailbox).addr()).or_insert_with(|| Arc::downgrade(mailbox));
    }

    fn remove(&self, mailbox: &Arc<Mailbox>) {
        self.0.lock().remove(&Arc::as_ptr(mailbox).addr());
    }

    fn signal_all(&self) {
        let all = std::mem::take(&mut *self.0.lock());
        all.values().filter_map(Weak::upgrade).for_each(|mailbox| mailbox.signal());
    }
}
