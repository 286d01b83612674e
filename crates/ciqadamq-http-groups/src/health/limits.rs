//! How many requests a queue opens, and how long their lists are.
//!
//! A server also works on the requests that have timed out. At a fixed number, a slow one would never reach a current one.

use std::time::Duration;

use tokio::time::Instant;

use super::{Request, Rules};
use crate::response::RequestError;

/// The most items of a list.
pub(crate) const LIST_MAX: usize = 100;
/// A list grows only while responses take less, so a backend that handles its items in turn is not held for seconds.
const QUICK: Duration = Duration::from_millis(500);
/// A response is slower than usual beyond this factor.
const SLOWER: f64 = 1.5;
/// One of these is for the lanes that do not fail.
const REQUESTS_MIN: f64 = 2.0;
/// A 504 that comes sooner says nothing about the proxy's timeout.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// Each response with nothing done lengthens the rest of the retries by this time.
const REST_STEP: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(2);
/// Lists whose lengths have the same number of bits count as alike.
const LIST_CLASSES: usize = LIST_MAX.ilog2() as usize + 1;

/// How long the latest valid response to any queue of a group has taken.
///
/// An overloaded server responds more and more slowly before its requests time out. One that hangs on some messages does not.
#[derive(Debug, Default)]
pub(crate) struct Load(Duration);

pub(super) struct Limits {
    rules: Rules,
    /// The open requests that the backend bears.
    bearable: f64,
    /// The open requests that do not slow the backend's responses. Only events with batches keep to it.
    harmless: f64,
    list: usize,
    /// For each class of lists, the time of a response that waits behind no other.
    usual: [Option<Duration>; LIST_CLASSES],
    /// The time after which a request is abandoned, by the broker or by a proxy.
    patience: Duration,
    /// Whether a request has timed out since a message was last done.
    pub(super) is_silent: bool,
    /// Whether a request has been refused since the latest valid response.
    is_refusing: bool,
    /// The valid responses with nothing done since a message was last done.
    fruitless: u32,
    pub(super) retries_rest_until: Option<Instant>,
}

impl Limits {
    pub(super) fn new(rules: Rules) -> Self {
        Self {
            rules,
            bearable: rules.requests_max.into(),
            harmless: 1.0,
            list: 1,
            usual: [None; LIST_CLASSES],
            patience: rules.timeout,
            is_silent: false,
            is_refusing: false,
            fruitless: 0,
            retries_rest_until: None,
        }
    }

    /// Events may have one retry besides, so that an event that hangs does not take their only request.
    pub(super) fn takes_request(&self, open: usize, open_retries: usize) -> bool {
        open < self.bearable as usize && open - open_retries.min(1) < self.requests()
    }

    pub(super) fn list(&self) -> usize {
        if self.rules.has_batches { self.list } else { 1 }
    }

    /// A backend that has stalled gives no response until it has worked off the abandoned requests, so retries must not add to those.
    pub(super) fn takes_retry(&self, open_retries: usize, now: Instant) -> bool {
        let retries_max = if self.is_silent { 1 } else { (self.requests() / 2).max(1) };
        open_retries < retries_max && self.retries_rest_until.is_none_or(|end| end <= now)
    }

    pub(super) fn note_success<T>(&mut self, request: &Request<T>, has_done: bool, load: &mut Load, now: Instant) {
        let time = now - request.began;
        load.0 = time;
        self.is_refusing = false;
        if time > self.patience {
            self.patience = self.rules.timeout;
        }
        let step = if self.is_near_timeout(time) { 1.0 / self.requests_max() } else { 1.0 };
        self.bearable = (self.bearable + step).min(self.requests_max());
        if request.items.is_empty() {
            return;
        }
        if has_done {
            self.is_silent = false;
            self.fruitless = 0;
            self.retries_rest_until = None;
            self.adapt(request, time);
        } else {
            self.fruitless = self.fruitless.saturating_add(1);
            self.retries_rest_until = Some(now + REST_STEP.saturating_mul(self.fruitless).min(REST_MAX));
            self.back_off(time);
        }
    }

    pub(super) fn note_failure<T>(&mut self, request: &Request<T>, error: &RequestError, load: &Load, now: Instant) {
        let time = now - request.began;
        if error.is_timeout() {
            self.is_silent = true;
            // The backend may go on with the request for as long again.
            self.retries_rest_until = self.retries_rest_until.max(request.is_limited.then_some(now + time));
            self.patience = time.max(PATIENCE_MIN).min(self.rules.timeout);
        }
        if (error.is_timeout() || error.is_refusal()) && (self.is_refusing || self.is_near_timeout(load.0)) {
            self.bearable = (self.bearable / 2.0).max(REQUESTS_MIN).min(self.requests_max());
        }
        self.is_refusing |= error.is_refusal();
        if error.is_too_large() {
            self.list = self.list.min(request.items.len() / 2).max(1);
        }
        if !request.items.is_empty() {
            self.back_off(time);
        }
    }

    fn requests(&self) -> usize {
        let leaves_room = self.rules.has_batches && self.rules.has_events;
        let limit = if leaves_room { self.bearable.min(self.harmless) } else { self.bearable };
        limit as usize
    }

    /// Follows the time of a request that has done some work.
    fn adapt<T>(&mut self, request: &Request<T>, time: Duration) {
        let count = request.items.len();
        let usual = &mut self.usual[count.ilog2() as usize];
        // The backend's own speed changes, and a request without company shows it.
        let is_unhindered = request.is_first && self.harmless < 2.0;
        let is_slower = !is_unhindered && usual.is_some_and(|usual| time > usual.mul_f64(SLOWER));
        *usual = Some(usual.filter(|_| !is_unhindered).map_or(time, |usual| usual.min(time)));

        // Longer lists come first, because they cost the backend least.
        let change = match (is_slower, request.is_full) {
            (true, _) => -1.0,
            (false, true) => 1.0 / self.harmless.floor(),
            (false, false) => -0.5 / self.harmless.floor(),
        };
        self.harmless = (self.harmless + change).clamp(1.0, self.requests_max());

        if time > self.quick() {
            self.list = (self.list / 2).max(1);
        } else if count >= self.list {
            self.list = (self.list * 2).min(LIST_MAX);
        }
    }

    /// Follows a request that has done nothing.
    fn back_off(&mut self, time: Duration) {
        self.harmless = (self.harmless - 1.0).max(1.0);
        if time > self.quick() {
            self.list = (self.list / 2).max(1);
        }
    }

    /// A distant backend needs long for any request, and gains most from lists.
    fn quick(&self) -> Duration {
        let for_one = self.usual[0].unwrap_or_default().mul_f64(SLOWER);
        for_one.min(self.patience / 4).max(QUICK)
    }

    fn is_near_timeout(&self, time: Duration) -> bool {
        time > self.patience / 2
    }

    fn requests_max(&self) -> f64 {
        self.rules.requests_max.into()
    }
}
