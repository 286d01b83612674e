//! One sender's messages and responses that wait for the log.
//!
//! A connection keeps reading while earlier packets wait, so they share commits. Their effects and responses follow in
//! the order of the packets (MQTT 5.0 §4.6).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use ciqadamq_session_log::{Lockstep, SessionLog};
use tokio::time::{Instant, timeout_at};

use super::{Order, Staged};
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::replica::{Commit, Committed};

/// Reading pauses at either limit.
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// A sender's waiting entries, oldest first. `R` is the sender's response to a packet.
pub(crate) struct Pipeline<R> {
    waiting: VecDeque<Waiting<R>>,
    totals: Weight,
    pub(crate) order: Order,
    pub(crate) lockstep: Lockstep,
}

/// What a response waits for.
pub(crate) enum Entry {
    Message(Box<Staged>),
    /// The commit of a change to the session that is not a message.
    Commit(Commit),
    /// The result of such a commit, or `None` for a response that waits only for the earlier entries.
    Done(Option<Result<Committed, Failure>>),
}

struct Waiting<R> {
    entry: Entry,
    response: R,
    weight: Weight,
    deadline: Instant,
}

#[derive(Clone, Copy, Default)]
struct Weight {
    bytes: usize,
    /// Messages whose senders wait for their commit.
    uncommitted: usize,
    /// Messages that a later Retained Message could overtake.
    overtakable: usize,
    /// Messages for persistent sessions or members of groups. Any later message in the log could overtake them, because
    /// it may have the same recipients.
    targeted: usize,
}

impl Entry {
    fn weight(&self) -> Weight {
        let Self::Message(staged) = self else { return Weight::default() };
        Weight {
            bytes: staged.routed.weight(),
            uncommitted: usize::from(staged.is_waiting() && !staged.is_best_effort),
            overtakable: usize::from(staged.routed.can_be_overtaken()),
            targeted: usize::from(!staged.routed.targets.is_empty()),
        }
    }

    fn commit(&mut self) -> Option<&mut Commit> {
        match self {
            Self::Message(staged) => staged.commit.as_mut(),
            Self::Commit(commit) => Some(commit),
            Self::Done(_) => None,
        }
    }

    fn finish(&mut self, result: Result<Committed, Failure>) {
        if let Self::Message(staged) = self {
            staged.commit = None;
            staged.result = Some(result);
        } else {
            *self = Self::Done(Some(result));
        }
    }
}

impl<R> Pipeline<R> {
    /// `barrier` is the log entry that the sender's first message must follow.
    pub(crate) fn new(barrier: u64) -> Self {
        let order = Order { barrier, ..Order::default() };
        Self { waiting: VecDeque::new(), totals: Weight::default(), order, lockstep: Lockstep::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() >= ENTRIES_MAX || self.totals.bytes >= BYTES_MAX
    }

    pub(crate) fn has_uncommitted_messages(&self) -> bool {
        self.totals.uncommitted > 0
    }

    pub(crate) fn has_overtakable_messages(&self) -> bool {
        self.totals.overtakable > 0
    }

    /// Whether a direct message may still be on its way to a persistent session or a member of a group.
    pub(super) fn has_targeted_messages(&self) -> bool {
        self.totals.targeted > 0 || self.order.has_forwarded_to_targets
    }

    /// The waiting responses, oldest first.
    pub(crate) fn responses(&self) -> impl DoubleEndedIterator<Item = &R> {
        self.waiting.iter().map(|waiting| &waiting.response)
    }

    /// When [`Self::pop`] gives up on the first entry's commit.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|first| first.deadline)
    }

    /// Adds an entry. If the sender waits for each confirmation, the log does not pause before the commit.
    pub(crate) fn push(&mut self, entry: Entry, response: R, log: &SessionLog) {
        let weight = entry.weight();
        self.totals.bytes += weight.bytes;
        self.totals.uncommitted += weight.uncommitted;
        self.totals.overtakable += weight.overtakable;
        self.totals.targeted += weight.targeted;
        let now = Instant::now();
        self.waiting.push_back(Waiting { entry, response, weight, deadline: now + COMMIT_WAIT });
        if self.lockstep.sent(now) && self.awaits_commit() {
            log.skip_pause();
        }
    }

    pub(crate) fn awaits_commit(&mut self) -> bool {
        self.waiting.iter_mut().any(|waiting| waiting.entry.commit().is_some())
    }

    /// Ready when the first entry waits for nothing more.
    pub(crate) fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(Waiting { entry, .. }) = self.waiting.front_mut() else { return Poll::Pending };
        if let Some(commit) = entry.commit() {
            let result = ready!(commit.poll_done(cx));
            entry.finish(result);
        }
        Poll::Ready(())
    }

    /// Removes the first entry, if it is done or overdue. This never waits.
    pub(crate) async fn pop(&mut self) -> Option<(Entry, R)> {
        if poll_fn(|cx| Poll::Ready(self.poll_front(cx))).await.is_pending() {
            let overdue = self.waiting.front_mut().filter(|first| first.deadline <= Instant::now())?;
            overdue.entry.finish(Err(Failure::TimedOut));
        }
        let Waiting { entry, response, weight, .. } = self.waiting.pop_front()?;
        self.totals.bytes -= weight.bytes;
        self.totals.uncommitted -= weight.uncommitted;
        self.totals.overtakable -= weight.overtakable;
        self.totals.targeted -= weight.targeted;
        if self.waiting.is_empty() {
            self.clear();
        } else {
            self.lockstep.confirmed_some();
        }
        Some((entry, response))
    }

    /// Waits until [`Self::pop`] has an entry. Returns `false` if there is none.
    pub(crate) async fn wait(&mut self) -> bool {
        let Some(deadline) = self.deadline() else { return false };
        // A timeout is ignored here, because `pop` reports an overdue entry.
        timeout_at(deadline, poll_fn(|cx| self.poll_front(cx))).await.ok();
        true
    }

    /// Forgets all entries. None of their messages is delivered directly.
    pub(crate) fn clear(&mut self) {
        self.waiting = VecDeque::new();
        self.totals = Weight::default();
        self.lockstep.confirmed_all(Instant::now());
    }
}
