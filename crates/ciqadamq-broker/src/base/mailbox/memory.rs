//! The memory in the connections' buffers, and the node's memory alarm.
//!
//! A connection keeps the identifiers of stored messages, and reads a message only to write it. Its payloads are
//! therefore in two places: its queue of direct messages, and its buffers, which include the kernel's send queue. Its
//! mailbox has both figures, and the shedding reads them there.
//!
//! All output shares one budget. While that is spent, only small messages are written, so many slow receivers cannot fill
//! the memory between two measurements. A connection with a larger message waits for its turn, in the order of arrival.
//! Input does not count, because slow uploads would stop all deliveries. The launcher sets the budget and the alarm.
//! Without it, nothing waits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::time::{sleep, timeout};

use crate::base::mailbox::Mailbox;

/// A message up to this size never waits, and a connection's buffers up to this size are not counted.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;
/// A stored message is in memory this many times while it is read, decoded and encoded.
const LOAD_COPIES: usize = 3;
/// A message up to this size may overtake the waiting ones, so that a text does not wait for the pictures of a large room.
const MEDIUM_BYTES: u32 = 128 * 1024;
/// A device's medium message is written up to this many eighths of the budget. The last is the backend's, so that a worker
/// does not wait behind slow phones.
const MEDIUM_EIGHTHS: usize = 7;
const LARGE_EIGHTHS: usize = 6;
/// Waiting devices resume only here, because all of them are woken each time.
const RESUME_EIGHTHS: usize = 5;
/// The time between two searches for stalled connections, each of which visits all connections.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Memory {
    buffered: IntGauge,
    /// The part of `buffered` that is output.
    output: AtomicUsize,
    output_max: AtomicUsize,
    has_alarm: AtomicBool,
    /// The connections that wait for the budget, by [`Lane`].
    receivers: [Waiters; 2],
    /// The connections that wait for the end of the alarm.
    publishers: Waiters,
    last_search: Mutex<Option<Instant>>,
}

/// What a connection's buffers mainly hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Input,
    Output,
}

/// The line in which a receiver waits for the budget.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Backend,
    Device,
}

/// A connection that is added too late for one signal gets that of the next measurement.
#[derive(Default)]
struct Waiters {
    by_address: Mutex<BTreeMap<usize, Weak<Mailbox>>>,
    /// Spares each delivery the lock.
    is_occupied: AtomicBool,
}

impl Memory {
    pub(crate) fn new(buffered: IntGauge) -> Self {
        Self {
            buffered,
            output: AtomicUsize::new(0),
            output_max: AtomicUsize::new(usize::MAX),
            has_alarm: AtomicBool::new(false),
            receivers: Default::default(),
            publishers: Waiters::default(),
            last_search: Mutex::default(),
        }
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered.get().try_into().unwrap_or(0)
    }

    pub(crate) fn output_bytes(&self) -> usize {
        self.output.load(Ordering::Relaxed)
    }

    /// Records the size of a connection's buffers. Only its own task calls this.
    pub(crate) fn set_buffered(&self, mailbox: &Mailbox, bytes: usize, direction: Direction) {
        let counted = if bytes > SMALL_BYTES { bytes } else { 0 };
        let output = if direction == Direction::Output { counted } else { 0 };
        let (before, output_before) = (mailbox.buffered_bytes(), mailbox.output_bytes());
        if (counted, output) != (before, output_before) {
            mailbox.set_buffered_bytes(counted, output);
            self.buffered.add(counted as i64 - before as i64);
            self.output.fetch_add(output.wrapping_sub(output_before), Ordering::Relaxed);
        }
    }

    /// Counts stored messages of this size before they are read, until the next [`Self::set_buffered`].
    pub(crate) fn reserve(&self, mailbox: &Mailbox, stored_bytes: usize) {
        self.set_buffered(mailbox, mailbox.buffered_bytes() + stored_bytes * LOAD_COPIES, Direction::Output);
    }

    /// Forgets a connection that has ended.
    pub(crate) fn release(&self, mailbox: &Arc<Mailbox>) {
        self.set_buffered(mailbox, 0, Direction::Input);
        self.receivers.iter().for_each(|waiters| waiters.remove(mailbox));
        self.publishers.remove(mailbox);
    }

    pub(crate) fn has_room(&self) -> bool {
        self.output_bytes() <= self.output_max.load(Ordering::Relaxed)
    }

    /// The size of the largest message that may be written now. A large message does not overtake those that wait.
    pub(crate) fn message_bytes_max(&self, lane: Lane) -> u32 {
        let is_within = |eighths: usize| self.is_within(lane, eighths);
        if is_within(LARGE_EIGHTHS) && self.waiters(lane).is_empty() {
            u32::MAX
        } else if is_within(MEDIUM_EIGHTHS) {
            MEDIUM_BYTES
        } else {
            SMALL_BYTES as u32
        }
    }

    pub(crate) fn has_waiting_receivers(&self) -> bool {
        self.receivers.iter().any(|waiters| !waiters.is_empty())
    }

    pub(crate) fn wait_for_turn(&self, lane: Lane, mailbox: &Arc<Mailbox>) {
        self.waiters(lane).add(mailbox);
    }

    /// Sets the budget, and resumes the receivers that have room. Returns the bytes that stalled connections must free,
    /// if others still wait.
    pub(crate) fn limit_buffers(&self, bytes_max: usize) -> Option<usize> {
        self.output_max.store(bytes_max, Ordering::Relaxed);
        let mut has_waiters = false;
        for lane in [Lane::Backend, Lane::Device] {
            if self.is_within(lane, RESUME_EIGHTHS) {
                self.waiters(lane).signal_all();
            } else {
                has_waiters |= !self.waiters(lane).is_empty();
            }
        }
        let mut last_search = self.last_search.lock();
        if !has_waiters || last_search.is_some_and(|at| at.elapsed() < SEARCH_EVERY) {
            return None;
        }
        *last_search = Some(Instant::now());
        Some(self.output_bytes().saturating_sub(bytes_max / 2))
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

    fn waiters(&self, lane: Lane) -> &Waiters {
        &self.receivers[lane as usize]
    }

    /// Whether the output is within these eighths of the budget. The backend may always use the whole budget.
    fn is_within(&self, lane: Lane, eighths: usize) -> bool {
        match lane {
            Lane::Backend => self.has_room(),
            Lane::Device => self.output_bytes() <= self.output_max.load(Ordering::Relaxed) / 8 * eighths,
        }
    }
}

impl Direction {
    /// A socket that is not full has taken all output.
    pub(crate) fn of_socket(is_full: bool) -> Self {
        if is_full { Self::Output } else { Self::Input }
    }
}

impl Waiters {
    fn is_empty(&self) -> bool {
        !self.is_occupied.load(Ordering::Relaxed)
    }

    fn add(&self, mailbox: &Arc<Mailbox>) {
        self.change(|all| {
            all.entry(Arc::as_ptr(mailbox).addr()).or_insert_with(|| Arc::downgrade(mailbox));
        });
        mailbox.with(|state| state.progress.note_waiting(Instant::now()));
    }

    fn remove(&self, mailbox: &Arc<Mailbox>) {
        self.change(|all| all.remove(&Arc::as_ptr(mailbox).addr()));
    }

    /// Signals the connection that has waited longest first. One that finds no room again keeps its place.
    fn signal_all(&self) {
        let mut all: Vec<_> = self.change(std::mem::take).values().filter_map(Weak::upgrade).collect();
        all.sort_by_cached_key(|mailbox| mailbox.with(|state| state.progress.waiting_since()));
        all.iter().for_each(|mailbox| mailbox.signal());
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<usize, Weak<Mailbox>>) -> T) -> T {
        let mut all = self.by_address.lock();
        let result = change(&mut all);
        self.is_occupied.store(!all.is_empty(), Ordering::Relaxed);
        result
    }
}
