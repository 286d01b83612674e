//! One node's batches on their way through one leader.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use ciqadamq_session_state::{Blob, Change};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::congestion::Congestion;
use super::sequencer::{Queue, submit};
use super::window::Window;
use super::{Group, Leader};
use crate::Changes;
use crate::pipeline::Pipeline;
use crate::protocol::{MemberCall, Reply};
use crate::types::GROUP;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// No batch follows one that has been in flight for this long. A driver that is polled during a stall would start to
/// repeat its proposals.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The batches that this node has sent and not yet applied. Dropping this gives them up.
pub(super) struct Flight<'a> {
    group: &'a Group,
    leader: Leader,
    route: Route<'a>,
    /// The batches without a response, oldest first.
    uncommitted: VecDeque<Sent>,
    /// The batches that precede them.
    committed: VecDeque<Committed>,
    /// The size of both.
    bytes: usize,
    congestion: Congestion,
    /// The window when the last batch was sent.
    window: Window,
}

enum Route<'a> {
    /// This node leads.
    Local(&'a Queue, VecDeque<oneshot::Receiver<u64>>),
    Remote(Pipeline),
}

struct Sent {
    at: Instant,
    /// 0 for a canary.
    bytes: usize,
    /// Whether it has left no room for further bytes.
    has_reached_limit: bool,
}

struct Committed {
    sent: Sent,
    /// The index that this node must apply.
    index: u64,
    deadline: Instant,
}

/// A step of the oldest batch that has not taken it yet.
pub(super) enum Progress {
    Committed,
    Applied,
}

impl<'a> Flight<'a> {
    pub(super) fn new(group: &'a Group, leader: Leader, queue: &'a Queue) -> Self {
        let route = if leader.vote.node == group.config.node {
            Route::Local(queue, VecDeque::new())
        } else {
            Route::Remote(Pipeline::new(PROPOSE_TIMEOUT))
        };
        let (uncommitted, committed, window) = Default::default();
        Self {
            group,
            leader,
            route,
            uncommitted,
            committed,
            bytes: 0,
            congestion: Congestion::new(Instant::now()),
            window,
        }
    }

    /// Whether a batch may follow another that is still in flight.
    pub(super) fn overlaps(&self) -> bool {
        self.window.overlaps()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.uncommitted.is_empty() && self.committed.is_empty()
    }

    /// The size of the oldest batch without a response.
    pub(super) fn oldest_uncommitted(&self) -> Option<usize> {
        self.uncommitted.front().map(|sent| sent.bytes)
    }

    /// The size limit of the next batch, if one may be sent now.
    pub(super) fn room(&self) -> Option<usize> {
        let oldest = self.committed.front().map(|batch| &batch.sent).or(self.uncommitted.front());
        let is_open = match &self.route {
            Route::Local(..) => true,
            Route::Remote(pipeline) => pipeline.is_open(),
        };
        let has_place = self.uncommitted.len() + self.committed.len() < self.window.batches();
        let is_moving = oldest.is_none_or(|sent| sent.at.elapsed() < STALLED_AFTER);
        self.congestion.room(self.bytes).filter(|_| is_open && has_place && is_moving)
    }

    /// The earliest time for the next batch, if that is still to come.
    pub(super) fn next_start(&self) -> Option<Instant> {
        Some(self.uncommitted.back()?.at + self.window.spacing()).filter(|start| Instant::now() < *start)
    }

    /// Sends a batch, if [there is room](Self::room). `None` if that has failed.
    pub(super) fn send(&mut self, batch: Changes) -> Option<()> {
        let now = Instant::now();
        self.window = self.group.window(self.leader.vote.node);
        self.bytes += batch.bytes;
        let has_reached_limit = self.congestion.sent(now, self.bytes);
        self.uncommitted.push_back(Sent { at: now, bytes: batch.bytes, has_reached_limit });
        match &mut self.route {
            Route::Local(queue, indexes) => indexes.push_back(submit(queue, batch)),
            Route::Remote(pipeline) => {
                let encoded = Change::encode_all(GROUP, self.group.replica.version(), &batch.changes).ok()?;
                let link = self.group.link(self.leader.vote.node, self.leader.incarnation);
                pipeline.send(&link, MemberCall::Propose(Blob(encoded.into())), self.window.overlaps()).ok()?;
            }
        }
        Some(())
    }

    /// Waits for the next step, or for ever if nothing is in flight. It is cancel safe.
    ///
    /// `None` if the result of a batch is unknown. The later batches then have no effect, because of their gap.
    pub(super) async fn next(&mut self) -> Option<Progress> {
        let oldest = self.committed.front().map(|batch| (batch.index, batch.deadline));
        let replica = &self.group.replica;
        let applied = async {
            let Some((index, deadline)) = oldest else { return pending().await };
            timeout_at(deadline, replica.reach(index)).await.ok()
        };
        tokio::select! {
            biased;
            applied = applied => {
                applied?;
                let batch = self.committed.pop_front()?;
                self.note_applied(&batch.sent);
                Some(Progress::Applied)
            }
            index = self.route.next_index() => {
                let sent = self.uncommitted.pop_front()?;
                // The leader responds after it has applied the entry, and a canary has no effects.
                let is_done = matches!(self.route, Route::Local(..)) || sent.bytes == 0;
                let index = index.map(|index| if is_done { 0 } else { index })?;
                self.committed.push_back(Committed { sent, index, deadline: Instant::now() + PROPOSE_TIMEOUT });
                Some(Progress::Committed)
            }
        }
    }

    fn note_applied(&mut self, sent: &Sent) {
        let now = Instant::now();
        self.bytes -= sent.bytes;
        if self.overlaps()
            && let Some(own) = self.group.replica.lease.applied()
        {
            let contacts = self.group.contacts.lock();
            let active = contacts.leadership.responses().filter(|response| response.status.is_active);
            let others = active.filter_map(|response| Some((response.asked, response.status.applied?)));
            self.congestion.compare(now, own.index, others);
        }
        let is_late = now - sent.at > self.window.batch_time(matches!(self.route, Route::Local(..)));
        self.congestion.applied(now, is_late, sent.has_reached_limit, self.window);
    }
}

impl Route<'_> {
    /// The index of the entry with the oldest batch. It is cancel safe.
    async fn next_index(&mut self) -> Option<u64> {
        match self {
            Self::Local(_, indexes) => {
                let Some(oldest) = indexes.front_mut() else { return pending().await };
                let index = oldest.await.ok();
                indexes.pop_front();
                index
            }
            Self::Remote(pipeline) => match pipeline.next().await {
                Ok(Reply::Index(index)) => index,
                // The monitor reports an unreachable leader.
                _ => None,
            },
        }
    }
}
