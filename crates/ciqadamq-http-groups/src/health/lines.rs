//! The messages that a reader holds and has not sent, and the order in which they go.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem::take;

use ciqadamq_broker::Verdict;
use ciqadamq_core::{FailureReason, WorkFailure};

/// A message goes alone after this many requests without a valid response, or after one timeout.
const DOUBTS_MAX: u8 = 2;
/// Retries with fewer failures or timeouts go first, up to this number. An outage can give a good message many.
const FAILURES_RANKED: u32 = 8;
/// Half of a reader's window. Large messages that hang the backend would otherwise keep all others out of it.
const RETRY_BYTES_MAX: usize = 8 << 20;
/// This is enough for several windows.
const REMEMBERED_MAX: usize = 10_000;

/// A message, with what decides when it is sent.
pub(crate) struct Item<T> {
    pub(crate) message: T,
    /// See [`ciqadamq_broker::Job`] for these five.
    pub(crate) id: u128,
    pub(crate) number: u64,
    pub(crate) lane: u64,
    pub(crate) is_retry: bool,
    pub(crate) failure: Option<WorkFailure>,
    /// The size of its payload.
    pub(crate) bytes: usize,
    pub(crate) history: History,
}

/// What this node knows about a message, and the queue does not record. It begins with the default.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct History {
    /// Its requests without a valid response that have not counted as failures.
    pub(super) doubts: u8,
    /// Its requests that have timed out. The queue keeps only the latest reason, which an outage overwrites.
    pub(super) timeouts: u32,
}

/// Whether a message may join a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Admitted,
    /// The request has no room. Its first message never gets this.
    Full,
    Expired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Line {
    /// Messages that may share a request.
    Fresh,
    /// Messages that have had one quick failure. Most are good, so they go alone but wait for no other retry.
    FirstRetry,
    /// The other retries that have never timed out. They may crash the backend, so they go alone and get half of the requests.
    Retry,
    /// Messages that may hang the backend. They go alone, and get only a few requests of that half.
    TimedOut,
}

/// Messages of different lines go in the order of these numbers.
type Turn = u64;
/// A line in the order of [`Item::rank`], so that no message waits behind the hopeless ones.
type Ranked<T> = BTreeMap<(u32, Turn), Item<T>>;

pub(super) struct Lines<T> {
    fresh: VecDeque<(Turn, Item<T>)>,
    first_retries: VecDeque<(Turn, Item<T>)>,
    retries: Ranked<T>,
    timed_out: Ranked<T>,
    next_turn: Turn,
    /// The messages that have timed out go after this turn at the earliest.
    timed_out_after: Turn,
    /// The line of the latest request.
    latest: Line,
    /// The history of the messages that have returned to the queue. A message that crashes a backend with a slow
    /// start causes a handover each time, and must fail all the same.
    remembered: HashMap<u128, History>,
}

impl<T> Item<T> {
    /// Whether a request that has only this message counts for it.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_retry || self.history.doubts > 0
    }

    pub(super) fn has_failed_repeatedly(&self) -> bool {
        self.failure.is_some_and(|failure| failure.count > 1)
    }

    fn line(&self) -> Line {
        match self.failure {
            // In another list, a message that hangs would hold the others as long again.
            _ if self.history.timeouts > 0 => Line::TimedOut,
            _ if !self.is_retry && self.history.doubts < DOUBTS_MAX => Line::Fresh,
            Some(WorkFailure { count: 1, reason, .. }) if reason != FailureReason::NoResponse => Line::FirstRetry,
            _ => Line::Retry,
        }
    }

    fn rank(&self) -> u32 {
        let setbacks = match self.failure {
            _ if self.history.timeouts > 0 => self.history.timeouts,
            Some(failure) => failure.count,
            None if self.is_retry => FAILURES_RANKED,
            None => 0,
        };
        setbacks.min(FAILURES_RANKED)
    }
}

impl History {
    /// The history of a message that this node does not remember. Its failures may be those of another node.
    fn presume(failure: Option<WorkFailure>) -> Self {
        let timeouts = failure.filter(|failure| may_be_timeout(failure.reason)).map_or(0, |failure| failure.count);
        Self { doubts: 0, timeouts }
    }
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        Self {
            fresh: VecDeque::new(),
            first_retries: VecDeque::new(),
            retries: BTreeMap::new(),
            timed_out: BTreeMap::new(),
            next_turn: 0,
            timed_out_after: 0,
            latest: Line::Fresh,
            remembered: HashMap::new(),
        }
    }
}

impl<T> Lines<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.untried_first().is_none()
    }

    pub(super) fn has(&self, wanted: Line) -> bool {
        self.heads().any(|(line, _)| line == wanted)
    }

    /// Adds a message that comes from the queue.
    pub(super) fn receive(&mut self, mut item: Item<T>) {
        item.history = self.remembered.remove(&item.id).unwrap_or_else(|| History::presume(item.failure));
        self.add(item);
    }

    pub(super) fn add(&mut self, item: Item<T>) {
        self.next_turn += 1;
        match item.line() {
            Line::Fresh => self.fresh.push_back((self.next_turn, item)),
            Line::FirstRetry => self.first_retries.push_back((self.next_turn, item)),
            Line::Retry => drop(self.retries.insert((item.rank(), self.next_turn), item)),
            Line::TimedOut => drop(self.timed_out.insert((item.rank(), self.next_turn), item)),
        }
    }

    /// Keeps the history of a message that returns to the queue, whose latest failure has this reason.
    pub(super) fn remember(&mut self, item: &Item<T>, reason: Option<FailureReason>) {
        // Some messages never return to this node.
        if self.remembered.len() > REMEMBERED_MAX {
            self.remembered.clear();
        }
        if item.history != History::default() || reason.is_some_and(may_be_timeout) {
            self.remembered.insert(item.id, item.history);
        }
    }

    /// Takes back messages that the backend has not seen. Fresh ones keep their place at the front.
    pub(super) fn put_back(&mut self, items: Vec<Item<T>>) {
        for item in items.into_iter().rev() {
            match item.line() {
                Line::Fresh => self.fresh.push_front((0, item)),
                Line::FirstRetry | Line::Retry | Line::TimedOut => self.add(item),
            }
        }
    }

    /// Puts the messages that have timed out behind all others that wait now.
    pub(super) fn postpone_timed_out(&mut self) {
        self.timed_out_after = self.next_turn + 1;
    }

    pub(super) fn put_newest_first(&mut self) {
        self.fresh.rotate_right(self.fresh.len().min(1));
    }

    /// The line whose first message has waited longest. Fresh messages get at least every second request.
    pub(super) fn in_turn(&self, is_allowed: impl Fn(Line) -> bool) -> Option<Line> {
        if self.latest != Line::Fresh && !self.fresh.is_empty() {
            return Some(Line::Fresh);
        }
        let allowed = self.heads().filter(|(line, _)| is_allowed(*line));
        allowed.min_by_key(|(_, turn)| *turn).map(|(line, _)| line)
    }

    /// The line whose first message is most likely to be good.
    pub(super) fn untried_first(&self) -> Option<Line> {
        self.heads().next().map(|(line, _)| line)
    }

    /// Takes the messages of one request, and returns the expired ones among them to the queue.
    pub(super) fn take(
        &mut self,
        line: Line,
        list_max: usize,
        admit: &mut impl FnMut(&T) -> Admission,
        verdicts: &mut Vec<(T, Verdict)>,
    ) -> Vec<Item<T>> {
        self.latest = line;
        let count = if line == Line::Fresh { list_max } else { 1 };
        let mut items = Vec::new();
        while items.len() < count
            && let Some((turn, item)) = self.pop(line)
        {
            match admit(&item.message) {
                Admission::Admitted => items.push(item),
                Admission::Expired => verdicts.push((item.message, Verdict::Returned)),
                Admission::Full => {
                    debug_assert!(!items.is_empty(), "a request must take its first message");
                    self.fresh.push_front((turn, item));
                    break;
                }
            }
        }
        items
    }

    pub(super) fn remove(&mut self, matches: impl Fn(&T) -> bool) -> Vec<Item<T>> {
        let mut removed = Vec::new();
        for line in [&mut self.fresh, &mut self.first_retries] {
            if line.iter().any(|(_, item)| matches(&item.message)) {
                let (gone, kept): (VecDeque<_>, _) =
                    take(line).into_iter().partition(|(_, item)| matches(&item.message));
                removed.extend(gone.into_iter().map(|(_, item)| item));
                *line = kept;
            }
        }
        for line in [&mut self.retries, &mut self.timed_out] {
            removed.extend(line.extract_if(.., |_, item| matches(&item.message)).map(|(_, item)| item));
        }
        self.remember_unsent(&removed);
        removed
    }

    /// Removes the retries that would go last, beyond their share of the window's bytes.
    pub(super) fn remove_excess_retries(&mut self) -> Vec<Item<T>> {
        let mut bytes_before = 0;
        let mut is_excess = |_: &(u32, Turn), item: &mut Item<T>| {
            let is_beyond = bytes_before > RETRY_BYTES_MAX;
            bytes_before += item.bytes;
            is_beyond && item.is_retry
        };
        let mut removed = Vec::new();
        for line in [&mut self.retries, &mut self.timed_out] {
            removed.extend(line.extract_if(.., &mut is_excess).map(|(_, item)| item));
        }
        self.remember_unsent(&removed);
        removed
    }

    /// Drops all messages, and remembers their history.
    pub(super) fn release(&mut self) {
        self.remove(|_| true);
    }

    fn remember_unsent(&mut self, items: &[Item<T>]) {
        for item in items {
            self.remember(item, item.failure.map(|failure| failure.reason));
        }
    }

    fn heads(&self) -> impl Iterator<Item = (Line, Turn)> {
        let heads = [
            self.fresh.front().map(|(turn, _)| (Line::Fresh, *turn)),
            self.first_retries.front().map(|(turn, _)| (Line::FirstRetry, *turn)),
            self.retries.keys().next().map(|(_, turn)| (Line::Retry, *turn)),
            self.timed_out.keys().next().map(|(_, turn)| (Line::TimedOut, self.timed_out_after.max(*turn))),
        ];
        heads.into_iter().flatten()
    }

    fn pop(&mut self, line: Line) -> Option<(Turn, Item<T>)> {
        match line {
            Line::Fresh => self.fresh.pop_front(),
            Line::FirstRetry => self.first_retries.pop_front(),
            Line::Retry => self.retries.pop_first().map(|((_, turn), item)| (turn, item)),
            Line::TimedOut => self.timed_out.pop_first().map(|((_, turn), item)| (turn, item)),
        }
    }
}

/// The queue records a broken connection as it does a timeout, and a 504 without its time.
fn may_be_timeout(reason: FailureReason) -> bool {
    matches!(reason, FailureReason::NoResponse | FailureReason::HttpStatus(504))
}
