//! What this node knows of the others: the leadership, and the leases that follow from it.

use std::collections::BTreeMap;
use std::time::Duration;

use ciqadamq_consensus::leadership::{Leadership, Timing, Uptime};
use ciqadamq_consensus::{Incarnation, Member, Membership, is_quorum};
use ciqadamq_core::NodeId;
use ciqadamq_session_state::Process;
use tokio::time::Instant;

use super::lag::Timeline;
use super::watchdog::Watchdog;
use crate::digests::Digest;
use crate::status::{Details, Status};
use crate::types::Vote;

/// A node that is silent for this long is marked down.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(3);
pub(super) const TIMING: Timing = Timing {
    probe: Duration::from_millis(250),
    silence: Duration::from_millis(1200),
    slow: Duration::from_millis(100),
};

pub(super) struct Contacts {
    pub(super) leadership: Leadership<Details>,
    /// The leader whose append this node accepted last.
    pub(super) last_appender: Option<Vote>,
    /// This node's vote and the time since which a quorum has confirmed it as leader without a break.
    pub(super) confirmed_since: Option<(Vote, Uptime)>,
    /// Whether this node could write entries if it became the leader.
    pub(super) can_serve: bool,
    pub(super) watchdog: Watchdog,
    /// Each node's digest at an index that this node has not reached.
    pub(super) digests_ahead: BTreeMap<NodeId, (Incarnation, Digest)>,
    /// The last index that each node has reported as applied. Unlike the node's response, the index is kept while the
    /// node is down.
    pub(super) last_applied: BTreeMap<NodeId, (Incarnation, u64)>,
    /// This node's own progress, with which the others' is compared.
    pub(super) timeline: Timeline,
    /// The last lease request of each process.
    pub(super) requests: BTreeMap<Process, Uptime>,
    /// The processes whose `NodeDown` is being written. They get no lease.
    pub(super) marking_down: Vec<Process>,
}

impl Contacts {
    pub(super) fn new() -> Self {
        Self {
            leadership: Leadership::new(TIMING),
            last_appender: None,
            confirmed_since: None,
            can_serve: false,
            watchdog: Watchdog::default(),
            digests_ahead: BTreeMap::new(),
            last_applied: BTreeMap::new(),
            timeline: Timeline::default(),
            requests: BTreeMap::new(),
            marking_down: Vec::new(),
        }
    }

    pub(super) fn note_applied(&mut self) {
        let statuses = self.leadership.responses().map(|response| &response.status);
        self.last_applied
            .extend(statuses.filter_map(|status| Some((status.node, (status.incarnation, status.applied?)))));
    }

    /// The latest time at which `leader` was certainly not replaced: a quorum reported no higher vote after it.
    /// `own` was read after `now`.
    pub(super) fn confirmed_at(
        &self,
        own: &Status,
        now: Instant,
        leader: &Status,
        members: &Membership,
    ) -> Option<Instant> {
        let report = |node: NodeId| match self.leadership.contact(node) {
            _ if node == own.node => Some((own, now)),
            contact => contact?.response.as_ref().map(|response| (&response.status, response.asked)),
        };
        let confirmed = |node: NodeId, member: &Member| {
            let (status, asked) = report(node)?;
            let is_member = status.incarnation == member.incarnation && self.leadership.conflict(node).is_none();
            (status.is_active && is_member && status.vote <= leader.vote).then_some(asked)
        };
        let times = members.nodes().filter_map(|(node, member)| confirmed(*node, member));
        let latest =
            times.filter(|time| is_quorum(members, |node, member| confirmed(node, member) >= Some(*time))).max()?;
        Some(latest.min(report(leader.node)?.1))
    }
}
