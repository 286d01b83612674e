//! The memory in the connections' buffers, and the node's memory alarm.
//!
//! A connection keeps the identifiers of stored messages, and reads a message only to write it. Its payloads are
//! therefore in two places: its queue of direct messages, and its buffers, which include the kernel's send queue. Its
//! mailbox has both figures, and the shedding reads them there. The buffers only refer to a large payload, which counts
//! once for all its receivers.
//!
//! All output shares one budget. While that is spent, only small messages are written, so many slow receivers cannot fill
//! the memory between two measurements. A connection with a larger message waits for its turn, in the order of arrival,
//! unless it shares the message with others or gets a pass. Input does not count, because slow uploads would stop all
//! deliveries. The launcher sets the budget and the alarm. Without it, nothing waits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ciqadamq_transfer::SMALL_BYTES;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::time::{sleep, timeout};

use crate::base::mailbox::passes::{Passes, Request};
use crate::base::mailbox::payloads::{Claim, Payloads};
use crate::base::mailbox::{Mailbox, State};
use crate::base::message::{PayloadKey, tie};

/// A stored message is in memory this many times while it is read and decoded.
const LOAD_COPIES: usize = 3;
/// A message up to this size may overtake the waiting ones, so that a text does not wait for the pictures of others.
const MEDIUM_BYTES: u32 = 128 * 1024;
/// A device's medium message is written up to this many eighths of the budget. The last is the backend's, so that a worker
/// does not wait behind slow phones.
const MEDIUM_EIGHTHS: usize = 7;
const LARGE_EIGHTHS: usize = 6;
/// A shared message overtakes the waiting ones while the connections' own output is within this many eighths.
const SHARED_EIGHTHS: usize = 4;
/// Waiting devices resume only here, because all of them are woken each time.
const RESUME_EIGHTHS: usize = 5;
/// The time between two searches for stalled connections, each of which visits all connections.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Memory {
    buffered: IntGauge,
    /// The part of `buffered` that is output, apart from the shared payloads.
    own_output: AtomicUsize,
    payloads: Arc<Payloads>,
    output_max: AtomicUsize,
    passes: Mutex<Passes>,
    /// The output that is written with a pass, as of the last measurement. It does not count against the budget.
    passed_bytes: AtomicUsize,
    has_alarm: AtomicBool,
    /// The connections that wait for the budget, by [`Lane`].
    receivers: [Waiters; 2],
    /// The connections that wait for the end of the alarm.
    publishers: Waiters,
    input_max: AtomicUsize,
    /// The paused publishers that wait to be read further.
    unread_publishers: Waiters,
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
            payloads: Payloads::new(buffered.clone()),
            buffered,
            own_output: AtomicUsize::new(0),
            output_max: AtomicUsize::new(usize::MAX),
            passes: Mutex::default(),
            passed_bytes: AtomicUsize::new(0),
            has_alarm: AtomicBool::new(false),
            receivers: Default::default(),
            publishers: Waiters::default(),
            input_max: AtomicUsize::new(usize::MAX),
            unread_publishers: Waiters::default(),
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
    }

    /// Counts stored messages of this size before they are read, until the next [`Self::set_buffered`].
    pub(crate) fn reserve(&self, mailbox: &Mailbox, stored_bytes: usize) {
        self.set_buffered(mailbox, mailbox.buffered_bytes() + stored_bytes * LOAD_COPIES, Direction::Output);
    }

    /// Returns a reference to a large payload that a connection is about to write. The payload counts as output until the
    /// last such reference is dropped.
    pub(crate) fn share(&self, mailbox: &Arc<Mailbox>, key: PayloadKey, payload: &Bytes) -> Bytes {
        // This comes first, so that the shedding never sees a new payload with the time of an earlier one.
        let claim = mailbox.with(|state| {
            state.progress.note_filled(Instant::now());
            state.claim.take_if(|claim| claim.key == key)
        });
        let pass = claim.as_ref().and_then(|claim| claim.pass.clone()).inspect(|pass| pass.mark_used());
        tie(payload.clone(), (self.payloads.hold(key, payload.len(), mailbox), pass))
    }

    /// Forgets a connection that has ended.
    pub(crate) fn release(&self, mailbox: &Arc<Mailbox>) {
        self.set_buffered(mailbox, 0, Direction::Input);
        mailbox.with(|state| state.claim = None);
        self.receivers.iter().for_each(|waiters| waiters.remove(mailbox));
        self.publishers.remove(mailbox);
        self.unread_publishers.remove(mailbox);
    }

    pub(crate) fn has_room(&self) -> bool {
        self.spent_bytes() <= self.output_max.load(Ordering::Relaxed)
    }

    /// The size of the largest message that a connection may write now. A large message overtakes those that wait only if
    /// it is shared or has a pass.
    pub(crate) fn message_bytes_max(&self, lane: Lane, mailbox: &State) -> u32 {
        if self.is_within(lane, LARGE_EIGHTHS) && self.waiters(lane).is_empty() {
            return u32::MAX;
        }
        let unshared = if self.is_within(lane, MEDIUM_EIGHTHS) { MEDIUM_BYTES } else { SMALL_BYTES as u32 };
        let granted = mailbox.claim.as_ref().filter(|claim| self.grants(lane, claim));
        granted.map_or(unshared, |claim| claim.message_bytes.max(unshared))
    }

    pub(crate) fn has_waiting_receivers(&self) -> bool {
        self.receivers.iter().any(|waiters| !waiters.is_empty())
    }

    /// Signals the connection when it may be able to write a message that exceeds [`Self::message_bytes_max`]. Call it
    /// only for a message that the client could take now, because an unused pass keeps its room from others.
    pub(crate) fn wait_for_turn(&self, lane: Lane, mailbox: &Arc<Mailbox>, key: PayloadKey, message_bytes: u32) {
        let may_go_on = mailbox.with(|state| {
            match state.claim.as_mut().filter(|claim| !claim.has_expired()) {
                // A message counts for a few more bytes in the queue than in the log.
                Some(claim) if claim.key == key => {
                    claim.message_bytes = message_bytes;
                    self.grants(lane, claim)
                }
                // A claim that is granted stays until its message is written.
                Some(claim) if self.grants(lane, claim) => false,
                _ => {
                    // The place in the line belongs to a message, which may have expired or been purged.
                    if state.claim.as_ref().is_none_or(|claim| claim.key != key) {
                        state.progress.end_wait();
                    }
                    self.grants(lane, state.claim.insert(Box::new(self.payloads.claim(key, message_bytes))))
                }
            }
        });
        if may_go_on {
            mailbox.signal();
        } else {
            self.waiters(lane).add(mailbox);
        }
    }

    /// Sets the budget, and resumes the receivers that have room. Returns the bytes that stalled connections must free,
    /// if others still wait.
    pub(crate) fn limit_buffers(&self, bytes_max: usize) -> Option<usize> {
        self.output_max.store(bytes_max, Ordering::Relaxed);
        // This comes first, because resumed receivers leave the line, and the latest return to it last.
        self.issue_passes(bytes_max);
        let mut last_search = self.last_search.lock();
        let is_search_due = last_search.is_none_or(|at| at.elapsed() >= SEARCH_EVERY);
        let mut has_waiters = false;
        for lane in [Lane::Backend, Lane::Device] {
            if self.is_within(lane, RESUME_EIGHTHS) {
                self.waiters(lane).signal_all();
            } else if is_search_due {
                let is_due = |claim: &Claim| claim.has_expired() || self.grants(lane, claim);
                self.waiters(lane).signal_if(|mailbox| mailbox.with(|state| state.claim.as_deref().is_none_or(is_due)));
                has_waiters |= !self.waiters(lane).is_empty();
            }
        }
        if !has_waiters {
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

    /// Whether the paused publishers have used up their common budget. If they have, the connection is signalled
    /// when that ends.
    pub(crate) fn stops_reading(&self, mailbox: &Arc<Mailbox>) -> bool {
        let stops = self.is_input_full();
        if stops {
            self.unread_publishers.add(mailbox);
        }
        stops
    }

    pub(crate) fn limit_input(&self, bytes_max: u64) {
        self.input_max.store(bytes_max.try_into().unwrap_or(usize::MAX), Ordering::Relaxed);
        if !self.is_input_full() {
            self.unread_publishers.signal_all();
        }
    }

    fn is_input_full(&self) -> bool {
        self.buffered_bytes().saturating_sub(self.output_bytes()) >= self.input_max.load(Ordering::Relaxed)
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

    /// Gives passes to the receivers that have waited the shortest time. The others get the budget in the order of arrival,
    /// and a receiver that reads would otherwise wait for every stalled one before it.
    fn issue_passes(&self, bytes_max: usize) {
        let (mut passes, now) = (self.passes.lock(), Instant::now());
        self.passed_bytes.store(passes.review(bytes_max, now), Ordering::Relaxed);
        if !passes.has_room() {
            return;
        }
        let mut waiting: Vec<_> = self.receivers.iter().flat_map(Waiters::all).collect();
        waiting.sort_by_cached_key(|mailbox| Reverse(mailbox.with(|state| state.progress.waiting_since())));
        for mailbox in waiting {
            let receiver = Arc::as_ptr(&mailbox).addr();
            let pass = mailbox.with(|state| {
                let waiting_since = state.progress.waiting_since().unwrap_or(now);
                let claim = state.claim.as_mut().filter(|claim| claim.pass.is_none())?;
                claim.pass =
                    passes.issue(Request { receiver, bytes: claim.message_bytes as usize, waiting_since }, now);
                claim.pass.clone()
            });
            if pass.is_some() {
                self.receivers.iter().for_each(|waiters| waiters.remove(&mailbox));
                mailbox.signal();
            }
        }
    }

    /// The output that counts against the budget.
    fn spent_bytes(&self) -> usize {
        self.output_bytes().saturating_sub(self.passed_bytes.load(Ordering::Relaxed))
    }

    /// Whether a waiting message has a pass, or is shared, so that it costs each receiver little. It is shared if another
    /// connection is writing it, or if so many wait for it that the share of each is a medium message.
    fn grants(&self, lane: Lane, claim: &Claim) -> bool {
        if claim.pass.as_ref().is_some_and(|pass| pass.is_valid(Instant::now())) {
            return true;
        }
        if self.own_output.load(Ordering::Relaxed) > self.output_max.load(Ordering::Relaxed) / 8 * SHARED_EIGHTHS {
            return false;
        }
        let receivers = claim.receivers();
        let is_medium_for_each = receivers.waiting >= claim.message_bytes.div_ceil(MEDIUM_BYTES) as usize;
        receivers.writing > 0 || is_medium_for_each && self.is_within(lane, MEDIUM_EIGHTHS)
    }

    fn waiters(&self, lane: Lane) -> &Waiters {
        &self.receivers[lane as usize]
    }

    /// Whether the output is within these eighths of the budget. The backend may always use the whole budget.
    fn is_within(&self, lane: Lane, eighths: usize) -> bool {
        match lane {
            Lane::Backend => self.has_room(),
            Lane::Device => self.spent_bytes() <= self.output_max.load(Ordering::Relaxed) / 8 * eighths,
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

    fn all(&self) -> Vec<Arc<Mailbox>> {
        self.by_address.lock().values().filter_map(Weak::upgrade).collect()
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

    fn signal_all(&self) {
        self.signal_if(|_| true);
    }

    /// Removes the connections that meet a condition, and signals the one that has waited longest first. One that finds no
    /// room again keeps its place.
    fn signal_if(&self, condition: impl Fn(&Mailbox) -> bool) {
        let mut chosen = Vec::new();
        self.change(|all| {
            all.retain(|_, waiter| {
                let Some(mailbox) = waiter.upgrade() else { return false };
                let is_chosen = condition(&mailbox);
                chosen.extend(is_chosen.then_some(mailbox));
                !is_chosen
            });
        });
        chosen.sort_by_cached_key(|mailbox| mailbox.with(|state| state.progress.waiting_since()));
        chosen.iter().for_each(|mailbox| mailbox.signal());
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<usize, Weak<Mailbox>>) -> T) -> T {
        let mut all = self.by_address.lock();
        let result = change(&mut all);
        self.is_occupied.store(!all.is_empty(), Ordering::Relaxed);
        result
    }
}

#[cfg(test)]
mod tests;
