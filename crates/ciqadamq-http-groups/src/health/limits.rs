//! How many requests a queue opens, and how long their lists are.
//!
//! A server also works on the requests that have timed out. At a fixed number, a slow one would never reach a current one.

use std::time::Duration;

use tokio::time::Instant;

use super::headroom::Headroom;
use super::timeouts::Timeouts;
use super::{Line, Open, Purpose, Request, Rules};
use crate::response::RequestError;

/// The most items of a list.
pub(crate) const LIST_MAX: usize = 100;
/// A list grows only while responses take less, so a backend that handles its items in turn is not held for seconds.
pub(super) const QUICK: Duration = Duration::from_millis(500);
/// A response is slower than usual beyond this factor.
const SLOWER: f64 = 1.5;
/// One of these is for the lanes that do not fail.
const REQUESTS_MIN: f64 = 2.0;
/// A 504 that comes sooner is no timeout. The proxy has not reached the application, as with a 502.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// Each response with nothing done lengthens the rest of the retries by this time.
const REST_STEP: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(2);

/// How long the latest valid response to any queue of a group has taken.
///
/// An overloaded server responds more and more slowly before its requests time out. One that hangs on some messages does not.
#[derive(Debug, Default)]
pub(crate) struct Load(Duration);

pub(super) struct Limits {
    rules: Rules,
    /// The open requests that the backend bears.
    bearable: f64,
    /// Only events with batches have it.
    pub(super) headroom: Option<Headroom>,
    list: usize,
    /// The time for a list of one, when it waits behind no other request.
    time_for_one: Option<Duration>,
    /// The time after which a request is abandoned, by the broker or by a proxy.
    patience: Duration,
    pub(super) timeouts: Timeouts,
    /// Whether a request has been refused since the latest valid response.
    is_refusing: bool,
    /// The valid responses with nothing done since a message was last done.
    fruitless: u32,
    pub(super) retries_rest_until: Option<Instant>,
}

impl Limits {
    pub(super) fn new(rules: Rules) -> Self {
        let leaves_room = rules.has_batches && rules.has_events && rules.requests_max > 1;
        Self {
            rules,
            bearable: rules.requests_max.into(),
            headroom: leaves_room.then(|| Headroom::new(rules.requests_max)),
            list: 1,
            time_for_one: None,
            patience: rules.timeout,
            timeouts: Timeouts::default(),
            is_refusing: false,
            fruitless: 0,
            retries_rest_until: None,
        }
    }

    pub(super) fn takes_request(&self, open: usize, open_repeats: usize, now: Instant) -> bool {
        let spare = self.spare_requests(now);
        open < self.bearable as usize && open - open_repeats.min(spare) < self.requests()
    }

    pub(super) fn list(&self) -> usize {
        if self.rules.has_batches { self.list } else { 1 }
    }

    /// Whether this line may have the next request.
    pub(super) fn allows(&self, line: Line, open: &Open, now: Instant) -> bool {
        let share = (self.requests() / 2).max(self.spare_requests(now)).max(1);
        let is_within_share = open.retries + open.timed_out < share;
        let is_rested = self.retries_rest_until.is_none_or(|end| end <= now);
        match line {
            Line::Fresh | Line::FirstRetry => true,
            // Messages that hang may hold a small share entirely.
            Line::Retry => is_rested && (is_within_share || open.retries == 0),
            Line::TimedOut => is_rested && is_within_share && open.timed_out < self.timeouts.requests_max(now),
        }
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
        if let Some(headroom) = &mut self.headroom {
            match request.purpose {
                Purpose::Send(line) if has_done => headroom.note_work(line, request.is_full, time, now),
                Purpose::Send(_) => headroom.note_failure(),
                Purpose::Confirm => headroom.note_probe(time),
                Purpose::FindWorker => headroom.judge_probe(time, now),
            }
        }
        if request.items.is_empty() {
            if time > self.quick() {
                self.timeouts.note_slow_probe();
            }
            return;
        }
        if has_done {
            self.timeouts.note_done(request);
            self.fruitless = 0;
            self.retries_rest_until = None;
            self.grow_list(request, time);
        } else {
            self.fruitless = self.fruitless.saturating_add(1);
            self.retries_rest_until = Some(now + REST_STEP.saturating_mul(self.fruitless).min(REST_MAX));
        }
        self.shrink_list(time);
    }

    pub(super) fn note_failure<T>(&mut self, request: &Request<T>, error: &RequestError, load: &Load, now: Instant) {
        let time = now - request.began;
        let has_timed_out = is_abandoned(error, time);
        if has_timed_out {
            self.timeouts.note_timeout(request, error, now);
            self.patience = time.max(PATIENCE_MIN).min(self.rules.timeout);
        }
        let is_early_504 = error.is_timeout() && !has_timed_out;
        // A message that has failed before is probably refused for its own sake.
        let is_refusal = (error.is_refusal() || is_early_504) && !request.items.iter().any(|item| item.is_retry);
        if (has_timed_out || is_refusal) && (self.is_refusing || self.is_near_timeout(load.0)) {
            self.bearable = (self.bearable / 2.0).max(REQUESTS_MIN).min(self.requests_max());
        }
        // Without batches, an application also fails single messages with 502 and 503, however idle it is.
        self.is_refusing |= is_refusal && (request.is_batch || error.is_rate_limit());
        if error.is_too_large() {
            self.list = self.list.min(request.items.len() / 2).max(1);
        }
        if !request.items.is_empty() {
            self.shrink_list(time);
        }
        if let Some(headroom) = &mut self.headroom {
            headroom.note_failure();
        }
    }

    fn requests(&self) -> usize {
        self.headroom.as_ref().map_or(usize::MAX, Headroom::requests).min(self.bearable as usize)
    }

    fn spare_requests(&self, now: Instant) -> usize {
        if self.headroom.is_some() { self.timeouts.spare_requests(now) } else { 0 }
    }

    fn grow_list<T>(&mut self, request: &Request<T>, time: Duration) {
        let count = request.items.len();
        if count == 1 {
            // The backend's own speed changes, and a request without company shows it.
            let known = self.time_for_one.filter(|_| !request.is_first);
            self.time_for_one = Some(known.map_or(time, |known| known.min(time)));
        }
        if time <= self.quick() && count >= self.list {
            self.list = (self.list * 2).min(LIST_MAX);
        }
    }

    fn shrink_list(&mut self, time: Duration) {
        if time > self.quick() {
            self.list = (self.list / 2).max(1);
        }
    }

    /// A distant backend needs long for any request, and gains most from lists.
    fn quick(&self) -> Duration {
        let for_one = self.time_for_one.unwrap_or_default().mul_f64(SLOWER);
        for_one.min(self.patience / 4).max(QUICK)
    }

    fn is_near_timeout(&self, time: Duration) -> bool {
        time > self.patience / 2
    }

    fn requests_max(&self) -> f64 {
        self.rules.requests_max.into()
    }
}

/// Whether a request that has failed after this time may still hold a worker.
pub(super) fn is_abandoned(error: &RequestError, time: Duration) -> bool {
    matches!(error, RequestError::Timeout) || error.is_timeout() && time >= PATIENCE_MIN
}
