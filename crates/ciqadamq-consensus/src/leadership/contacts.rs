//! What this node has heard from the others, and when it asks them again.

use std::collections::BTreeSet;
use std::time::Duration;

use ciqadamq_core::{NodeId, PeerError};
use tokio::time::Instant;

use super::{Comparison, FAILOVER_TICK, Leadership, Own, Status, Uptime, Vote};
use crate::{Membership, is_quorum};

/// The time between two probes while the node looks for a leader.
const SEARCH_AFTER: Duration = Duration::from_millis(50);

/// The knowledge of one other node.
pub struct Contact<D> {
    /// The last response, unless the node has refused a probe since.
    pub response: Option<Response<D>>,
    /// When that arrived.
    pub responded: Uptime,
    /// Since when it has refused connections or reported a fault.
    pub absent_since: Option<Uptime>,
    pub(super) comparison: Comparison,
    /// An index at which that response contradicts a commit of this node.
    pub(super) conflict: Option<u64>,
    /// Its members, if it leads in a conflict and they have changed later than this node's.
    pub(super) later_members: Option<Membership>,
    /// The higher vote with which it has refused this leader, and when it first did.
    pub(super) higher_vote: Option<(Vote, Instant)>,
    /// When it last probed this node.
    called: Option<(Uptime, Instant)>,
    /// It has refused a probe while its own was overdue, as a node does whose process has ended.
    pub(super) has_ended: bool,
    /// When the last probe was sent, and when the last one that has ended was sent.
    probed: Option<Instant>,
    completed: Option<Instant>,
}

/// The response to a probe. Its times are real ones, because leases use them.
pub struct Response<D> {
    /// The content.
    pub status: Status<D>,
    /// When the probe was sent.
    pub asked: Instant,
    /// When the response arrived.
    pub received: Instant,
}

impl<D> Default for Contact<D> {
    fn default() -> Self {
        Self {
            response: None,
            responded: Uptime::ZERO,
            absent_since: None,
            comparison: Comparison::default(),
            conflict: None,
            later_members: None,
            higher_vote: None,
            called: None,
            has_ended: false,
            probed: None,
            completed: None,
        }
    }
}

impl<D> Contact<D> {
    /// Whether it has refused a probe, and has not responded since.
    pub(super) fn is_refusing(&self) -> bool {
        self.response.is_none() && self.absent_since.is_some()
    }
}

impl<D> Leadership<D> {
    /// Those of `nodes` to probe at this time. A probe that gets no response does not delay the next one for long, so
    /// that a link that works again is noticed at once.
    pub(crate) fn due_probes(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        is_urgent: bool,
        at: Instant,
    ) -> Vec<NodeId> {
        let idle_pause = match is_urgent {
            _ if self.is_failing_over() => FAILOVER_TICK,
            true => SEARCH_AFTER,
            false => self.timing.probe,
        };
        let mut due = Vec::new();
        for node in nodes.into_iter().chain(self.refused_leader()) {
            let contact = self.contacts.entry(node).or_default();
            let is_idle = contact.completed >= contact.probed;
            let pause = if is_idle { idle_pause } else { self.timing.probe };
            if contact.probed.is_none_or(|probed| at - probed >= pause) {
                contact.probed = Some(at);
                due.push(node);
            }
        }
        due
    }

    /// Makes a probe of every node due.
    pub fn hurry_probes(&mut self) {
        for contact in self.contacts.values_mut() {
            contact.probed = None;
        }
    }

    /// Records the result of the probe that was sent at `asked`, unless a later probe has overtaken it.
    pub fn record(&mut self, node: NodeId, asked: Instant, received: Instant, result: Result<Status<D>, PeerError>) {
        let contact = self.contacts.entry(node).or_default();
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
                contact.response = Some(Response { status, asked, received });
                contact.responded = self.now;
            }
            Err(PeerError::Unreachable(_) | PeerError::Refused(_)) => {
                contact.response = None;
                contact.has_ended = contact.called.is_none_or(|(_, at)| received - at > self.timing.probe_overdue());
                contact.absent_since = absent_since;
            }
            Err(_) => {}
        }
    }

    /// Notes that another node has probed this one.
    pub fn note_call(&mut self, node: NodeId, at: Instant) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.called = Some((self.now, at));
            contact.has_ended = false;
        }
    }

    /// `None` if the node was never probed.
    pub fn contact(&self, node: NodeId) -> Option<&Contact<D>> {
        self.contacts.get(&node)
    }

    /// The last responses, however old.
    pub fn responses(&self) -> impl Iterator<Item = &Response<D>> {
        self.contacts.values().filter_map(|contact| contact.response.as_ref())
    }

    /// The last response of a node, unless it has fallen silent.
    pub fn recent_response(&self, node: NodeId) -> Option<&Response<D>> {
        let contact = self.contacts.get(&node)?;
        contact.response.as_ref().filter(|_| self.is_recent(contact.responded))
    }

    /// The status in that response.
    pub fn recent(&self, node: NodeId) -> Option<&Status<D>> {
        self.recent_response(node).map(|response| &response.status)
    }

    /// The recent status of a node, if it has the store that the membership names.
    pub fn member(&self, node: NodeId, members: &Membership) -> Option<&Status<D>> {
        let member = members.get_node(&node)?;
        self.recent(node).filter(|status| status.incarnation == member.incarnation)
    }

    /// Whether a quorum responds to this node.
    pub fn hears_quorum(&self, own: &Own<D>) -> bool {
        is_quorum(&own.members, |node, _| node == own.status.node || self.member(node, &own.members).is_some())
    }

    /// The other node that leads this node's group, unless it has another history.
    pub fn leader(&self, own: &Status<D>) -> Option<&Status<D>> {
        let all = self.contacts.keys().filter_map(|node| self.recent(*node));
        let leaders =
            all.filter(|status| status.is_leading && status.lineage == own.lineage && status.vote >= own.vote);
        leaders.filter(|status| self.conflict(status.node).is_none()).max_by_key(|status| status.vote)
    }

    /// The recent statuses of the other voters.
    pub(super) fn voters<'a>(&'a self, members: &'a Membership) -> impl Iterator<Item = &'a Status<D>> {
        members.voter_ids().filter_map(|node| self.member(node, members))
    }

    /// Those of them that are in no conflict with this node.
    pub(super) fn allies<'a>(&'a self, members: &'a Membership) -> impl Iterator<Item = &'a Status<D>> {
        self.voters(members).filter(|status| self.conflict(status.node).is_none())
    }

    /// Those of them that are active, and have no higher vote than this node.
    pub(super) fn followers<'a>(&'a self, own: &'a Own<D>) -> impl Iterator<Item = &'a Status<D>> {
        self.allies(&own.members).filter(|status| status.is_active && status.vote <= own.status.vote)
    }

    /// Whether a quorum follows this leader. Otherwise it lets the others elect a new one.
    pub(super) fn is_followed(&self, own: &Own<D>) -> bool {
        let follows = |node| self.followers(own).any(|status| status.node == node);
        is_quorum(&own.members, |node, _| node == own.status.node || follows(node))
    }

    /// The nodes that this one can call and that can call it.
    pub(super) fn reached(&self) -> BTreeSet<NodeId> {
        let has_called = |contact: &Contact<D>| contact.called.is_some_and(|(at, _)| self.is_recent(at));
        let both_ways =
            self.contacts.iter().filter(|(node, contact)| has_called(contact) && self.recent(**node).is_some());
        both_ways.map(|(node, _)| *node).collect()
    }

    pub(super) fn is_recent(&self, at: Uptime) -> bool {
        self.now - at < self.timing.silence
    }
}
