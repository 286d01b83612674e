//! Decides what one queue sends to its backend, and whether a failure is the backend's or a message's. It has no I/O and no clock.
//!
//! With batches, an empty list tells the two apart: the queue waits after a request without a valid response, until
//! such a *probe* succeeds. In both forms, the backend is also down if many senders fail and none succeeds. The retries
//! are then the probes. The crate's README explains each [`Rule`].

mod limits;
mod lines;
mod outage;
mod rule;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ciqadamq_broker::Verdict;
use ciqadamq_core::FailureReason;
use tokio::time::Instant;

pub(crate) use self::limits::LIST_MAX;
use self::limits::{Limits, is_abandoned};
pub(crate) use self::lines::{Admission, History, Item};
use self::lines::{Line, Lines};
use self::outage::{Failures, Outage, RESUMED_MAX};
use self::rule::Rule;
use crate::response::{RequestError, Valid};

/// A node whose requests have failed for this long offers the queue to the others.
const TURN: Duration = Duration::from_secs(10);
/// Fewer messages that wait after a timeout may all be bad ones.
const STALLED_MIN: usize = 4;

/// The settings that matter for one queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    pub(crate) has_batches: bool,
    pub(crate) requests_max: u16,
    /// A further limit for a queue of events, which must leave workers to the messages.
    pub(crate) event_requests_max: Option<u16>,
    pub(crate) timeout: Duration,
}

/// The state of one queue on one node. `T` is a message.
pub(crate) struct Health<T> {
    config: Config,
    lines: Lines<T>,
    limits: Limits,
    failures: Failures,
    /// It is present while the backend is down.
    outage: Option<Outage>,
    /// Whether the latest request of this node has had a valid response. Only then may a batch go.
    is_confirmed: bool,
    has_open_probe: bool,
    /// The first and the latest time of a series of failures that may be this node's own.
    turn: Option<(Instant, Instant)>,
    pub(crate) has_other_nodes: bool,
    verdicts: Vec<(T, Verdict)>,
    resumed: Vec<u64>,
}

/// What the queue must be told.
pub(crate) struct Effects<T> {
    pub(crate) verdicts: Vec<(T, Verdict)>,
    /// The numbers of failing messages that need not wait any longer.
    pub(crate) resumed: Vec<u64>,
}

/// An open request. Return it through [`Health::finish`].
pub(crate) struct Request<T> {
    /// It is empty for a probe with batches, and has one item without batches.
    pub(crate) items: Vec<Item<T>>,
    pub(crate) began: Instant,
    /// The line of its items, if it has any.
    line: Option<Line>,
    /// Whether it follows the pauses of an outage, or has no message.
    is_probe: bool,
}

impl<T> Health<T> {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            lines: Lines::default(),
            limits: Limits::new(config, Default::default()),
            failures: Failures::default(),
            outage: None,
            is_confirmed: false,
            has_open_probe: false,
            turn: None,
            has_other_nodes: false,
            verdicts: Vec::new(),
            resumed: Vec::new(),
        }
    }

    /// Forgets what it has learnt about the backend, which may be another one now.
    pub(crate) fn configure(&mut self, config: Config) {
        self.config = config;
        self.limits = Limits::new(config, self.limits.open);
        self.end_outage();
        self.is_confirmed = false;
    }

    /// Takes a message that the queue has assigned to this node.
    pub(crate) fn hold(&mut self, item: Item<T>) {
        self.lines.receive(item);
        self.limits.arrived = self.lines.get(Line::Fresh).len();
    }

    /// Begins the next request, if one is due. `admit` sees each message before it joins the request.
    pub(crate) fn start(&mut self, now: Instant, mut admit: impl FnMut(&T) -> Admission) -> Option<Request<T>> {
        if self.is_turn_over(now) {
            return None;
        }
        if self.config.has_batches && !self.is_confirmed && Rule::ProbesWithEmptyList.holds() {
            return self.start_empty_probe(now);
        }
        while let Some((line, is_probe)) = self.next_line(now) {
            let length = self.limits.list_length(line, self.lines.get(line).len());
            let items = self.lines.take(line, length, &mut admit, &mut self.verdicts);
            if items.is_empty() {
                continue;
            }
            if let Some(outage) = self.outage.as_mut().filter(|_| is_probe) {
                // The next probe does not wait for this one's end, because the backend may be up and hang on this message.
                outage.pause(now);
            }
            self.limits.open[line as usize] += 1;
            return Some(Request { items, began: now, line: Some(line), is_probe });
        }
        self.fetch_retries(now);
        None
    }

    /// Ends a request.
    pub(crate) fn finish(&mut self, request: Request<T>, result: Result<Valid, RequestError>, now: Instant) {
        match request.line {
            Some(line) => self.limits.open[line as usize] -= 1,
            None => self.has_open_probe = false,
        }
        self.is_confirmed = result.is_ok();
        match result {
            Ok(valid) => self.succeed(request, &valid, now),
            Err(error) => self.fail(request, &error, now),
        }
    }

    pub(crate) fn take_effects(&mut self) -> Effects<T> {
        Effects { verdicts: std::mem::take(&mut self.verdicts), resumed: std::mem::take(&mut self.resumed) }
    }

    /// When [`Self::start`] may have a request although nothing else has happened.
    pub(crate) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let next_probe = self.outage.as_ref().map(|outage| outage.next_probe);
        next_probe.into_iter().chain(self.limits.held_until.iter().copied()).filter(|at| *at > now).min()
    }

    /// Frees the window of these messages, and of too many bytes of retries. Call it about once a second.
    pub(crate) fn tidy(&mut self, must_return: impl Fn(&T) -> bool) {
        let mut returned = self.lines.remove(|item| must_return(&item.message));
        if self.outage.is_none() && Rule::LimitsRetryBytes.holds() {
            returned.extend(self.lines.remove_excess_retries());
        }
        self.verdicts.extend(returned.into_iter().map(|item| (item.message, Verdict::Returned)));
    }

    /// Whether another node should try now, because the fault may be this node's own. Ask after [`Self::start`].
    pub(crate) fn should_hand_over(&self, now: Instant) -> bool {
        self.is_idle() && self.is_turn_over(now)
    }

    /// Forgets the messages and the open requests, because this node has lost the queue or gives it up.
    pub(crate) fn release(&mut self) {
        self.lines.remove(|_| true);
        self.limits.open.fill(0);
        self.is_confirmed = false;
        self.has_open_probe = false;
        self.turn = None;
        drop(self.take_effects());
    }

    /// The latest error of a backend that is down. Call it several times a second, also without the queue.
    pub(crate) fn fault(&mut self, now: Instant) -> Option<&RequestError> {
        if self.is_idle() && self.outage.as_ref().is_some_and(|outage| outage.is_stale(now)) {
            self.end_outage();
        }
        self.outage.as_ref().filter(|outage| outage.is_lasting()).map(|outage| &outage.error)
    }

    /// Whether held workers block a queue of events, or many messages have waited for a whole timeout since their lists
    /// timed out. Those go alone, so the queue would take long to name the ones that hang.
    pub(crate) fn is_stalled(&self, now: Instant) -> bool {
        let overdue = self.lines.first_timeouts().filter(|first| now > *first + self.config.timeout).count();
        Rule::ReportsStall.holds() && (overdue >= STALLED_MIN || self.limits.held(now) >= self.limits.events_max())
    }

    fn is_idle(&self) -> bool {
        self.limits.all_open() == 0 && !self.has_open_probe
    }

    fn is_pausing(&self, now: Instant) -> bool {
        self.outage.as_ref().is_some_and(|outage| now < outage.next_probe) && Rule::PausesProbes.holds()
    }

    /// The next node sends at once, so it must not get the queue while the backend asks for a wait.
    fn is_turn_over(&self, now: Instant) -> bool {
        let Some((first, latest)) = self.turn.filter(|_| self.has_other_nodes) else { return false };
        Rule::HandsOver.holds() && (first + TURN..=now).contains(&latest)
    }

    /// A node that has just taken the queue probes too. Each handover would otherwise count against some messages.
    fn start_empty_probe(&mut self, now: Instant) -> Option<Request<T>> {
        let is_due = match &self.outage {
            Some(outage) => !outage.is_total || !self.is_pausing(now),
            None => !self.lines.is_empty(),
        };
        if !is_due || self.has_open_probe {
            return None;
        }
        self.has_open_probe = true;
        Some(Request { items: Vec::new(), began: now, line: None, is_probe: true })
    }

    /// The line of the next request, and whether that request is a probe.
    fn next_line(&self, now: Instant) -> Option<(Line, bool)> {
        let first = |line: &Line| self.lines.get(*line).values().next();
        let is_ready = |line: &Line| first(line).is_some_and(|item| self.limits.allows(item, now));
        let Some(outage) = &self.outage else {
            return self.lines.in_turn().find(is_ready).map(|line| (line, false));
        };
        let line = Line::ALL.into_iter().find(is_ready)?;
        let passes = line == Line::Fresh && !outage.is_total && Rule::PassesFreshMessages.holds();
        (passes || !self.is_pausing(now)).then_some((line, !passes))
    }

    /// The queue lets a failed message wait for up to 30 s, but an outage needs a probe sooner.
    fn fetch_retries(&mut self, now: Instant) {
        let lacks_probe = self.lines.is_empty() && !self.is_pausing(now) && Rule::FetchesRetries.holds();
        if let Some(outage) = self.outage.as_mut().filter(|_| lacks_probe) {
            self.resumed.extend(&self.failures.numbers);
            outage.pause(now);
        }
    }

    fn succeed(&mut self, request: Request<T>, valid: &Valid, now: Instant) {
        self.turn = None;
        if self.outage.as_ref().is_some_and(|outage| outage.is_total) {
            self.end_outage();
        }
        if request.items.is_empty() {
            return;
        }
        let has_done = request.items.iter().any(|item| valid.acknowledges(item.id));
        self.limits.note_response(&request, has_done, now);
        if has_done {
            self.end_outage();
        } else {
            self.judge(&request, &RequestError::NothingDone(valid.status), now);
        }
        for item in request.items {
            if valid.acknowledges(item.id) {
                self.verdicts.push((item.message, Verdict::Done));
            } else {
                self.fail_item(item, FailureReason::HttpStatus(valid.status));
            }
        }
    }

    fn fail(&mut self, request: Request<T>, error: &RequestError, now: Instant) {
        self.limits.note_failure(&request, error, now);
        self.judge(&request, error, now);
        let Some(reason) = error.failure_reason() else {
            return request.items.into_iter().for_each(|item| self.lines.add(item));
        };
        let is_alone = request.items.len() == 1;
        for mut item in request.items {
            let is_spared = self.config.has_batches && !(is_alone && item.is_suspect());
            item.history.note_failure(is_abandoned(error, now - request.began), now);
            if is_spared && Rule::SparesFirstFailure.holds() {
                self.lines.add(item);
            } else {
                self.fail_item(item, reason);
            }
        }
    }

    fn fail_item(&mut self, item: Item<T>, reason: FailureReason) {
        if self.failures.numbers.len() < RESUMED_MAX {
            self.failures.numbers.insert(item.number);
        }
        self.lines.remember(&item);
        self.verdicts.push((item.message, Verdict::Failed(reason)));
    }

    /// Decides whether a request that has completed nothing shows an outage, and whether this node may be its cause.
    fn judge(&mut self, request: &Request<T>, error: &RequestError, now: Instant) {
        let has_many_senders = self.failures.note_senders(&request.items);
        let has_failed_probe = request.items.is_empty();
        if has_failed_probe || error.failure_reason().is_none() || has_many_senders {
            self.outage.get_or_insert_with(|| Outage::begin(error.clone(), now));
        }
        if let Some(outage) = &mut self.outage {
            outage.note_failure(request, error, now);
            let is_unreachable = error.is_unreachable() && Rule::StopsWhenUnreachable.holds();
            outage.is_total =
                if self.config.has_batches { outage.is_total || has_failed_probe } else { is_unreachable };
        }
        let is_of_application = error.is_of_application() && Rule::KeepsQueueForApplication.holds();
        let is_denial = error.is_denial() && Rule::HandsOverAfterDenial.holds();
        let may_be_own = is_denial || self.outage.is_some() && !is_of_application;
        if has_failed_probe || !self.config.has_batches && may_be_own {
            let known_until = self.outage.as_ref().map_or(now, |outage| outage.known_until);
            self.turn = Some((self.turn.map_or(now, |(first, _)| first), known_until));
        }
    }

    fn end_outage(&mut self) {
        let failures = std::mem::take(&mut self.failures);
        // Without an outage, ending the waits would turn a message that crashes the backend into a loop.
        if self.outage.take().is_some() && Rule::ResumesAfterOutage.holds() {
            self.resumed.extend(failures.numbers);
        }
        self.turn = None;
    }
}
