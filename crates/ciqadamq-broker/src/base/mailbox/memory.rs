//! The memory in the connections' buffers.
//!
//! A connection keeps the identifiers of stored messages, and reads a message only to write it. Its payloads are
//! therefore in two places: its queue of direct messages, and its buffers, which include the kernel's send queue. Its
//! mailbox has both figures, and the shedding reads them there.
//!
//! A large message needs little memory of its own: the buffers refer to a payload that is in memory already, or keep a
//! position in a stored one. It therefore never waits. While the output exceeds its budget, the connections only write in
//! smaller steps.
//!
//! The exception is a *private copy* above 16 KiB: huge properties, an event, or a payload that a plugin has replaced. It
//! waits while other private copies fill the budget. The launcher sets the budget. Without it, nothing waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ciqadamq_gate::transfer::SMALL_BYTES;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::time::{sleep, timeout};

use crate::base::mailbox::Mailbox;
use crate::base::mailbox::payloads::Payloads;
use crate::base::mailbox::waiters::Waiters;

/// A stored message is in memory this many times while it is read and decoded.
const LOAD_COPIES: usize = 3;
/// The time between two searches for stalled connections, each of which visits all connections.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Memory {
    buffered: IntGauge,
    /// The part of `buffered` that is output, apart from the shared payloads.
    own_output: AtomicUsize,
    /// The size of the private copies.
    private: AtomicUsize,
    /// The part of `private` that AMQP consumers hold.
    assigned: AtomicUsize,
    payloads: Arc<Payloads>,
    output_max: AtomicUsize,
    /// The node is near the level at which it sheds connections.
    is_short: AtomicBool,
    /// A plugin has replaced a large payload. That shows only after the hook, so each later one counts as a private copy.
    replaces_payloads: AtomicBool,
    /// The connections that wait with a private copy.
    receivers: Waiters,
    last_search: Mutex<Option<Instant>>,
}

/// What a connection's buffers mainly hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Input,
    Output,
}

impl Memory {
    pub(crate) fn new(buffered: IntGauge) -> Self {
        Self {
            payloads: Payloads::new(buffered.clone()),
            buffered,
            own_output: AtomicUsize::new(0),
            output_max: AtomicUsize::new(usize::MAX),
            private: AtomicUsize::new(0),
            assigned: AtomicUsize::new(0),
            is_short: AtomicBool::new(false),
            replaces_payloads: AtomicBool::new(false),
            receivers: Waiters::default(),
            last_search: Mutex::default(),
        }
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered.get().try_into().unwrap_or(0)
    }

    pub(crate) fn output_bytes(&self) -> usize {
        self.own_output.load(Ordering::Relaxed) + self.payloads.bytes()
    }

    /// Records the size of a connection's buffers, apart from shared payloads. Small buffers are not counted. Only the
    /// connection's own task calls this.
    #[inline]
    pub(crate) fn set_buffered(&self, mailbox: &Mailbox, bytes: usize, direction: Direction) {
        let counted = if bytes > SMALL_BYTES { bytes } else { 0 };
        let output = if direction == Direction::Output { counted } else { 0 };
        let (before, output_before) = (mailbox.buffered_bytes(), mailbox.output_bytes());
        if (counted, output) != (before, output_before) {
            mailbox.set_buffered_bytes(counted, output);
            self.buffered.add(counted as i64 - before as i64);
            self.own_output.fetch_add(output.wrapping_sub(output_before), Ordering::Relaxed);
        }
        if mailbox.private_bytes() > output {
            self.count_private(mailbox, output);
        }
    }

    /// Counts stored messages of this size before they are read, until the next [`Self::set_buffered`].
    pub(crate) fn reserve(&self, mailbox: &Mailbox, stored_bytes: usize) {
        self.set_buffered(mailbox, mailbox.buffered_bytes() + stored_bytes * LOAD_COPIES, Direction::Output);
    }

    pub(crate) fn payloads(&self) -> &Arc<Payloads> {
        &self.payloads
    }

    /// Forgets a connection that has ended.
    pub(crate) fn release(&self, mailbox: &Arc<Mailbox>) {
        self.set_buffered(mailbox, 0, Direction::Input);
        self.receivers.remove(mailbox);
    }

    /// Whether the connections must keep their output and the kernel's queues short.
    #[inline]
    pub(crate) fn must_save(&self) -> bool {
        self.is_short.load(Ordering::Relaxed) || !self.has_spare_output()
    }

    #[inline]
    pub(crate) fn has_spare_output(&self) -> bool {
        self.own_output.load(Ordering::Relaxed) <= self.output_max.load(Ordering::Relaxed) / 2
    }

    pub(crate) fn set_short(&self, is_short: bool) {
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    /// Whether another private copy may be made. Devices leave a quarter of the budget to the trusted logins, so that a
    /// worker's events do not wait for slow phones.
    pub(crate) fn has_room(&self, is_trusted: bool) -> bool {
        let budget = self.output_max.load(Ordering::Relaxed);
        self.private.load(Ordering::Relaxed) <= if is_trusted { budget } else { budget / 4 * 3 }
    }

    /// Whether a private copy must wait. If it must, the connection is signalled when it should ask again.
    pub(crate) fn delays_copy(&self, mailbox: &Arc<Mailbox>, is_trusted: bool) -> bool {
        // The second look finds room that has opened just before the connection was added.
        self.receivers.add_if(!self.has_room(is_trusted), mailbox) && !self.has_room(is_trusted)
    }

    /// Counts a private copy for as long as the connection's buffers hold that much output.
    pub(crate) fn count_private(&self, mailbox: &Mailbox, bytes: usize) {
        let rooms = || [self.has_room(true), self.has_room(false), self.has_room_for_assigned()];
        let rooms_before = rooms();
        let before = mailbox.private_bytes.swap(bytes, Ordering::Relaxed);
        self.private.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        if mailbox.is_consumer.load(Ordering::Relaxed) {
            self.assigned.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
        if bytes < before && rooms() != rooms_before {
            self.receivers.signal_all();
        }
    }

    /// Like [`Self::count_private`], for a large message of an AMQP consumer that has not been read yet.
    pub(crate) fn count_assigned(&self, mailbox: &Mailbox, bytes: usize) {
        mailbox.is_consumer.store(true, Ordering::Relaxed);
        self.count_private(mailbox, bytes);
    }

    /// AMQP consumers may always take an eighth of the budget. Their pictures would otherwise wait for phones' copies.
    pub(crate) fn has_room_for_assigned(&self) -> bool {
        self.assigned.load(Ordering::Relaxed) <= self.output_max.load(Ordering::Relaxed) / 8
    }

    pub(crate) fn replaces_payloads(&self) -> bool {
        self.replaces_payloads.load(Ordering::Relaxed)
    }

    pub(crate) fn note_replaced_payload(&self) {
        self.replaces_payloads.store(true, Ordering::Relaxed);
    }

    /// Sets the budget, and lets the waiting receivers ask again. Returns the bytes of private copies that stalled
    /// connections must free for them.
    pub(crate) fn limit_buffers(&self, bytes_max: usize) -> Option<usize> {
        self.output_max.store(bytes_max, Ordering::Relaxed);
        let mut last_search = self.last_search.lock();
        let is_full = !self.has_room(false);
        if is_full && last_search.is_some_and(|at| at.elapsed() < SEARCH_EVERY) {
            return None;
        }
        let has_waiters = self.receivers.signal_all();
        (is_full && has_waiters).then(|| {
            *last_search = Some(Instant::now());
            self.private.load(Ordering::Relaxed).saturating_sub(bytes_max / 2)
        })
    }

    /// Waits up to `limit` for room for a device's private copy, in a task that cannot be signalled. The caller goes on in
    /// either case.
    pub(crate) async fn wait_for_room(&self, limit: Duration) {
        let waiting = async {
            while !self.has_room(false) {
                sleep(POLL_EVERY).await;
            }
        };
        timeout(limit, waiting).await.ok();
    }
}

impl Direction {
    /// A socket that is not full has taken all output.
    pub(crate) fn of_socket(is_full: bool) -> Self {
        if is_full { Self::Output } else { Self::Input }
    }
}
