//! What a queue has learnt from its requests that have timed out.
//!
//! An abandoned request still holds its worker. So the messages that have timed out get only a few workers, and those
//! requests count among them.

use tokio::time::Instant;

use super::outage::Outage;
use super::{Item, Line, Request};
use crate::response::RequestError;

/// The workers for those messages: one for the list that has timed out, one for its item that hangs, and one for the others.
const WORKERS: usize = 3;
/// This many of them that are done earn one more worker. A stall leaves many good messages to go alone.
const DONE_PER_WORKER: usize = 32;
/// An abandoned request may hold its worker for as long again, and the worker must then restart.
const HOLD_FACTOR: f64 = 1.25;
/// The first attempts of this many requests in a row time out only if the provider hangs, and not one event.
const TIMEOUTS_OF_PROVIDER: usize = 2;
/// One message that hangs holds up no other after its list, and the queue soon names it.
const HANGING_REPORTED: usize = 2;

#[derive(Default)]
pub(super) struct Timeouts {
    /// For each abandoned request, when its worker is probably free.
    held_until: Vec<Instant>,
    /// The messages that have timed out and are done since the latest timeout, if there has been one.
    retries_done: Option<usize>,
    /// The messages that have timed out wait until then, or until any message is done.
    pub(super) rest_until: Option<Instant>,
    /// The messages whose first failure is a repeated timeout, since such a message has last had its next attempt.
    hanging: usize,
    stall: Option<Stall>,
}

/// The timeouts since a message was last done. A successful probe does not end them.
struct Stall {
    failures: Outage,
    first_attempts: usize,
    /// Whether all probes have been quick. Without batches, there are none to show it.
    has_free_worker: bool,
}

impl Timeouts {
    pub(super) fn note_timeout<T>(&mut self, request: &Request<T>, error: &RequestError, now: Instant) {
        if request.items.is_empty() {
            return self.note_slow_probe();
        }
        let time = now - request.began;
        self.held_until.retain(|end| *end > now);
        self.held_until.push(now + time.mul_f64(HOLD_FACTOR));
        self.retries_done = Some(0);
        if request.items.iter().any(Item::has_failed_repeatedly) {
            // Such a message may hold its worker for as long again. In a mere stall, a rest would delay the recovery.
            self.rest_until = self.rest_until.max(Some(now + time));
        }
        if request.is_from(Line::TimedOut) {
            self.hanging = if has_failed_before(request) { 0 } else { self.hanging + 1 };
        }
        let begin = || Stall {
            failures: Outage::begin(error.clone(), now),
            first_attempts: 0,
            has_free_worker: request.is_batch,
        };
        let stall = self.stall.get_or_insert_with(begin);
        stall.first_attempts += usize::from(!request.is_suspect());
        stall.failures.note_lanes(&request.items);
        stall.failures.note_failure(error.clone(), request.began, now);
    }

    pub(super) fn note_slow_probe(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.has_free_worker = false;
        }
    }

    pub(super) fn note_done<T>(&mut self, request: &Request<T>) {
        self.stall = None;
        self.rest_until = None;
        if request.is_from(Line::TimedOut) {
            self.retries_done = self.retries_done.map(|done| done + 1);
            if has_failed_before(request) {
                self.hanging = 0;
            }
        }
    }

    pub(super) fn end_reports(&mut self) {
        self.stall = None;
        self.hanging = 0;
    }

    /// Whether a request has timed out since a message was last done.
    pub(super) fn is_silent(&self) -> bool {
        self.stall.is_some()
    }

    pub(super) fn is_stalled(&mut self, now: Instant) -> bool {
        self.stall.take_if(|stall| stall.failures.is_stale(now));
        self.stall.as_ref().is_some_and(|stall| stall.failures.affects_all_lanes() && stall.failures.is_lasting(false))
    }

    /// Whether one message after another times out alone, although others may succeed in between.
    pub(super) fn keep_recurring(&self, now: Instant) -> bool {
        let has_recovered = self.held(now) == 0 && self.retries_done >= Some(DONE_PER_WORKER);
        self.hanging >= HANGING_REPORTED && !has_recovered
    }

    /// The requests for the messages that have timed out. Except in a rest they get one, because waiting for the
    /// workers would delay the recovery from a stall.
    pub(super) fn requests_max(&self, now: Instant) -> usize {
        if self.rest_until.is_some_and(|end| now < end) {
            return 0;
        }
        if self.stall.as_ref().is_some_and(|stall| !stall.has_free_worker) {
            return 1;
        }
        let free = WORKERS.saturating_sub(self.held(now)).max(1);
        self.retries_done.map_or(usize::MAX, |done| free + done / DONE_PER_WORKER)
    }

    /// The repeats that a queue of events opens beyond its headroom, so that one that hangs does not take the only
    /// request. After a timeout, a second lets the rest of its list pass. There are none while all events hang.
    pub(super) fn spare_requests(&self, now: Instant) -> usize {
        match &self.stall {
            Some(stall) if stall.first_attempts >= TIMEOUTS_OF_PROVIDER => 0,
            _ => 1 + self.held(now).min(1),
        }
    }

    fn held(&self, now: Instant) -> usize {
        self.held_until.iter().filter(|end| **end > now).count()
    }
}

fn has_failed_before<T>(request: &Request<T>) -> bool {
    request.items.iter().any(|item| item.failure.is_some())
}
