//! Decides whether a leader should step down, and for whom. It reads no clock and takes no lock.

use std::time::Duration;

use ciqadamq_consensus::{Member, Membership, is_quorum};
use ciqadamq_core::NodeId;

use crate::protocol::{Report, SLOW, Status};

/// One append that takes this long counts as a slow disk.
const HUNG_APPEND: Duration = Duration::from_secs(1);
/// An entry that takes this long from its proposal to its effect shows a leader without progress.
pub(super) const STALLED_WRITE: Duration = Duration::from_millis(1500);
/// The others must be this many times faster.
pub(super) const SPEED_RATIO: u32 = 4;

/// Why a leader steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepDown {
    Stopping,
    NotServing,
    Store,
    SlowDisk,
    Stalled,
    Links,
}

impl StepDown {
    pub(crate) const ALL: [Self; 6] =
        [Self::Stopping, Self::NotServing, Self::Store, Self::SlowDisk, Self::Stalled, Self::Links];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::NotServing => "not_serving",
            Self::Store => "store",
            Self::SlowDisk => "slow_disk",
            Self::Stalled => "stalled",
            Self::Links => "links",
        }
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Stopping => "this node is stopping",
            Self::NotServing => "this node cannot serve; /ready has the reason",
            Self::Store => "this node's store is damaged or its checkpoints are behind",
            Self::SlowDisk => "this node's disk is much slower than the others'",
            Self::Stalled => "entries are not being committed through this node",
            Self::Links => "another node is connected to more voters",
        }
    }

    /// How long the reason must hold. The nodes notice that a third has gone at slightly different times.
    pub(super) fn patience(self) -> Duration {
        if self == Self::Links { Duration::from_millis(700) } else { Duration::ZERO }
    }
}

/// The leader's knowledge of itself and the other voters.
pub(super) struct Situation<'a> {
    pub(super) own: &'a Report,
    pub(super) is_stopping: bool,
    pub(super) can_serve: bool,
    pub(super) typical_append: Duration,
    pub(super) running_append: Duration,
    pub(super) running_write: Duration,
    pub(super) members: &'a Membership,
    /// The active voters that follow this leader and respond.
    pub(super) followers: Vec<&'a Status>,
}

impl Situation<'_> {
    /// The reason to step down, and the nodes that would do better.
    pub(super) fn judge(&self) -> Option<(StepDown, Vec<NodeId>)> {
        StepDown::ALL.into_iter().find_map(|reason| {
            let able = self.followers.iter().filter(|status| status.is_able_to_lead(self.members));
            let mut successors: Vec<_> = able.filter(|status| self.would_improve(reason, status)).collect();
            if successors.iter().any(|status| status.is_fit_to_lead(self.members)) {
                successors.retain(|status| status.is_fit_to_lead(self.members));
            }
            (!successors.is_empty()).then(|| (reason, successors.into_iter().map(|status| status.node).collect()))
        })
    }

    fn would_improve(&self, reason: StepDown, successor: &Status) -> bool {
        let Some(report) = &successor.report else { return false };
        let beyond = |time: Duration, limit: Duration| if time >= limit { time } else { Duration::ZERO };
        match reason {
            StepDown::Stopping => self.is_stopping,
            StepDown::NotServing => !self.can_serve,
            StepDown::Store => self.own.is_unable_to_lead,
            StepDown::SlowDisk => {
                let delay = beyond(self.typical_append, SLOW).max(beyond(self.running_append, HUNG_APPEND));
                self.has_faster_quorum(successor.node, report, delay)
            }
            StepDown::Stalled => {
                self.has_faster_quorum(successor.node, report, beyond(self.running_write, STALLED_WRITE))
            }
            StepDown::Links => {
                let voters =
                    |report: &Report| self.members.voter_ids().filter(|id| report.reaches.contains(id)).count();
                let is_fast_enough = report.delay < SLOW.max(self.typical_append * SPEED_RATIO);
                voters(report) > voters(self.own) && is_fast_enough
            }
        }
    }

    /// Whether a successor could commit without this node, and much faster than `delay`.
    fn has_faster_quorum(&self, successor: NodeId, report: &Report, delay: Duration) -> bool {
        let is_faster = |node: NodeId| {
            let status = self.followers.iter().find(|status| status.node == node);
            status.and_then(|status| status.report.as_ref()).is_some_and(|report| report.delay * SPEED_RATIO < delay)
        };
        let helps = |node: NodeId, _: &Member| is_faster(node) && (node == successor || report.reaches.contains(&node));
        is_faster(successor) && is_quorum(self.members, helps)
    }
}
