//! Decides when a publisher may be acknowledged for a frame to one node. It reads no clock.
//!
//! A frame is only in this node's memory until the other node confirms it, so its publisher waits for that. A node that
//! stalls must not stop all publishers, so the wait has a limit. But the stalled node cannot tell by itself whether a
//! silent sender has died, or has gone on acknowledging messages and died later. The sender therefore first records in
//! the session log that the node is *behind*, and only then lets its publishers go. If the sender dies while that
//! record stands, or records that it has dropped such a frame, the other node closes its clean sessions.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use ciqadamq_core::Lag;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// [`Ledger::due_record`] is called at least this often.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Publishers stop waiting for a node that has left a frame or a ping unconfirmed for this long. The next check notices
/// that, which makes 2 s at most.
const LAG_MAX: Duration = Duration::from_millis(1900);
/// Publishers wait for the node again once its lag is below this. The margin keeps a slow node from changing sides with
/// every frame.
const LAG_RECOVERED: Duration = Duration::from_millis(500);
/// The pause between two records of dropped frames. Each of them closes the other node's clean sessions.
const MISSED_EVERY: Duration = Duration::from_secs(5);
/// An idle ledger keeps room for this many frames.
const IDLE_CAPACITY: usize = 1024;

/// Gets a value if the publisher may be acknowledged, and is closed if it may not.
pub(super) type Verdict = oneshot::Receiver<()>;

#[derive(Default)]
pub(super) struct Ledger {
    /// The queued frames whose publishers wait, oldest first.
    awaited: VecDeque<(Frame, oneshot::Sender<()>)>,
    /// The dropped frames whose publishers wait, by the times at which they were sent.
    dropped: Vec<(Instant, oneshot::Sender<()>)>,
    /// The queued frames whose publishers no longer wait, oldest first.
    unconfirmed: VecDeque<Frame>,
    /// The newest frame that was dropped although its publisher no longer waited, until that is recorded.
    missed: Option<Instant>,
    /// Whether publishers do not wait. The log then says that the node is behind.
    is_bypassed: bool,
    /// Whether the log may say that the node is behind.
    may_be_recorded: bool,
    /// When a record was last attempted.
    recorded_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Frame {
    number: u64,
    queued: Instant,
}

/// What the log must be told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    is_behind: bool,
    missed: Option<Instant>,
}

impl Record {
    pub(super) fn lag(self, now: Instant) -> Lag {
        Lag { is_behind: self.is_behind, missed_age: self.missed.map(|at| now.duration_since(at)) }
    }
}

impl Ledger {
    /// Adds a frame that was queued with this sequence number. `None` if its publisher need not wait.
    pub(super) fn add_queued(&mut self, number: u64, now: Instant) -> Option<Verdict> {
        let frame = Frame { number, queued: now };
        if self.is_bypassed {
            self.unconfirmed.push_back(frame);
            return None;
        }
        let (publisher, verdict) = oneshot::channel();
        self.awaited.push_back((frame, publisher));
        Some(verdict)
    }

    /// Adds a message that the node will never get. `None` if its publisher need not wait.
    pub(super) fn add_dropped(&mut self, now: Instant) -> Option<Verdict> {
        if self.is_bypassed {
            self.missed = Some(now);
            return None;
        }
        let (publisher, verdict) = oneshot::channel();
        self.dropped.push((now, publisher));
        Some(verdict)
    }

    /// Whether a publisher waits for a queued frame.
    pub(super) fn is_awaited(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// The node has the frames up to `number`. `oldest` is the time of the oldest frame or ping that it still lacks.
    pub(super) fn confirm(&mut self, number: u64, oldest: Option<Instant>, now: Instant) {
        let confirmed = self.awaited.partition_point(|(frame, _)| frame.number <= number);
        self.awaited.drain(..confirmed).for_each(|(_, publisher)| release(publisher));
        self.unconfirmed.drain(..self.unconfirmed.partition_point(|frame| frame.number <= number));
        if oldest.is_none_or(|oldest| now < oldest + LAG_RECOVERED) {
            self.is_bypassed = false;
        }
    }

    /// The frames up to `number` were dropped from the queue.
    pub(super) fn discard(&mut self, number: u64) {
        let awaited = self.awaited.partition_point(|(frame, _)| frame.number <= number);
        self.dropped.extend(self.awaited.drain(..awaited).map(|(frame, publisher)| (frame.queued, publisher)));
        let unconfirmed = self.unconfirmed.partition_point(|frame| frame.number <= number);
        let newest = self.unconfirmed.drain(..unconfirmed).next_back();
        self.missed = self.missed.max(newest.map(|frame| frame.queued));
    }

    /// Whether a record is due whatever the time is.
    pub(super) fn has_urgent_record(&self) -> bool {
        !self.dropped.is_empty() || self.has_caught_up()
    }

    /// The record that the log must get now. `oldest` is as in [`Self::confirm`]. Pass the result to [`Self::recorded`]
    /// before the next call.
    pub(super) fn due_record(&mut self, oldest: Option<Instant>, now: Instant) -> Option<Record> {
        if self.awaited.is_empty() && self.unconfirmed.is_empty() {
            self.awaited.shrink_to(IDLE_CAPACITY);
            self.unconfirmed.shrink_to(IDLE_CAPACITY);
        }
        let is_overdue = self.is_awaited() && oldest.is_some_and(|oldest| oldest + LAG_MAX <= now);
        let must_bypass = is_overdue || !self.dropped.is_empty();
        let must_report_missed = self.missed.is_some() && self.recorded_at.is_none_or(|at| at + MISSED_EVERY <= now);
        if !(must_bypass || must_report_missed || self.has_caught_up()) {
            return None;
        }
        let is_behind = must_bypass || !self.has_caught_up();
        self.may_be_recorded = true;
        self.recorded_at = Some(now);
        Some(Record { is_behind, missed: self.missed })
    }

    /// Takes the result of a record. If the log has not taken it, the publishers that wait get no acknowledgement.
    pub(super) fn recorded(&mut self, record: Record, is_stored: bool) {
        if is_stored && self.missed == record.missed {
            self.missed = None;
        }
        match (record.is_behind, is_stored) {
            (true, true) => self.bypass(),
            (true, false) => {
                self.awaited.clear();
                self.dropped.clear();
            }
            (false, true) => self.may_be_recorded = false,
            (false, false) => {}
        }
    }

    fn has_caught_up(&self) -> bool {
        self.may_be_recorded && !self.is_bypassed && self.unconfirmed.is_empty()
    }

    fn bypass(&mut self) {
        self.is_bypassed = true;
        for (frame, publisher) in self.awaited.drain(..) {
            self.unconfirmed.push_back(frame);
            release(publisher);
        }
        for (sent, publisher) in std::mem::take(&mut self.dropped) {
            self.missed = self.missed.max(Some(sent));
            release(publisher);
        }
    }
}

fn release(publisher: oneshot::Sender<()>) {
    // This fails only if the publisher has left.
    publisher.send(()).ok();
}
