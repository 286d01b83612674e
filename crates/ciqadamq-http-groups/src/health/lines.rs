//! The messages that a reader holds and has not sent, and the order in which they go.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem::take;

use ciqadamq_broker::Verdict;
use ciqadamq_core::{FailureReason, WorkFailure};

/// A message goes alone after this many requests without a valid response, or after one timeout.
const DOUBTS_MAX: u8 = 2;
/// Retries with fewer failures go first, up to this number. An outage can give a good message many.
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
    /// Its requests without a valid response that have not counted as failures. It begins at 0, and a timeout counts twice.
    pub(crate) doubts: u8,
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
    /// Messages that may hang or crash the backend. They go alone, and get only some of the requests.
    Limited,
}

/// Messages of different lines go in the order of these numbers.
type Turn = u64;

pub(super) struct Lines<T> {
    fresh: VecDeque<(Turn, Item<T>)>,
    first_retries: VecDeque<(Turn, Item<T>)>,
    /// By the number of failures, so that no message waits behind the hopeless ones.
    limited: BTreeMap<(u32, Turn), Item<T>>,
    next_turn: Turn,
    /// The limited messages go after this turn at the earliest.
    limited_after: Turn,
    /// The line of the latest request.
    latest: Line,
    /// The doubts about the messages that have returned to the queue. A message that crashes a backend with a slow
    /// start causes a handover each time, and must fail all the same.
    remembered: HashMap<u128, u8>,
}

impl<T> Item<T> {
    /// Whether a request that has only this message counts for it.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_retry || self.doubts > 0
    }

    pub(super) fn has_failed_repeatedly(&self) -> bool {
        self.failure.is_some_and(|failure| failure.count > 1)
    }

    fn line(&self) -> Line {
        let is_quick = |reason| !matches!(reason, FailureReason::NoResponse | FailureReason::HttpStatus(504));
        match self.failure {
            _ if !self.is_retry && self.doubts < DOUBTS_MAX => Line::Fresh,
            Some(WorkFailure { count: 1, reason, .. }) if is_quick(reason) => Line::FirstRetry,
            _ => Line::Limited,
        }
    }

    fn rank(&self) -> u32 {
        match self.failure {
            Some(failure) => failure.count.min(FAILURES_RANKED),
            None if self.is_retry => FAILURES_RANKED,
            None => 0,
        }
    }
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        Self {
            fresh: VecDeque::new(),
            first_retries: VecDeque::new(),
            limited: BTreeMap::new(),
            next_turn: 0,
            limited_after: 0,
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

    pub(super) fn add(&mut self, mut item: Item<T>) {
        item.doubts = self.remembered.remove(&item.id).unwrap_or(item.doubts);
        self.next_turn += 1;
        match item.line() {
            Line::Fresh => self.fresh.push_back((self.next_turn, item)),
            Line::FirstRetry => self.first_retries.push_back((self.next_turn, item)),
            Line::Limited => drop(self.limited.insert((item.rank(), self.next_turn), item)),
        }
    }

    /// After a timeout it goes alone at once. In another list, a message that hangs would hold the others as long again.
    pub(super) fn add_doubted(&mut self, mut item: Item<T>, has_timed_out: bool) {
        item.doubts = if has_timed_out { DOUBTS_MAX } else { item.doubts.saturating_add(1) };
        self.add(item);
    }

    /// Takes back messages that the backend has not seen. Fresh ones keep their place at the front.
    pub(super) fn put_back(&mut self, items: Vec<Item<T>>) {
        for item in items.into_iter().rev() {
            match item.line() {
                Line::Fresh => self.fresh.push_front((0, item)),
                Line::FirstRetry | Line::Limited => self.add(item),
            }
        }
    }

    /// Puts the limited messages behind all others that wait now.
    pub(super) fn postpone_limited(&mut self) {
        self.limited_after = self.next_turn + 1;
    }

    pub(super) fn put_newest_first(&mut self) {
        self.fresh.rotate_right(self.fresh.len().min(1));
    }

    /// The line whose first message has waited longest. Fresh messages get at least every second request.
    pub(super) fn in_turn(&self, takes_limited: bool) -> Option<Line> {
        if self.latest != Line::Fresh && !self.fresh.is_empty() {
            return Some(Line::Fresh);
        }
        let allowed = self.heads().filter(|(line, _)| takes_limited || *line != Line::Limited);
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
        removed.extend(self.limited.extract_if(.., |_, item| matches(&item.message)).map(|(_, item)| item));
        self.remember(&removed);
        removed
    }

    /// Removes the retries that would go last, beyond their share of the window's bytes.
    pub(super) fn remove_excess_retries(&mut self) -> Vec<Item<T>> {
        let mut bytes_before = 0;
        let is_excess = |_: &(u32, Turn), item: &mut Item<T>| {
            let is_beyond = bytes_before > RETRY_BYTES_MAX;
            bytes_before += item.bytes;
            is_beyond && item.is_retry
        };
        self.limited.extract_if(.., is_excess).map(|(_, item)| item).collect()
    }

    /// Drops all messages, and remembers the doubts about them.
    pub(super) fn release(&mut self) {
        self.remove(|_| true);
    }

    fn remember(&mut self, items: &[Item<T>]) {
        // Some messages never return to this node.
        if self.remembered.len() > REMEMBERED_MAX {
            self.remembered.clear();
        }
        self.remembered.extend(items.iter().filter(|item| item.doubts > 0).map(|item| (item.id, item.doubts)));
    }

    fn heads(&self) -> impl Iterator<Item = (Line, Turn)> {
        let heads = [
            self.fresh.front().map(|(turn, _)| (Line::Fresh, *turn)),
            self.first_retries.front().map(|(turn, _)| (Line::FirstRetry, *turn)),
            self.limited.keys().next().map(|(_, turn)| (Line::Limited, self.limited_after.max(*turn))),
        ];
        heads.into_iter().flatten()
    }

    fn pop(&mut self, line: Line) -> Option<(Turn, Item<T>)> {
        match line {
            Line::Fresh => self.fresh.pop_front(),
            Line::FirstRetry => self.first_retries.pop_front(),
            Line::Limited => self.limited.pop_first().map(|((_, turn), item)| (turn, item)),
        }
    }
}
