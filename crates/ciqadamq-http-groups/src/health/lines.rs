//! The messages that a reader holds and has not sent, and the order in which they go.

use std::collections::{BTreeMap, HashMap};

use ciqadamq_broker::Verdict;
use ciqadamq_core::{FailureReason, WorkFailure};
use tokio::time::Instant;

use super::Rule;

/// A message goes alone after this many requests without a valid response.
const DOUBTS_MAX: u32 = 2;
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
    pub(crate) origin: u64,
    pub(crate) is_retry: bool,
    pub(crate) failure: Option<WorkFailure>,
    /// The size of its payload.
    pub(crate) bytes: usize,
    pub(crate) history: History,
}

/// What this node knows about a message, and the queue does not record. It begins with the default.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct History {
    /// Its place in the order of arrival.
    turn: u64,
    /// Its requests without a valid response.
    doubts: u32,
    /// Those of them that have timed out. The queue keeps only the latest reason, which an outage overwrites.
    timeouts: u32,
    first_timeout: Option<Instant>,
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
    /// Messages that have not failed. They share lists.
    Fresh,
    /// Retries that harm no other item, such as those that a valid response has not listed. They share lists.
    Retry,
    /// Messages that may break their request, or crash the backend. They go alone.
    Suspect,
    /// Messages that may hang the backend. They go alone.
    TimedOut,
}

/// A line in the order of its messages' timeouts, and then of their arrival.
type Ranked<T> = BTreeMap<(u32, u64), Item<T>>;

pub(super) struct Lines<T> {
    lines: [Ranked<T>; Line::ALL.len()],
    next_turn: u64,
    /// The line of the latest request.
    latest: Line,
    /// The history of the messages that have returned to the queue.
    remembered: HashMap<u128, History>,
}

impl Line {
    /// The earlier a line is, the more likely its messages are good.
    pub(super) const ALL: [Self; 4] = [Self::Fresh, Self::Retry, Self::Suspect, Self::TimedOut];
}

impl<T> Item<T> {
    /// Whether a request that has only this message counts for it.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_retry || self.history.doubts > 0
    }

    /// From this point on, `ciqadamq status` names the message.
    pub(super) fn has_failed_repeatedly(&self) -> bool {
        self.failure.is_some_and(|failure| failure.count > 1)
    }

    pub(super) fn line(&self) -> Line {
        if self.history.timeouts > 0 && Rule::IsolatesTimeouts.holds() {
            Line::TimedOut
        } else if self.history.doubts >= DOUBTS_MAX && Rule::IsolatesSuspects.holds() {
            Line::Suspect
        } else if self.is_retry {
            Line::Retry
        } else {
            Line::Fresh
        }
    }
}

impl History {
    pub(super) fn note_failure(&mut self, has_timed_out: bool, now: Instant) {
        self.doubts += 1;
        if has_timed_out {
            self.timeouts += 1;
            self.first_timeout.get_or_insert(now);
        }
    }

    /// The history of a message that has failed on another node. The queue records a broken connection as a timeout.
    fn presume(failure: Option<WorkFailure>) -> Self {
        let may_be_timeout = |reason| matches!(reason, FailureReason::NoResponse | FailureReason::HttpStatus(504));
        let timeout = failure.filter(|failure| may_be_timeout(failure.reason) && Rule::PresumesTimeouts.holds());
        Self { timeouts: timeout.map_or(0, |failure| failure.count), ..Self::default() }
    }
}

impl<T> Default for Lines<T> {
    fn default() -> Self {
        Self { lines: Default::default(), next_turn: 0, latest: Line::Fresh, remembered: HashMap::new() }
    }
}

impl<T> Lines<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.iter().all(BTreeMap::is_empty)
    }

    pub(super) fn get(&self, line: Line) -> &Ranked<T> {
        &self.lines[line as usize]
    }

    /// All lines, beginning after that of the latest request.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = Line> {
        let first = if Rule::RotatesLines.holds() { self.latest as usize + 1 } else { 0 };
        Line::ALL.into_iter().cycle().skip(first).take(Line::ALL.len())
    }

    /// When each waiting message first timed out, apart from those that the queue names.
    pub(super) fn first_timeouts(&self) -> impl Iterator<Item = Instant> {
        let unnamed = self.get(Line::TimedOut).values().filter(|item| !item.has_failed_repeatedly());
        unnamed.filter_map(|item| item.history.first_timeout)
    }

    /// Adds a message that comes from the queue.
    pub(super) fn receive(&mut self, mut item: Item<T>) {
        let history = self.remembered.remove(&item.id).unwrap_or_else(|| History::presume(item.failure));
        self.next_turn += 1;
        item.history = History { turn: self.next_turn, ..history };
        self.add(item);
    }

    pub(super) fn add(&mut self, item: Item<T>) {
        let rank = if Rule::RanksByTimeouts.holds() { item.history.timeouts } else { 0 };
        self.lines[item.line() as usize].insert((rank, item.history.turn), item);
    }

    /// Keeps the history of a message that returns to the queue.
    pub(super) fn remember(&mut self, item: &Item<T>) {
        // Some messages never return to this node.
        if self.remembered.len() > REMEMBERED_MAX {
            self.remembered.clear();
        }
        if item.history.doubts > 0 && Rule::RemembersHistory.holds() {
            self.remembered.insert(item.id, item.history);
        }
    }

    /// Takes the messages of one request, and returns the expired ones among them to the queue.
    pub(super) fn take(
        &mut self,
        line: Line,
        length: usize,
        admit: &mut impl FnMut(&T) -> Admission,
        verdicts: &mut Vec<(T, Verdict)>,
    ) -> Vec<Item<T>> {
        self.latest = line;
        let mut items = Vec::new();
        while items.len() < length
            && let Some(first) = self.lines[line as usize].first_entry()
        {
            match admit(&first.get().message) {
                Admission::Admitted => items.push(first.remove()),
                Admission::Expired => verdicts.push((first.remove().message, Verdict::Returned)),
                Admission::Full => break,
            }
        }
        items
    }

    /// Removes messages, and remembers their history. `matches` sees them in the order of [`Line::ALL`].
    pub(super) fn remove(&mut self, mut matches: impl FnMut(&Item<T>) -> bool) -> Vec<Item<T>> {
        let mut removed = Vec::new();
        for line in &mut self.lines {
            removed.extend(line.extract_if(.., |_, item| matches(item)).map(|(_, item)| item));
        }
        removed.iter().for_each(|item| self.remember(item));
        removed
    }

    /// Removes the retries that would go last, beyond their share of the window's bytes.
    pub(super) fn remove_excess_retries(&mut self) -> Vec<Item<T>> {
        let mut bytes_before = 0;
        self.remove(|item| {
            let is_excess = item.is_retry && bytes_before > RETRY_BYTES_MAX;
            bytes_before += if item.is_retry { item.bytes } else { 0 };
            is_excess
        })
    }
}
