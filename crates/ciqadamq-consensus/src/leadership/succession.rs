//! Decides whether a leader should step down, and for whom.

use std::time::Duration;

use ciqadamq_core::NodeId;

use super::{Action, Leadership, Own, Resignation, Status, Uptime, Vote};
use crate::is_quorum;

/// A successor must be this many times faster. Nodes on one overloaded disk would otherwise take turns.
pub const SPEED_RATIO: u32 = 4;
/// One append that takes this long counts as a slow disk.
const HUNG_APPEND: Duration = Duration::from_secs(1);
/// An entry that takes this long from its proposal to its effect shows a leader without progress.
const STALLED_WRITE: Duration = Duration::from_millis(1500);
const STALL_REMEMBERED: Duration = Duration::from_secs(60);
/// The pause after a handover. It doubles while attempts fail, up to this many times.
const PAUSE: Duration = Duration::from_millis(500);
const DOUBLINGS_MAX: u32 = 5;

/// Why a leader steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepDown {
    /// The node is stopping.
    Stopping,
    /// It would write no entries.
    NotServing,
    /// Its store is damaged, full or behind.
    Store,
    /// Its disk is much slower than the successor's.
    SlowDisk,
    /// Its entries take no effect.
    Stalled,
    /// Another node is connected to more voters.
    Links,
}

impl StepDown {
    /// In the order of their precedence.
    pub const ALL: [Self; 6] =
        [Self::Stopping, Self::NotServing, Self::Store, Self::SlowDisk, Self::Stalled, Self::Links];
}

/// A decision to step down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Handover {
    /// The reason.
    pub reason: StepDown,
    /// The nodes that would do better.
    pub successors: Vec<NodeId>,
}

/// This node's time as the leader.
#[derive(Default)]
pub(super) struct Tenure {
    /// The reason to step down, and since when it has held.
    trouble: Option<(StepDown, Uptime)>,
    /// The attempts since the trouble began.
    attempts: u32,
    not_before: Uptime,
    is_handing_over: bool,
    resignation: Option<Resignation>,
    /// When this node last stepped down for lack of progress.
    stalled: Option<Uptime>,
    /// Since when no quorum has responded, and the vote of this leader once that has lasted.
    unheard_since: Option<Uptime>,
    partitioned: Option<Vote>,
}

impl<D> Leadership<D> {
    /// Whether this leader must take no proposals.
    pub fn is_handing_over(&self) -> bool {
        self.tenure.is_handing_over
    }

    /// `Some` while the leader with this vote waits for a successor, or no quorum responds to it.
    pub fn resignation(&self, vote: Vote) -> Option<Resignation> {
        let partition = self.tenure.partitioned.map(|vote| Resignation { vote, successor: None });
        self.tenure.resignation.or(partition).filter(|resignation| resignation.vote == vote)
    }

    /// Stops the proposals, if this leader has a reason to step down.
    pub(crate) fn begin_handover(&mut self, own: &Own<D>) -> Option<Handover> {
        let handover = self.judge(own)?;
        self.tenure.is_handing_over = true;
        Some(handover)
    }

    /// Whether the pause after the last handover is over.
    pub(crate) fn may_hand_over(&self) -> bool {
        !self.tenure.is_handing_over && self.now >= self.tenure.not_before
    }

    pub(crate) fn resign(&mut self, vote: Vote, reason: StepDown, successor: NodeId) {
        self.tenure.resignation = Some(Resignation { vote, successor: Some(successor) });
        if reason == StepDown::Stalled {
            self.tenure.stalled = Some(self.now);
        }
        self.hurry_probes();
    }

    /// Lets this node write and announce itself again, if it still leads.
    pub(crate) fn end_handover(&mut self) {
        let tenure = &mut self.tenure;
        tenure.is_handing_over = false;
        tenure.resignation = None;
        tenure.not_before = self.now + PAUSE * (1 << tenure.attempts.min(DOUBLINGS_MAX));
        tenure.attempts = tenure.attempts.saturating_add(1);
    }

    /// The delay that a node reports for a while after it has stalled as the leader. If the cause was a load on all
    /// nodes, its successor then finds no faster quorum, and the leadership does not go round.
    pub(super) fn remembered_delay(&self) -> Duration {
        let is_recent = self.tenure.stalled.is_some_and(|at| self.now - at < STALL_REMEMBERED);
        if is_recent { STALLED_WRITE } else { Duration::ZERO }
    }

    pub(super) fn review_tenure(&mut self, own: &Own<D>) -> Option<Action> {
        if self.notice_partition(own) {
            return Some(Action::ReportPartition);
        }
        if !self.may_hand_over() {
            return None;
        }
        let Some(Handover { reason, .. }) = self.judge(own) else {
            self.tenure.trouble = None;
            self.tenure.attempts = 0;
            return None;
        };
        self.tenure.trouble.take_if(|(earlier, _)| *earlier != reason);
        let (_, since) = *self.tenure.trouble.get_or_insert((reason, self.now));
        let patience = if reason == StepDown::Links { self.timing.link_skew() } else { Duration::ZERO };
        (self.now - since >= patience).then_some(Action::HandOver)
    }

    /// Returns `true` once for each partition of this leader.
    fn notice_partition(&mut self, own: &Own<D>) -> bool {
        if !own.is_leader || self.hears_quorum(own) {
            self.tenure.unheard_since = None;
            self.tenure.partitioned = None;
            return false;
        }
        // A new voter has not been probed yet.
        let since = *self.tenure.unheard_since.get_or_insert(self.now);
        self.now - since > self.timing.probe && self.tenure.partitioned.replace(own.status.vote).is_none()
    }

    fn judge(&self, own: &Own<D>) -> Option<Handover> {
        if !own.status.is_leading {
            return None;
        }
        let is_fit = |status: &&Status<D>| status.is_fit_to_lead(&own.members, self.timing.slow);
        StepDown::ALL.into_iter().find_map(|reason| {
            let able = self.followers(own).filter(|status| status.is_able_to_lead(&own.members));
            let mut successors: Vec<_> = able.filter(|status| self.would_improve(own, reason, status)).collect();
            if successors.iter().any(is_fit) {
                successors.retain(is_fit);
            }
            let successors: Vec<_> = successors.into_iter().map(|status| status.node).collect();
            (!successors.is_empty()).then_some(Handover { reason, successors })
        })
    }

    fn would_improve(&self, own: &Own<D>, reason: StepDown, successor: &Status<D>) -> bool {
        let delays = own.delays;
        let beyond = |time: Duration, limit: Duration| if time >= limit { time } else { Duration::ZERO };
        match reason {
            StepDown::Stopping => self.is_stopping,
            StepDown::NotServing => !own.can_serve,
            StepDown::Store => own.status.is_unable_to_lead,
            StepDown::SlowDisk => {
                let typical = beyond(delays.typical_append, self.timing.slow);
                let delay = typical.max(beyond(delays.running_append, HUNG_APPEND));
                // Without a faster quorum the successor needs this node's vote, which a running write would hold up.
                self.has_faster_quorum(own, successor, delay) || (is_faster(successor, delay) && !delays.is_busy)
            }
            StepDown::Stalled => self.has_faster_quorum(own, successor, beyond(delays.running_write, STALLED_WRITE)),
            StepDown::Links => {
                let voters =
                    |status: &Status<D>| own.members.voter_ids().filter(|id| status.reaches.contains(id)).count();
                let is_fast_enough = successor.delay < self.timing.slow.max(delays.typical_append * SPEED_RATIO);
                voters(successor) > voters(&own.status) && is_fast_enough
            }
        }
    }

    /// Whether a successor could commit without this node, and much faster than `delay`.
    fn has_faster_quorum(&self, own: &Own<D>, successor: &Status<D>, delay: Duration) -> bool {
        let helps = |node: NodeId| {
            let follower = self.followers(own).find(|status| status.node == node);
            follower.is_some_and(|status| is_faster(status, delay))
                && (node == successor.node || successor.reaches.contains(&node))
        };
        is_faster(successor, delay) && is_quorum(&own.members, |node, _| helps(node))
    }
}

fn is_faster<D>(status: &Status<D>, delay: Duration) -> bool {
    status.delay * SPEED_RATIO < delay
}
