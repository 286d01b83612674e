//! The frames for one node, until it acknowledges them.
//!
//! On the wire a frame is its length (4 bytes), its sequence number (8 bytes) and its content. A *ping* has the length
//! [`PING`] and no content, and is acknowledged without delay.

use std::collections::VecDeque;
use std::time::Duration;

use ciqadamq_core::{Confirmation, scaled_limit};
use ciqadamq_os::resources::Usage;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::ledger::{Ledger, Record, Verdict};

pub(super) const PING: u32 = u32::MAX;
/// The longest frame. An MQTT packet has at most 256 MiB.
pub(super) const FRAME_MAX: usize = 300 * 1024 * 1024;
/// Frames are written and read in batches of about this size.
pub(super) const BATCH_BYTES: usize = 256 * 1024;
/// The memory limit on a node with 1 GiB or more. A longer frame needs the whole queue.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long a publisher waits for room. Both waits count from the link's last progress, so a stuck link costs them once.
const ROOM_WAIT: Duration = Duration::from_secs(2);
const FLUSH_WAIT: Duration = Duration::from_secs(3);

pub(super) struct Queue {
    state: Mutex<State>,
    bytes_max: usize,
    /// Free bytes.
    room: Semaphore,
    unsent: Notify,
    /// Signals that [`Self::due_record`] should not wait for the next check.
    pub urgent_record: Notify,
    /// The last sequence number that was acknowledged or discarded.
    released: watch::Sender<u64>,
}

struct State {
    entries: VecDeque<Entry>,
    last: u64,
    /// The last sequence number written to the current connection. `None` before the first connection.
    sent: Option<u64>,
    progress: Instant,
    ledger: Ledger,
}

struct Entry {
    number: u64,
    queued: Instant,
    /// `None` is a ping.
    frame: Option<Vec<u8>>,
}

impl Queue {
    pub fn new() -> Self {
        let bytes_max = scaled_limit(BYTES_MAX, Usage::current().memory_bytes_max);
        let state = State {
            entries: VecDeque::new(),
            last: 0,
            sent: None,
            progress: Instant::now(),
            ledger: Ledger::default(),
        };
        Self {
            state: Mutex::new(state),
            bytes_max,
            room: Semaphore::new(bytes_max),
            unsent: Notify::new(),
            urgent_record: Notify::new(),
            released: watch::Sender::new(0),
        }
    }

    /// Returns `false` if the frame is too long or finds no room in time. `confirmations` is given if a publisher waits
    /// for the frame.
    pub async fn push(&self, frame: Vec<u8>, confirmations: Option<&mut Vec<Confirmation>>) -> bool {
        if frame.len() > FRAME_MAX {
            return false;
        }
        let bytes = self.cost(&frame) as u32;
        let room = match self.room.try_acquire_many(bytes) {
            Ok(room) => Some(room),
            Err(_) if self.progress().elapsed() >= ROOM_WAIT => None,
            Err(_) => {
                timeout_at(self.progress() + ROOM_WAIT, self.room.acquire_many(bytes)).await.ok().and_then(Result::ok)
            }
        };
        let Some(room) = room else { return false };
        room.forget();
        let state = &mut *self.state.lock();
        let queued = self.append(state, Some(frame));
        if let Some(confirmations) = confirmations {
            confirmations.extend(state.ledger.add_queued(state.last, queued).map(confirmation));
        }
        true
    }

    /// Notes that the node misses a message for which a publisher waits.
    pub(crate) fn pass_over(&self) -> Option<Confirmation> {
        let verdict = self.state.lock().ledger.add_dropped(Instant::now())?;
        self.urgent_record.notify_one();
        Some(confirmation(verdict))
    }

    /// See [`Ledger::due_record`].
    pub(super) fn due_record(&self) -> Option<Record> {
        let mut state = self.state.lock();
        let oldest = state.oldest();
        state.ledger.due_record(oldest, Instant::now())
    }

    /// See [`Ledger::recorded`].
    pub(super) fn recorded(&self, record: Record, is_stored: bool) {
        self.state.lock().ledger.recorded(record, is_stored);
    }

    /// Makes the queue end with a ping, and returns its sequence number.
    pub(crate) fn ping(&self) -> u64 {
        let mut state = self.state.lock();
        self.end_with_ping(&mut state);
        state.last
    }

    pub async fn flush(&self) {
        if self.state.lock().entries.iter().all(|entry| entry.frame.is_none()) {
            return;
        }
        let (number, mut released) = (self.ping(), self.released.subscribe());
        // After a timeout the frames stay queued.
        drop(timeout_at(self.progress() + FLUSH_WAIT, released.wait_for(|released| *released >= number)).await);
    }

    /// Waits for unsent frames, and encodes a batch of them into an empty buffer.
    pub(crate) async fn next_batch(&self, buffer: &mut Vec<u8>) {
        loop {
            self.encode_batch(buffer);
            if !buffer.is_empty() {
                return;
            }
            self.unsent.notified().await;
        }
    }

    /// Starts a connection whose receiver has handled everything up to `handled`.
    pub fn resume(&self, handled: u64) {
        self.state.lock().sent = Some(handled);
        self.acknowledge(handled);
    }

    pub fn acknowledge(&self, handled: u64) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.progress = now;
        self.release(&mut state, |entry| entry.number <= handled);
        let oldest = state.oldest();
        state.ledger.confirm(handled, oldest, now);
        self.signal_urgent_record(&state);
    }

    /// Drops the frames queued before `time`, and returns their count.
    pub(crate) fn discard_before(&self, time: Instant) -> u64 {
        let mut state = self.state.lock();
        let count = self.release(&mut state, |entry| entry.queued < time);
        let released = state.released();
        state.ledger.discard(released);
        self.signal_urgent_record(&state);
        count
    }

    pub(crate) fn note_progress(&self) {
        self.state.lock().progress = Instant::now();
    }

    /// When the link last made progress.
    pub fn progress(&self) -> Instant {
        self.state.lock().progress
    }

    pub(crate) fn has_connected(&self) -> bool {
        self.state.lock().sent.is_some()
    }

    pub fn len(&self) -> usize {
        self.state.lock().entries.iter().filter(|entry| entry.frame.is_some()).count()
    }

    fn cost(&self, frame: &Vec<u8>) -> usize {
        (frame.capacity() + size_of::<Entry>()).min(self.bytes_max)
    }

    fn encode_batch(&self, buffer: &mut Vec<u8>) {
        let mut state = self.state.lock();
        // The receiver delays its acknowledgements, except that of a ping. One ping serves all publishers of a batch.
        if state.ledger.is_awaited() {
            self.end_with_ping(&mut state);
        }
        state.encode(buffer);
    }

    fn end_with_ping(&self, state: &mut State) {
        if state.entries.back().is_none_or(|entry| entry.frame.is_some()) {
            self.append(state, None);
        }
    }

    fn signal_urgent_record(&self, state: &State) {
        if state.ledger.has_urgent_record() {
            self.urgent_record.notify_one();
        }
    }

    /// Returns the time of the new entry.
    fn append(&self, state: &mut State, frame: Option<Vec<u8>>) -> Instant {
        let queued = Instant::now();
        state.last += 1;
        state.entries.push_back(Entry { number: state.last, queued, frame });
        self.unsent.notify_one();
        queued
    }

    fn release(&self, state: &mut State, is_done: impl Fn(&Entry) -> bool) -> u64 {
        let done = state.entries.partition_point(is_done);
        let frames = state.entries.drain(..done).filter_map(|entry| entry.frame);
        let (count, bytes) = frames.fold((0, 0), |(count, bytes), frame| (count + 1, bytes + self.cost(&frame)));
        if state.entries.is_empty() {
            state.entries.shrink_to(BATCH_BYTES / size_of::<Entry>());
        }
        self.room.add_permits(bytes);
        self.released.send_replace(state.released());
        count
    }
}

fn confirmation(verdict: Verdict) -> Confirmation {
    Box::pin(async { verdict.await.is_ok() })
}

impl State {
    /// The last sequence number that was acknowledged or discarded.
    fn released(&self) -> u64 {
        self.last - self.entries.len() as u64
    }

    /// When the oldest unacknowledged frame or ping was queued.
    fn oldest(&self) -> Option<Instant> {
        self.entries.front().map(|entry| entry.queued)
    }

    fn encode(&mut self, buffer: &mut Vec<u8>) {
        let first = self.entries.partition_point(|entry| Some(entry.number) <= self.sent);
        for Entry { number, frame, .. } in self.entries.range(first..) {
            buffer.extend_from_slice(&frame.as_ref().map_or(PING, |frame| frame.len() as u32).to_be_bytes());
            buffer.extend_from_slice(&number.to_be_bytes());
            buffer.extend_from_slice(frame.as_deref().unwrap_or_default());
            self.sent = Some(*number);
            if buffer.len() >= BATCH_BYTES {
                break;
            }
        }
    }
}
