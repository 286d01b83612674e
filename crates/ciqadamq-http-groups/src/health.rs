//! Decides what one queue sends to its backend, and whether a failure is the backend's or a message's. It has no I/O and no clock.
//!
//! With batches, an empty list tells the two apart: the queue waits after a request without a valid response, until
//! such a *probe* succeeds. Without batches, only the failures of several lanes show an outage, and messages are the probes.

mod headroom;
mod limits;
mod lines;
mod outage;
#[cfg(test)]
mod tests;
mod timeouts;

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use ciqadamq_broker::Verdict;
use ciqadamq_core::FailureReason;
use tokio::time::Instant;

pub(crate) use self::limits::{LIST_MAX, Load};
use self::limits::{Limits, is_abandoned};
pub(crate) use self::lines::{Admission, History, Item};
use self::lines::{Line, Lines};
use self::outage::Outage;
use crate::response::{RequestError, Valid};

/// The most probes whose lanes are resumed after an outage. The others keep their waits of up to 30 s.
const PROBES_REMEMBERED: usize = 1024;

/// The settings that matter for one queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) has_batches: bool,
    /// Whether the queue has events, which leave the backend's workers to the messages.
    pub(crate) has_events: bool,
    pub(crate) requests_max: u16,
    pub(crate) timeout: Duration,
}

/// The state of one queue on one node. `T` is a message.
pub(crate) struct Health<T> {
    rules: Rules,
    lines: Lines<T>,
    limits: Limits,
    /// The failures since the latest success.
    outage: Option<Outage>,
    /// Whether the latest request of this node has had a valid response. Only then may a batch go.
    is_confirmed: bool,
    has_other_nodes: bool,
    open: Open,
    /// The numbers of the messages that have failed as probes.
    probes: BTreeSet<u64>,
    effects: Effects<T>,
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
    pub(crate) is_batch: bool,
    pub(crate) began: Instant,
    purpose: Purpose,
    /// Whether it follows the pauses of an outage, or has no message.
    is_probe: bool,
    /// Whether it left messages of its line behind, or was the last free request and had no room for more.
    is_full: bool,
    /// Whether the queue had no other request when it began.
    is_first: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Send(Line),
    /// An empty list asks whether the backend is up.
    Confirm,
    /// An empty list asks whether the backend has [`headroom`].
    FindWorker,
}

#[derive(Default)]
struct Open {
    all: usize,
    retries: usize,
    timed_out: usize,
    suspect: usize,
    has_empty_probe: bool,
}

impl<T> Default for Effects<T> {
    fn default() -> Self {
        Self { verdicts: Vec::new(), resumed: Vec::new() }
    }
}

impl<T> Request<T> {
    fn is_from(&self, line: Line) -> bool {
        self.purpose == Purpose::Send(line)
    }

    /// Whether it has a message that has been sent in vain before.
    fn is_suspect(&self) -> bool {
        self.items.iter().any(Item::is_suspect)
    }
}

impl<T> Health<T> {
    pub(crate) fn new(rules: Rules) -> Self {
        Self {
            rules,
            lines: Lines::default(),
            limits: Limits::new(rules),
            outage: None,
            is_confirmed: false,
            has_other_nodes: false,
            open: Open::default(),
            probes: BTreeSet::new(),
            effects: Effects::default(),
        }
    }

    /// Forgets what it has learnt about the backend, which may be another one now.
    pub(crate) fn configure(&mut self, rules: Rules) {
        self.rules = rules;
        self.limits = Limits::new(rules);
        self.outage = None;
        self.is_confirmed = false;
    }

    pub(crate) fn set_other_nodes(&mut self, has_other_nodes: bool) {
        self.has_other_nodes = has_other_nodes;
    }

    /// Takes a message that the queue has assigned to this node.
    pub(crate) fn hold(&mut self, item: Item<T>) {
        self.lines.receive(item);
    }

    /// Begins the next request, if one is due. `admit` sees each message before it joins the request.
    pub(crate) fn start(&mut self, now: Instant, mut admit: impl FnMut(&T) -> Admission) -> Option<Request<T>> {
        if self.is_down() && self.is_handover_due(now) {
            return None;
        }
        if self.rules.has_batches && !self.is_confirmed {
            // A node that has just taken the queue probes too. Each handover would otherwise count against some messages.
            let is_needed = self.outage.is_some() || !self.lines.is_empty();
            let is_due = is_needed && !self.is_pausing(now) && !self.open.has_empty_probe;
            return is_due.then(|| self.open(Vec::new(), Purpose::Confirm, true, now));
        }
        while self.has_room(now) {
            let is_probe = self.is_down() && !self.lets_fresh_pass();
            let Some(line) = self.next_line(is_probe, now) else { break };
            let items = self.lines.take(line, self.limits.list(), &mut admit, &mut self.effects.verdicts);
            if !items.is_empty() {
                return Some(self.send(items, line, is_probe, now));
            }
        }
        let is_due = self.next_search_for_worker().is_some_and(|due| due <= now);
        is_due.then(|| self.open(Vec::new(), Purpose::FindWorker, true, now))
    }

    /// Ends a request. All queues of a group on this node share `load`.
    pub(crate) fn finish(
        &mut self,
        request: Request<T>,
        result: Result<Valid, RequestError>,
        load: &mut Load,
        now: Instant,
    ) {
        self.open.all -= 1;
        self.open.retries -= usize::from(request.is_from(Line::Retry));
        self.open.timed_out -= usize::from(request.is_from(Line::TimedOut));
        self.open.suspect -= usize::from(request.is_suspect());
        self.open.has_empty_probe &= !request.items.is_empty();
        match result {
            Ok(valid) => self.succeed(request, &valid, load, now),
            Err(error) => self.fail(request, error, load, now),
        }
    }

    pub(crate) fn take_effects(&mut self) -> Effects<T> {
        take(&mut self.effects)
    }

    /// When [`Self::start`] may have a request although nothing else has happened.
    pub(crate) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let probes = [self.next_probe(), self.next_search_for_worker()];
        let rests = [self.limits.retries_rest_until, self.limits.timeouts.rest_until];
        probes.into_iter().chain(rests).flatten().filter(|at| *at > now).min()
    }

    /// Frees the window of these messages, and of too many bytes of retries. Call it about once a second.
    pub(crate) fn tidy(&mut self, must_return: impl Fn(&T) -> bool) {
        let mut returned = self.lines.remove(must_return);
        if !self.is_down() {
            returned.extend(self.lines.remove_excess_retries());
        }
        self.effects.verdicts.extend(returned.into_iter().map(|item| (item.message, Verdict::Returned)));
    }

    /// Whether another node should try now, because the fault may be this node's own. Ask after [`Self::start`].
    pub(crate) fn should_hand_over(&self, now: Instant) -> bool {
        self.open.all == 0 && self.is_handover_due(now)
    }

    /// Forgets the messages and the open requests, because this node has lost the queue or gives it up.
    pub(crate) fn release(&mut self) {
        self.lines.release();
        self.limits.timeouts.end_reports();
        self.open = Open::default();
        self.is_confirmed = false;
        self.effects = Effects::default();
        if let Some(outage) = &mut self.outage {
            outage.end_turn();
        }
    }

    /// The latest error of a backend that is down. Call it several times a second, also without the queue.
    pub(crate) fn fault(&mut self, now: Instant) -> Option<&RequestError> {
        self.outage.take_if(|outage| outage.is_stale(now) && outage.is_of_earlier_turn());
        let outage = self.outage.as_ref().filter(|_| self.is_down())?;
        let is_current = self.open.has_empty_probe || !outage.is_stale(now);
        (is_current && outage.is_lasting(self.rules.has_batches)).then(|| outage.error())
    }

    /// Whether all lists time out, as when a service behind the backend hangs. Their messages would take long to fail one by one.
    pub(crate) fn is_stalled(&mut self, now: Instant) -> bool {
        self.rules.has_batches && self.limits.timeouts.is_stalled(now)
    }

    /// Whether several messages have timed out in a list and alone, and the queue does not name them yet.
    /// It does so after a second failure, which comes only when all items of those lists have gone alone.
    pub(crate) fn has_hanging_messages(&self, now: Instant) -> bool {
        let has_some_left = self.open.timed_out > 0 || self.lines.has(Line::TimedOut);
        self.rules.has_batches && has_some_left && self.limits.timeouts.keep_recurring(now)
    }

    fn has_room(&self, now: Instant) -> bool {
        self.limits.takes_request(self.open.all - usize::from(self.open.has_empty_probe), self.open.suspect, now)
    }

    fn line_in_turn(&self, now: Instant) -> Option<Line> {
        self.lines.in_turn(|line| self.limits.allows(line, &self.open, now))
    }

    fn next_line(&mut self, is_probe: bool, now: Instant) -> Option<Line> {
        if !self.is_down() {
            return self.line_in_turn(now);
        }
        if is_probe && self.is_pausing(now) {
            return None;
        }
        // Bad messages come in runs, such as the push events of one text. So the newest is the most likely to be good.
        if is_probe && self.outage.as_ref().is_some_and(|outage| outage.error().failure_reason().is_some()) {
            self.lines.put_newest_first();
        }
        self.lines.untried_first()
    }

    /// An application that responds may refuse only some messages, however many. The untried ones must not wait for those.
    fn lets_fresh_pass(&self) -> bool {
        self.lines.has(Line::Fresh) && self.outage.as_ref().is_some_and(|outage| !outage.error().is_unreachable())
    }

    fn is_pausing(&self, now: Instant) -> bool {
        self.next_probe().is_some_and(|due| now < due)
    }

    fn next_search_for_worker(&self) -> Option<Instant> {
        let (line, due) = self.limits.headroom.as_ref()?.next_probe()?;
        (self.lines.has(line) && self.open.all > 0 && !self.open.has_empty_probe).then_some(due)
    }

    fn is_down(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| self.rules.has_batches || outage.affects_all_lanes())
    }

    fn is_handover_due(&self, now: Instant) -> bool {
        let Some(outage) = self.outage.as_ref().filter(|_| self.has_other_nodes) else { return false };
        // Without batches, bad messages must not pass the queue around, and the next node would retry them all at once.
        let error = outage.error();
        let may_be_own_fault = error.is_denial() || self.is_down() && !error.is_of_application();
        (self.rules.has_batches || may_be_own_fault) && outage.has_had_its_turn(now)
    }

    fn next_probe(&self) -> Option<Instant> {
        self.outage.as_ref().filter(|_| self.is_down()).map(Outage::next_probe)
    }

    fn send(&mut self, items: Vec<Item<T>>, line: Line, is_probe: bool, now: Instant) -> Request<T> {
        if let Some(outage) = self.outage.as_mut().filter(|_| is_probe) {
            // The next probe does not wait for this one's end, because the backend may be up and hang on this message.
            outage.pause(now);
        }
        let is_long = line == Line::Fresh && items.len() >= self.limits.list();
        let request = self.open(items, Purpose::Send(line), is_probe, now);
        let is_full = is_long && !self.has_room(now) || self.lines.has(line);
        if let Some(headroom) = &mut self.limits.headroom {
            headroom.note_start(is_full, request.is_first, now);
        }
        Request { is_full, ..request }
    }

    fn open(&mut self, items: Vec<Item<T>>, purpose: Purpose, is_probe: bool, began: Instant) -> Request<T> {
        let is_batch = self.rules.has_batches;
        let request =
            Request { items, is_batch, began, purpose, is_probe, is_full: false, is_first: self.open.all == 0 };
        self.open.all += 1;
        self.open.retries += usize::from(request.is_from(Line::Retry));
        self.open.timed_out += usize::from(request.is_from(Line::TimedOut));
        self.open.suspect += usize::from(request.is_suspect());
        self.open.has_empty_probe |= request.items.is_empty();
        request
    }

    fn succeed(&mut self, request: Request<T>, valid: &Valid, load: &mut Load, now: Instant) {
        self.outage = None;
        self.is_confirmed = true;
        // Ending the waits of all lanes would turn a message that crashes the backend into a loop.
        self.effects.resumed.extend(take(&mut self.probes));
        if self.limits.timeouts.is_silent() {
            // The backend has got over a stall, and the retry that caused it may cause the next.
            self.lines.postpone_timed_out();
        }
        let has_done = request.items.iter().any(|item| valid.acknowledges(item.id));
        self.limits.note_success(&request, has_done, load, now);
        for item in request.items {
            if valid.acknowledges(item.id) {
                self.effects.verdicts.push((item.message, Verdict::Done));
            } else {
                self.fail_item(item, FailureReason::HttpStatus(valid.status));
            }
        }
    }

    fn fail(&mut self, request: Request<T>, error: RequestError, load: &Load, now: Instant) {
        self.limits.note_failure(&request, &error, load, now);
        self.note_in_outage(&request, &error, now);
        self.is_confirmed = false;
        let Some(reason) = error.failure_reason() else {
            return self.lines.put_back(request.items);
        };
        let is_alone = request.items.len() == 1;
        let has_timed_out = is_abandoned(&error, now - request.began);
        for mut item in request.items {
            item.history.timeouts = item.history.timeouts.saturating_add(has_timed_out.into());
            if request.is_batch && !(is_alone && item.is_suspect()) {
                item.history.doubts = item.history.doubts.saturating_add(1);
                self.lines.add(item);
                continue;
            }
            if request.is_probe && self.probes.len() < PROBES_REMEMBERED {
                self.probes.insert(item.number);
            }
            self.fail_item(item, reason);
        }
    }

    fn fail_item(&mut self, item: Item<T>, reason: FailureReason) {
        self.lines.remember(&item, Some(reason));
        self.effects.verdicts.push((item.message, Verdict::Failed(reason)));
    }

    fn note_in_outage(&mut self, request: &Request<T>, error: &RequestError, now: Instant) {
        // A few messages that hang the backend, or that it cannot take, must not stop the others.
        if !self.rules.has_batches && (error.is_timeout() || error.is_about_content()) {
            // A backend that judges a message is reachable again.
            self.outage.take_if(|outage| error.is_about_content() && outage.error().is_unreachable());
            return;
        }
        let outage = self.outage.get_or_insert_with(|| Outage::begin(error.clone(), now));
        if self.rules.has_batches && !request.is_probe {
            return;
        }
        if error.failure_reason().is_some() {
            outage.note_lanes(&request.items);
        }
        outage.note_failure(error.clone(), request.began, now);
        if request.is_probe {
            outage.obey(error.retry_after(), now);
        }
    }
}
