//! The decisions about who leads a group. They read no clock, take no lock and make no call.
//!
//! openraft's election timer is off. Members exchange a [`Status`] in probes instead, which bypass openraft, so that a
//! slow disk does not look like a dead node. A group feeds the results and the passing time into its [`Leadership`],
//! and [`crate::tasks`] carries out the [`Action`]s.

mod candidacy;
mod conflicts;
mod contacts;
mod divergence;
mod status;
mod succession;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ciqadamq_core::NodeId;

use self::candidacy::Candidacy;
pub(crate) use self::candidacy::Tally;
use self::conflicts::Rival;
pub use self::contacts::{Contact, Response};
pub use self::divergence::{Comparison, contradicts};
pub use self::status::{Delays, Lineage, Own, Resignation, Status, Vote};
pub(crate) use self::succession::Handover;
use self::succession::Tenure;
pub use self::succession::{SPEED_RATIO, StepDown};

/// The longest time between two reviews.
pub const TICK: Duration = Duration::from_millis(100);

/// The time between two reviews, and between two probes of one node, right after the loss of a leader.
pub(crate) const FAILOVER_TICK: Duration = Duration::from_millis(20);

/// Time during which this process was running. Suspicion uses it, so that a paused node does not blame the others.
pub type Uptime = Duration;

/// The intervals and timeouts of a group.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// The time between two probes of one node.
    pub probe: Duration,
    /// A status counts for this long.
    pub silence: Duration,
    /// A node that takes this long for an entry has a slow disk.
    pub slow: Duration,
}

impl Timing {
    /// A node wants no election for this long after it has accepted an append or granted a vote.
    fn support(self) -> Duration {
        self.silence * 2 / 3
    }

    /// A running node probes each other one within this time: a probe that is due waits for a tick, and may be delayed.
    fn probe_overdue(self) -> Duration {
        self.probe + TICK * 3 / 2
    }

    /// The members notice a change of their links within this time of each other.
    fn link_skew(self) -> Duration {
        2 * (self.probe + TICK)
    }
}

/// What a review has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Run a campaign.
    Campaign,
    /// Pass the leadership on.
    HandOver,
    /// This leader has just lost its quorum.
    ReportPartition,
}

/// One node's knowledge of its group. `D` is the part of a status that only the group understands.
pub struct Leadership<D> {
    timing: Timing,
    now: Uptime,
    contacts: BTreeMap<NodeId, Contact<D>>,
    /// When this node last accepted an append or granted a vote.
    supported: Option<Uptime>,
    candidacy: Candidacy,
    tenure: Tenure,
    is_stopping: bool,
    /// `None` before the first review.
    own_node: Option<NodeId>,
    /// Whether a quorum followed this node at the last review.
    is_leading: bool,
    /// When this node last lost its leader or its leadership.
    lost_leader: Option<Uptime>,
    /// Whether this node led or had a leader at the last review.
    has_leader: bool,
    rival: Option<Rival>,
    /// The last leader whose request this node has refused, and when.
    refused_leader: Option<(NodeId, Uptime)>,
}

impl<D> Leadership<D> {
    /// A process that has just started.
    pub fn new(timing: Timing) -> Self {
        Self {
            timing,
            now: Uptime::ZERO,
            contacts: BTreeMap::new(),
            supported: None,
            candidacy: Candidacy::default(),
            tenure: Tenure::default(),
            is_stopping: false,
            own_node: None,
            is_leading: false,
            lost_leader: None,
            has_leader: false,
            rival: None,
            refused_leader: None,
        }
    }

    /// The uptime.
    pub fn now(&self) -> Uptime {
        self.now
    }

    /// Lets time pass. A gap much longer than a [`TICK`] was a pause of this process, and does not count.
    pub(crate) fn advance(&mut self, elapsed: Duration) {
        self.now += elapsed.min(2 * TICK);
    }

    /// Notes that this node has accepted an append or granted a vote.
    pub fn note_support(&mut self) {
        self.supported = Some(self.now);
    }

    /// The time since [`Self::note_support`], or since the start.
    pub fn unsupported_for(&self) -> Duration {
        self.now - self.supported.unwrap_or_default()
    }

    /// Keeps this node from campaigning from now on. Returns `false` if that was so before.
    pub fn stop(&mut self) -> bool {
        !std::mem::replace(&mut self.is_stopping, true)
    }

    /// Fills in the fields of this node's status that follow from its knowledge of the others.
    ///
    /// `gives_up` says whether the group wants to replace a leader that responds to probes.
    pub fn complete(&self, own: &mut Own<D>, gives_up: impl FnOnce(Vote) -> bool) {
        own.status.reaches = self.reached();
        own.status.agreed = self.agreements();
        own.status.delay = own.status.delay.max(self.remembered_delay());
        own.status.is_unable_to_lead |= self.is_stopping || !own.can_serve;
        if !own.status.is_active {
            return;
        }
        own.status.is_leading = own.is_leader && self.resignation(own.status.vote).is_none() && self.is_followed(own);
        if own.status.is_leading {
            return;
        }
        let lacks_leader = match self.leader(&own.status) {
            Some(leader) => gives_up(leader.vote),
            None => !self.supports(own.status.vote.node),
        };
        own.status.wants_election = lacks_leader && !self.candidacy.is_running && self.required_log(own).is_some();
        // openraft lets no leader campaign.
        own.status.is_unable_to_lead |= own.is_leader;
    }

    /// Draws the conclusions from the latest responses. Call it after each, and at least once in a [`TICK`].
    pub(crate) fn review(&mut self, own: &Own<D>) -> Option<Action> {
        self.own_node = Some(own.status.node);
        self.is_leading = own.status.is_leading;
        let has_leader = self.is_leading || self.leader(&own.status).is_some();
        if std::mem::replace(&mut self.has_leader, has_leader) && !has_leader {
            self.lost_leader = Some(self.now);
        }
        let as_leader = self.review_tenure(own);
        let as_candidate = self.review_candidacy(own);
        as_leader.or(as_candidate)
    }

    /// Whether this node has just lost its leader, and has found no other yet.
    pub(crate) fn is_failing_over(&self) -> bool {
        !self.has_leader && self.lost_leader.is_some_and(|at| self.now - at < self.timing.silence)
    }

    /// Whether this node still waits for the node that has its vote, although no response shows that node as the leader.
    fn supports(&self, node: NodeId) -> bool {
        let was_supported_within = |time| self.supported.is_some() && self.unsupported_for() <= time;
        match self.contacts.get(&node).filter(|contact| contact.is_refusing()) {
            Some(contact) if contact.has_ended => was_supported_within(TICK),
            // It still calls, so a firewall rejects this node's calls. It gets the time that a silent leader gets.
            Some(contact) if self.supported.is_some() && self.is_recent(contact.responded) => true,
            _ => was_supported_within(self.timing.support()),
        }
    }
}
