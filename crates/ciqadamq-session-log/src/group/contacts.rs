//! What this node has heard from the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_consensus::{Member, Membership, is_quorum};
use ciqadamq_core::{NodeId, PeerError};
use ciqadamq_session_state::Process;
use tokio::time::Instant;

use super::divergence::Comparison;
use super::election::Candidacy;
use super::watchdog::Watchdog;
use crate::protocol::Status;
use crate::types::Vote;

/// A node that is silent for this long is marked down.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(3);
/// A leader that is silent for this long is replaced.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1200);

/// Time during which this process was running. Suspicion uses it, so that a paused node does not blame the others.
/// Leases use real time.
pub(super) type Uptime = Duration;

#[derive(Default)]
pub(super) struct Contacts {
    pub(super) now: Uptime,
    pub(super) peers: BTreeMap<NodeId, Contact>,
    /// When this node last accepted an append or granted a vote.
    pub(super) supported: Option<Instant>,
    /// The leader whose append this node accepted last.
    pub(super) last_appender: Option<Vote>,
    /// This node's vote and the time since which a quorum has confirmed it as leader without a break.
    pub(super) confirmed_since: Option<(Vote, Uptime)>,
    /// openraft regards this node as the leader.
    pub(super) is_leader: bool,
    /// This node has asked another to take over.
    pub(super) has_resigned: bool,
    /// When this node last stepped down for lack of progress.
    pub(super) stalled: Option<Uptime>,
    /// This node would write entries if it led.
    pub(super) can_serve: bool,
    pub(super) candidacy: Candidacy,
    pub(super) watchdog: Watchdog,
    /// The last lease request of each process.
    pub(super) requests: BTreeMap<Process, Uptime>,
    /// The processes whose `NodeDown` is being written. They get no lease.
    pub(super) marking_down: Vec<Process>,
}

#[derive(Default)]
pub(super) struct Contact {
    pub(super) response: Option<Response>,
    pub(super) responded: Uptime,
    /// When it last probed this node.
    pub(super) called: Option<Uptime>,
    /// Since when it has refused connections or reported a fault.
    pub(super) absent_since: Option<Uptime>,
    /// When the last probe was sent, and when the last one that has ended was sent.
    pub(super) probed: Option<Instant>,
    pub(super) completed: Option<Instant>,
    pub(super) comparison: Comparison,
}

/// The response to a probe.
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) asked: Instant,
    pub(super) received: Instant,
}

impl Contacts {
    /// Records the result of the probe that was sent at `asked`, unless a later probe has overtaken it.
    pub(super) fn record(&mut self, node: NodeId, asked: Instant, result: Result<Status, PeerError>) {
        let contact = self.peers.entry(node).or_default();
        if contact.completed > Some(asked) {
            return;
        }
        contact.completed = Some(asked);
        let absent_since = contact.absent_since.take().or(Some(self.now));
        match result {
            Ok(status) => {
                if contact.response.as_ref().is_none_or(|last| last.status.incarnation != status.incarnation) {
                    contact.comparison = Comparison::default();
                }
                contact.absent_since = absent_since.filter(|_| !status.is_active);
                contact.response = Some(Response { status, asked, received: Instant::now() });
                contact.responded = self.now;
            }
            Err(PeerError::Unreachable(_) | PeerError::Refused(_)) => {
                contact.response = None;
                contact.absent_since = absent_since;
            }
            Err(_) => {}
        }
    }

    pub(super) fn recent_response(&self, node: NodeId) -> Option<&Response> {
        self.peers.get(&node).filter(|contact| self.now - contact.responded < LEADER_TIMEOUT)?.response.as_ref()
    }

    pub(super) fn recent(&self, node: NodeId) -> Option<&Status> {
        self.recent_response(node).map(|response| &response.status)
    }

    /// The recent status of a node, if it has the store that the membership names.
    pub(super) fn voter(&self, node: NodeId, members: &Membership) -> Option<&Status> {
        let member = members.get_node(&node)?;
        self.recent(node).filter(|status| status.incarnation == member.incarnation)
    }

    /// The nodes that this one can call and that can call it.
    pub(super) fn reached(&self) -> BTreeSet<NodeId> {
        let has_called = |contact: &Contact| contact.called.is_some_and(|at| self.now - at < LEADER_TIMEOUT);
        let both_ways =
            self.peers.iter().filter(|(node, contact)| has_called(contact) && self.recent(**node).is_some());
        both_ways.map(|(node, _)| *node).collect()
    }

    /// Whether a leader with this status lacks a quorum of followers. It then lets the others elect a new one.
    pub(super) fn is_isolated(&self, own: &Status, members: &Membership) -> bool {
        let follows = |status: &Status| status.is_active && status.vote <= own.vote;
        !is_quorum(members, |node, _| node == own.node || self.voter(node, members).is_some_and(follows))
    }

    /// The other node that leads this node's group.
    pub(super) fn leader(&self, own: &Status) -> Option<&Status> {
        let all = self.peers.keys().filter_map(|node| self.recent(*node));
        let leaders =
            all.filter(|status| status.leading.is_some() && status.lineage == own.lineage && status.vote >= own.vote);
        leaders.max_by_key(|status| status.vote)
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
        let report = |node: NodeId| match self.peers.get(&node) {
            _ if node == own.node => Some((own, now)),
            contact => contact?.response.as_ref().map(|response| (&response.status, response.asked)),
        };
        let confirmed = |node: NodeId, member: &Member| {
            let (status, asked) = report(node)?;
            (status.is_active && status.incarnation == member.incarnation && status.vote <= leader.vote)
                .then_some(asked)
        };
        let times = members.nodes().filter_map(|(node, member)| confirmed(*node, member));
        let latest =
            times.filter(|time| is_quorum(members, |node, member| confirmed(node, member) >= Some(*time))).max()?;
        Some(latest.min(report(leader.node)?.1))
    }
}
