//! The inbox of a connection's task: direct messages, signals from the log, and the request to close.

pub(crate) mod alarm;
pub(crate) mod memory;
pub(crate) mod payloads;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod retained;
mod waiters;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Instant;

use ciqadamq_protocol::{Batch, code};
use ciqadamq_session_state::{CloseReason, ConnectionId, Outbox};
use parking_lot::Mutex;
use rmqtt::context::ServerContext;
use rmqtt::types::Id;

use crate::base::close::Close;
use crate::base::mailbox::payloads::Writing;
use crate::base::mailbox::progress::{MEASURE_EVERY, Progress};
use crate::base::mailbox::queue::Queue;

/// The inbox of one connection. It is created before the connection gets its session, so that no message is lost in
/// between.
pub(crate) struct Mailbox {
    pub(crate) id: Id,
    /// Set when the login is proposed.
    pub(crate) connection: OnceLock<ConnectionId>,
    /// Whether the login is the backend's. Set when the login is proposed.
    pub(crate) is_trusted: AtomicBool,
    /// Set when the login is accepted.
    pub(crate) outbox: OnceLock<Outbox>,
    /// The log's messages that were sent and are not acknowledged.
    logged_in_flight: AtomicUsize,
    /// This connection's part of [`crate::base::mailbox::memory::Memory::buffered_bytes`], without shared payloads.
    buffered_bytes: AtomicUsize,
    /// The same if the buffers hold output, and otherwise 0.
    output_bytes: AtomicUsize,
    /// The size of the shared payloads that the connection is writing.
    shared_bytes: AtomicUsize,
    /// The size of the private copy that the connection is writing.
    private_bytes: AtomicUsize,
    /// Whether those are the copies of an AMQP consumer.
    is_consumer: AtomicBool,
    scx: ServerContext,
    state: Mutex<State>,
    is_superseded: AtomicBool,
}

#[derive(Default)]
pub(crate) struct State {
    /// Encoded messages, which precede the queue. `None` while the connection takes none; see [`crate::delivery::early`].
    pub(crate) batch: Option<Batch>,
    pub(crate) queue: Queue,
    /// The log may have something to send.
    pub(crate) is_signalled: bool,
    /// The number of SUBSCRIBEs in progress. Nothing is sent meanwhile, so that Retained Messages can go first.
    pub(crate) subscribing: u32,
    pub(crate) waker: Option<Waker>,
    /// The socket or the window is full, so a new message need not wake the task.
    pub(crate) is_blocked: bool,
    /// How often the connection has lost direct QoS 1 or 2 messages.
    pub(crate) gaps: u32,
    pub(crate) progress: Progress,
    /// The size of the complete message that waits for the memory pool, or 0.
    pub(crate) awaiting_permit_bytes: u32,
    writing: Option<Writing>,
    pub(crate) close: Option<Box<Close>>,
    /// Whether the connection has ended, so that the mailbox accepts no more messages.
    pub(crate) has_ended: bool,
}

impl Mailbox {
    pub(crate) fn new(scx: ServerContext, id: Id) -> Self {
        Self {
            id,
            connection: OnceLock::new(),
            is_trusted: AtomicBool::new(false),
            outbox: OnceLock::new(),
            logged_in_flight: AtomicUsize::new(0),
            buffered_bytes: AtomicUsize::new(0),
            output_bytes: AtomicUsize::new(0),
            shared_bytes: AtomicUsize::new(0),
            private_bytes: AtomicUsize::new(0),
            is_consumer: AtomicBool::new(false),
            scx,
            state: Mutex::default(),
            is_superseded: AtomicBool::new(false),
        }
    }

    /// Runs `f` under the lock, and keeps the node's queue gauges in step.
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let before = state.queue.counts();
        let result = f(&mut state);
        let after = state.queue.counts();
        if after.0 != before.0 {
            self.scx.stats.message_queues.incs(after.0 as isize - before.0 as isize);
        }
        if after.1 != before.1 {
            self.scx.stats.out_inflights.incs(after.1 as isize - before.1 as isize);
        }
        result
    }

    pub(crate) fn signal(&self) {
        self.with(|state| {
            state.is_signalled = true;
            state.wake();
        });
    }

    /// Asks the connection to end. If it is asked more than once, the first reason is kept.
    pub(crate) fn request_close(&self, close: Box<Close>) {
        self.with(|state| {
            state.close.get_or_insert(close);
            state.wake();
        });
    }

    /// Changes the value of a clean session's `$session/epoch`.
    pub(crate) fn note_gap(&self) {
        self.with(|state| state.gaps = state.gaps.wrapping_add(1));
        self.signal();
    }

    /// Closes a connection whose session the log has taken away. The log handles the Will in that case.
    pub(crate) fn supersede(&self, reason: CloseReason) {
        self.with(|state| {
            state.close.get_or_insert_with(|| Close::by_log(reason));
            self.is_superseded.store(true, Ordering::Release);
            state.wake();
        });
    }

    /// Whether the connection must close because another one takes its session.
    pub(crate) fn is_taken_over(&self) -> bool {
        self.with(|state| state.close.as_ref().is_some_and(|close| close.code == Some(code::SESSION_TAKEN_OVER)))
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    pub(crate) fn set_logged_in_flight(&self, count: usize) {
        self.logged_in_flight.store(count, Ordering::Relaxed);
    }

    fn buffered_bytes(&self) -> usize {
        self.buffered_bytes.load(Ordering::Relaxed)
    }

    fn output_bytes(&self) -> usize {
        self.output_bytes.load(Ordering::Relaxed)
    }

    fn shared_bytes(&self) -> usize {
        self.shared_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn private_bytes(&self) -> usize {
        self.private_bytes.load(Ordering::Relaxed)
    }

    /// The memory that the connection's buffers keep in use, including payloads that others share.
    pub(crate) fn held_bytes(&self) -> usize {
        self.buffered_bytes() + self.shared_bytes()
    }

    pub(crate) fn holds_output(&self) -> bool {
        self.output_bytes() + self.shared_bytes() > 0
    }

    /// Records the size of the connection's buffers. A buffer keeps its memory until it is empty, so only a large fall
    /// shows that it holds something new.
    fn set_buffered_bytes(&self, bytes: usize, output_bytes: usize) {
        let before = self.held_bytes();
        if before == 0 || bytes + self.shared_bytes() < before / 2 {
            // This comes first, so that the shedding never sees new buffers with the time of earlier ones.
            self.state.lock().progress.note_filled(Instant::now());
        }
        self.buffered_bytes.store(bytes, Ordering::Relaxed);
        self.output_bytes.store(output_bytes, Ordering::Relaxed);
    }

    /// Records the progress of a connection that holds large buffers. `transferred` may cost a system call.
    #[inline]
    pub(crate) fn measure_progress(&self, transferred: impl FnOnce() -> u64) {
        if self.held_bytes() > 0 {
            let bytes = transferred();
            self.state.lock().progress.note_transferred(bytes, Instant::now());
        }
    }

    /// The latest time for the next [`Self::measure_progress`], if one is needed.
    #[inline]
    pub(crate) fn next_measurement(&self) -> Option<tokio::time::Instant> {
        (self.held_bytes() > 0).then(|| tokio::time::Instant::now() + MEASURE_EVERY)
    }

    /// The session's waiting and unacknowledged messages, given the lengths of its backlog and window in the log.
    pub(crate) fn counts(&self, (backlog, window): (usize, usize)) -> (usize, usize) {
        let (waiting, in_flight) = self.with(|state| state.queue.counts());
        let sent = self.logged_in_flight.load(Ordering::Relaxed);
        (waiting + backlog + window.saturating_sub(sent), in_flight + sent)
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.with(|state| state.queue = Queue::default());
    }
}

impl State {
    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
