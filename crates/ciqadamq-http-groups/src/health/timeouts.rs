//! What a queue has learnt from its requests that have timed out.
//!
//! An abandoned request still holds its worker. So the retries get only a few workers, and those requests count among them.

use tokio::time::Instant;

use super::Request;
use super::outage::Outage;
use crate::response::RequestError;

/// The workers for the retries: one for the list that has timed out, one for its item that hangs, and one for the others.
const WORKERS: usize = 3;
/// This many retries that are done earn one more worker. A stall leaves many good messages to go alone.
const DONE_PER_WORKER: usize = 32;
/// An abandoned request may hold its worker for as long again, and the worker must then restart.
const HOLD_FACTOR: f64 = 1.25;
/// The first attempts of this many requests in a row time out only if the provider hangs, and not one event.
const TIMEOUTS_OF_PROVIDER: usize = 2;

#[derive(Default)]
pub(super) struct Timeouts {
    /// For each abandoned request, when its worker is probably free.
    held_until: Vec<Instant>,
    /// The retries that are done since the latest timeout, if there has been one.
    retries_done: Option<usize>,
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
        self.end_stall();
        self.retries_done = self.retries_done.map(|done| done + usize::from(request.is_limited()));
    }

    pub(super) fn end_stall(&mut self) {
        self.stall = None;
    }

    /// Whether a request has timed out since a message was last done.
    pub(super) fn is_silent(&self) -> bool {
        self.stall.is_some()
    }

    pub(super) fn is_stalled(&mut self, now: Instant) -> bool {
        self.stall.take_if(|stall| stall.failures.is_stale(now));
        self.stall.as_ref().is_some_and(|stall| stall.failures.affects_all_lanes() && stall.failures.is_lasting(false))
    }

    /// One retry may always go, because waiting for the workers would delay the recovery from a stall.
    pub(super) fn retries_max(&self, now: Instant) -> usize {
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
