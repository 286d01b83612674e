//! How many requests a queue opens, and how long their lists are.
//!
//! A server goes on with a request that has timed out, so such a request still *holds* a worker.

use std::time::Duration;

use tokio::time::Instant;

use super::{Config, Item, Line, Request, Rule};
use crate::response::RequestError;

/// The most items of a list.
pub(crate) const LIST_MAX: usize = 100;
/// Waiting items are spread over up to this many requests. With more, a few that hang would take all workers of a small backend.
const SPREAD_MAX: usize = 4;
/// A list grows only while responses take less, so a backend that handles its items in turn is not held for seconds.
const QUICK: Duration = Duration::from_millis(500);
/// A response is slower than usual beyond this factor.
const SLOWER: f64 = 1.5;
/// One of these is for the lanes that do not fail.
const REQUESTS_MIN: usize = 2;
/// A 504 that comes sooner is no timeout. The proxy has not reached the application, as with a 502.
const PROXY_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// An abandoned request may hold its worker for as long again, and the worker must then restart.
const HOLD_FACTOR: f64 = 1.25;
/// The workers for the messages that have timed out, including the held ones. A backend with five keeps one free.
const TIMED_OUT_WORKERS: usize = 4;
/// This many of them that are done earn one more worker. A stall leaves many good messages to go alone.
const RECOVERED_PER_WORKER: usize = 32;

pub(super) struct Limits {
    config: Config,
    /// The open requests of each line.
    pub(super) open: [usize; Line::ALL.len()],
    /// The open requests that the backend bears.
    bearable: usize,
    /// For each abandoned request, when its worker is probably free.
    pub(super) held_until: Vec<Instant>,
    /// The messages that have timed out and are done since the latest timeout. `None` until any message is done.
    recovered: Option<usize>,
    /// The fresh messages that waited when the latest message arrived.
    pub(super) arrived: usize,
    list: usize,
    /// The shortest time for a list of one. For events it is the longest, because a list of concurrent pushes takes that long.
    time_for_one: Option<Duration>,
}

impl Limits {
    pub(super) fn new(config: Config, open: [usize; Line::ALL.len()]) -> Self {
        let bearable = config.requests_max.into();
        let held_until = Vec::new();
        Self { config, open, bearable, held_until, recovered: None, arrived: 0, list: 1, time_for_one: None }
    }

    pub(super) fn all_open(&self) -> usize {
        self.open.iter().sum()
    }

    pub(super) fn held(&self, now: Instant) -> usize {
        self.held_until.iter().filter(|end| **end > now).count()
    }

    /// Whether a request that begins with this message may go now.
    pub(super) fn allows<T>(&self, item: &Item<T>, now: Instant) -> bool {
        let held = self.held(now);
        let workers = self.all_open() + if Rule::CountsHeldEvents.holds() { held } else { 0 };
        let retries = self.all_open() - self.open[Line::Fresh as usize];
        let is_within_half = retries < (self.requests() / 2).max(1) || !Rule::HalvesRetries.holds();
        let is_first_retry = !item.has_failed_repeatedly() && Rule::ExemptsFirstRetry.holds();
        let must_rest = held > 0 && self.recovered.is_none() && item.has_failed_repeatedly();
        let has_share = match item.line() {
            Line::Fresh => true,
            Line::Retry | Line::Suspect => is_within_half || is_first_retry,
            Line::TimedOut if must_rest && Rule::RestsAfterHang.holds() => false,
            Line::TimedOut => is_within_half && self.open[Line::TimedOut as usize] < self.timed_out_max(held),
        };
        has_share && self.all_open() < self.requests() && workers < self.events_max()
    }

    /// The most items of the next request, which [`Self::allows`] has allowed, if so many wait in its line.
    pub(super) fn list_length(&self, line: Line, waiting: usize) -> usize {
        if !self.config.has_batches || matches!(line, Line::Suspect | Line::TimedOut) {
            return 1;
        }
        let free = self.requests() - self.all_open();
        let share = waiting.div_ceil(free).max(self.arrived.div_ceil(SPREAD_MAX));
        if Rule::SpreadsItems.holds() { share.min(self.list) } else { self.list }
    }

    pub(super) fn note_response<T>(&mut self, request: &Request<T>, has_done: bool, now: Instant) {
        let time = now - request.began;
        if request.items.len() == 1 && Rule::AllowsForDistance.holds() {
            // The backend's own speed changes, and a request without company shows it.
            let known = self.time_for_one.filter(|_| self.all_open() > 0).unwrap_or(time);
            let takes_max = self.config.event_requests_max.is_some() && Rule::AwaitsSlowest.holds();
            self.time_for_one = Some(if takes_max { known.max(time) } else { known.min(time) });
        }
        self.bearable = (self.bearable + 1).min(self.config.requests_max.into());
        if has_done {
            *self.recovered.get_or_insert(0) += usize::from(request.line == Some(Line::TimedOut));
        }
        if !self.is_quick(time) {
            self.shrink_list(self.list);
        } else if has_done && request.items.len() >= self.list {
            self.list = (self.list * 2).min(LIST_MAX);
        }
    }

    pub(super) fn note_failure<T>(&mut self, request: &Request<T>, error: &RequestError, now: Instant) {
        let time = now - request.began;
        let has_timed_out = is_abandoned(error, time);
        if has_timed_out {
            self.held_until.retain(|end| *end > now);
            self.held_until.push(now + time.mul_f64(HOLD_FACTOR));
            self.recovered = None;
        }
        // Without batches, an application also fails single messages with 502 and 503, however idle it is.
        let trusts_status = self.config.has_batches || error.is_rate_limit() || !Rule::DoubtsSingleRefusals.holds();
        if (has_timed_out || error.is_refusal() && trusts_status) && Rule::BacksOff.holds() {
            self.bearable = (self.bearable / 2).max(REQUESTS_MIN).min(self.bearable);
        }
        if has_timed_out || error.is_too_large() {
            self.shrink_list(request.items.len());
        }
    }

    fn requests(&self) -> usize {
        self.events_max().min(self.bearable)
    }

    pub(super) fn events_max(&self) -> usize {
        self.config.event_requests_max.filter(|_| Rule::LimitsEvents.holds()).map_or(usize::MAX, usize::from)
    }

    fn timed_out_max(&self, held: usize) -> usize {
        let earned = if Rule::WidensTimeouts.holds() { self.recovered.unwrap_or(0) / RECOVERED_PER_WORKER } else { 0 };
        let workers = TIMED_OUT_WORKERS.min(self.events_max() - 1);
        if Rule::LimitsTimeouts.holds() { workers.saturating_sub(held).max(1) + earned } else { usize::MAX }
    }

    fn shrink_list(&mut self, length: usize) {
        if Rule::ShrinksLists.holds() {
            self.list = self.list.min(length / 2).max(1);
        }
    }

    /// A distant backend needs long for any request, and gains most from lists.
    fn is_quick(&self, time: Duration) -> bool {
        let usual = self.time_for_one.unwrap_or_default().mul_f64(SLOWER);
        time <= usual.min(self.config.timeout * 2 / 5).max(QUICK)
    }
}

/// Whether a request that has failed after this time may still hold a worker.
pub(super) fn is_abandoned(error: &RequestError, time: Duration) -> bool {
    let is_early = time < PROXY_TIMEOUT_MIN && Rule::IgnoresEarly504.holds();
    matches!(error, RequestError::Timeout) || error.is_timeout() && !is_early
}
