//! Holds a connection's permits of the memory pool, and its message while that waits for one.
//!
//! A large body takes its permit before it is read, so thirty backends cannot bring 15 MB each at once. A body that then
//! arrives too slowly loses that permit to those who wait. Its connection stays open, because a slow link is no fault. It
//! falls under the shedding, and needs a new permit once it is fast again. A sender that has only paused would
//! otherwise bring the rest at full speed, uncounted. Every body takes the permit of a complete message when it has arrived.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ciqadamq_memory_pool::{Claim, MemoryPool, Pace, Permit, Reservation};
use futures::FutureExt as _;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::protocol::Published;

/// While others wait, a body keeps its permit only at the pace at which it arrives in this time.
const UPLOAD_WITHIN: Duration = Duration::from_secs(10);
/// A body that has lost its permit is fast again if it keeps that pace in one such period.
const LAPSED_PERIOD: Duration = Duration::from_secs(1);
/// A complete message that the alarm has stopped for this long may be its cause, so it falls under the shedding.
const BLOCKED_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Intake {
    pool: Arc<MemoryPool>,
    /// No input is taken while this is set.
    waiting: Option<Box<Waiting>>,
    upload: Option<Box<Upload>>,
    /// The upload, after it has lost its permit.
    lapsed: Option<Lapsed>,
    /// One item for each message that has no outcome yet, oldest first.
    unconfirmed: VecDeque<Option<Permit>>,
}

/// What may go on.
pub(crate) enum Admitted {
    /// The body may be read.
    Upload,
    Message(Box<Published>, Option<Permit>),
}

struct Waiting {
    /// `None` stands for a body that has not been read.
    message: Option<Box<Published>>,
    bytes: usize,
    /// The permit under which the message has arrived.
    upload_permit: Option<Permit>,
    stage: Stage,
    /// It runs while the alarm stops a complete message, and ends after [`BLOCKED_MAX`].
    blocked: Option<Pin<Box<Sleep>>>,
}

enum Stage {
    /// The memory alarm pauses all messages, or has not been asked yet.
    Alarm,
    Pool(Reservation),
    Done(Option<Permit>),
}

struct Upload {
    permit: Permit,
    bytes: usize,
    pace: Pace,
    received_bytes: usize,
    timer: Pin<Box<Sleep>>,
}

struct Lapsed {
    bytes: usize,
    /// The start of the current [`LAPSED_PERIOD`], and the bytes that had arrived by then.
    period: (Instant, usize),
}

impl Intake {
    pub(crate) fn new(pool: Arc<MemoryPool>) -> Self {
        Self { pool, waiting: None, upload: None, lapsed: None, unconfirmed: VecDeque::new() }
    }

    /// Makes a body of this size wait for its permit.
    pub(crate) fn begin_upload(&mut self, bytes: usize) {
        (self.upload, self.lapsed) = (None, None);
        self.waiting =
            Some(Box::new(Waiting { message: None, bytes, upload_permit: None, stage: Stage::Alarm, blocked: None }));
    }

    /// Returns a complete message with its permit, or makes it wait. `is_blocked` says that the alarm pauses all messages.
    pub(crate) fn admit(&mut self, message: Box<Published>, is_blocked: bool) -> Option<Admitted> {
        let upload_permit = self.upload.take_if(|_| message.is_upload).map(|upload| upload.permit);
        let bytes = message.body.len() + message.encoded_properties.len();
        if !is_blocked {
            if self.is_free(Claim::complete(bytes)) {
                return Some(Admitted::Message(message, None));
            }
            if let Some(permit) = self.pool.try_reserve(Claim::complete(bytes)) {
                return Some(Admitted::Message(message, Some(permit)));
            }
        }
        // The wait also stops the upload of another channel, which must not hold its permit without progress.
        self.revoke_upload();
        self.waiting = Some(Box::new(Waiting {
            message: Some(message),
            bytes,
            upload_permit,
            stage: Stage::Alarm,
            blocked: None,
        }));
        None
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Advances the wait, and returns whether [`Self::take_admitted`] has something.
    pub(crate) fn poll_waiting(&mut self, cx: &mut Context<'_>, is_blocked: impl FnOnce() -> bool) -> bool {
        let Some(claim) = self.waiting.as_ref().map(|waiting| waiting.claim()) else { return false };
        let is_free = self.is_free(claim);
        let Some(Waiting { stage, .. }) = self.waiting.as_deref_mut() else { return false };
        if matches!(stage, Stage::Alarm) && !is_blocked() {
            *stage = self.pool.reserve(claim).map_or_else(Stage::Pool, |permit| Stage::Done(Some(permit)));
        }
        if let Stage::Pool(reservation) = stage {
            match reservation.poll_unpin(cx) {
                Poll::Ready(permit) => *stage = Stage::Done(Some(permit)),
                Poll::Pending if is_free => *stage = Stage::Done(None),
                Poll::Pending => {}
            }
        }
        let is_done = matches!(stage, Stage::Done(_));
        self.poll_blocked(cx);
        is_done
    }

    fn poll_blocked(&mut self, cx: &mut Context<'_>) {
        let is_blocked = self.is_blocked();
        let Some(waiting) = self.waiting.as_deref_mut().filter(|waiting| waiting.message.is_some()) else { return };
        waiting.blocked = is_blocked.then(|| waiting.blocked.take().unwrap_or_else(|| Box::pin(sleep(BLOCKED_MAX))));
        // The timer only wakes the task, which then reports [`Self::waiting_bytes`] again.
        let _ = waiting.blocked.as_mut().map(|timer| timer.poll_unpin(cx));
    }

    /// Whether the wait lasts until the memory alarm ends. The client is told only that, and not of a short wait for its turn.
    pub(crate) fn is_blocked(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| match &waiting.stage {
            Stage::Alarm => true,
            Stage::Pool(reservation) => !self.pool.admits(reservation.claim()),
            Stage::Done(_) => false,
        })
    }

    pub(crate) fn take_admitted(&mut self) -> Option<Admitted> {
        let waiting = self.waiting.take_if(|waiting| matches!(waiting.stage, Stage::Done(_)))?;
        let Waiting { message, bytes, stage: Stage::Done(permit), .. } = *waiting else { return None };
        if let Some(message) = message {
            return Some(Admitted::Message(message, permit));
        }
        let pace = Pace::new(bytes, UPLOAD_WITHIN, Instant::now().into_std());
        let timer = Box::pin(sleep_until(pace.deadline().into()));
        self.upload = permit.map(|permit| Box::new(Upload { permit, bytes, pace, received_bytes: 0, timer }));
        Some(Admitted::Upload)
    }

    /// Ends the permit of an upload that was abandoned or is too slow. Call it only while no input can be handled.
    /// `uploaded_bytes` is that of the state machine.
    pub(crate) fn poll_pace(&mut self, cx: &mut Context<'_>, uploaded_bytes: impl FnOnce() -> Option<usize>) {
        let Some(upload) = &mut self.upload else { return };
        if uploaded_bytes().is_none_or(|bytes| upload.must_give_way(cx, bytes)) {
            self.revoke_upload();
        }
    }

    /// Makes an upload that has lost its permit wait for a new one, once it is fast again.
    pub(crate) fn renew_upload(&mut self, uploaded_bytes: impl FnOnce() -> Option<usize>) {
        let Some(lapsed) = self.lapsed.as_mut().filter(|_| self.waiting.is_none()) else { return };
        let bytes = lapsed.bytes;
        match uploaded_bytes() {
            Some(arrived) if lapsed.is_fast(arrived, Instant::now()) => self.begin_upload(bytes),
            Some(_) => {}
            None => self.lapsed = None,
        }
    }

    /// Whether a permit covers the upload.
    pub(crate) fn covers_upload(&self) -> bool {
        self.upload.is_some()
    }

    /// The size of the complete message that waits, for the shedding. One with a permit counts only after [`BLOCKED_MAX`].
    pub(crate) fn waiting_bytes(&self) -> usize {
        let counts = |waiting: &&Waiting| {
            let is_overdue = waiting.blocked.as_ref().is_some_and(|timer| timer.is_elapsed());
            waiting.message.is_some() && (waiting.upload_permit.is_none() || is_overdue)
        };
        self.waiting.as_deref().filter(counts).map_or(0, |waiting| waiting.bytes)
    }

    /// Keeps a message's permit until its outcome.
    pub(crate) fn note_published(&mut self, permit: Option<Permit>) {
        self.unconfirmed.push_back(permit);
    }

    /// Ends the permits of this many of the oldest messages.
    pub(crate) fn note_outcomes(&mut self, count: usize) {
        self.unconfirmed.drain(..count.min(self.unconfirmed.len()));
    }

    /// Ends all permits and the wait.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.pool.clone());
    }

    fn revoke_upload(&mut self) {
        let Some(upload) = self.upload.take() else { return };
        self.lapsed = Some(Lapsed { bytes: upload.bytes, period: (Instant::now(), upload.received_bytes) });
    }

    fn is_free(&self, claim: Claim) -> bool {
        claim.is_free() && self.unconfirmed.is_empty()
    }
}

impl Waiting {
    fn claim(&self) -> Claim {
        if self.message.is_some() { Claim::complete(self.bytes) } else { Claim::upload(self.bytes) }
    }
}

impl Lapsed {
    fn is_fast(&mut self, arrived_bytes: usize, now: Instant) -> bool {
        if now - self.period.0 >= LAPSED_PERIOD {
            self.period = (now, arrived_bytes);
        }
        (arrived_bytes - self.period.1) as f64 >= self.bytes as f64 * LAPSED_PERIOD.div_duration_f64(UPLOAD_WITHIN)
    }
}

impl Upload {
    fn must_give_way(&mut self, cx: &mut Context<'_>, uploaded_bytes: usize) -> bool {
        let now = Instant::now().into_std();
        self.pace.advance(uploaded_bytes - std::mem::replace(&mut self.received_bytes, uploaded_bytes), now);
        while self.timer.poll_unpin(cx).is_ready() {
            if self.pace.must_give_way(self.permit.is_contended(), Instant::now().into_std()) {
                return true;
            }
            self.timer.as_mut().reset(self.pace.deadline().into());
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_without_a_permit_is_fast_only_at_the_pace_that_keeps_one() {
        let start = Instant::now();
        let millis_until_fast = |bytes_per_milli: usize| {
            let mut lapsed = Lapsed { bytes: 12_000_000, period: (start, 0) };
            (0..9000)
                .find(|millis| lapsed.is_fast(millis * bytes_per_milli, start + Duration::from_millis(*millis as u64)))
        };
        assert_eq!([1000, 1500, 100_000].map(millis_until_fast), [None, Some(800), Some(12)]);
    }
}
