//! What members tell each other about themselves, and what this node has heard. No I/O, and the caller gives the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ciqadamq_core::{NodeId, Revision};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::types::{Incarnation, Reign};
use super::wire::Position;
use crate::digest::Digest;

/// One member's report. A probe carries one in each direction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Distinguishes the processes of one node.
    pub(crate) boot: u64,
    /// The commits of its log when the process started.
    pub(crate) writes_at_boot: u64,
    /// The commits of its log so far. The count never falls, unless the disk forgets.
    pub(crate) writes: u64,
    /// Its last entry.
    pub(crate) last: Option<Position>,
    /// The term and node of its vote.
    pub(crate) vote: Option<Reign>,
    /// It leads, or has heard from a leader lately.
    pub(crate) has_leader: bool,
    /// It would stand in an election.
    pub(crate) stands: bool,
    /// Its disk has room for entries.
    pub(crate) has_space: bool,
    /// How long its writes take.
    pub(crate) disk_delay: Duration,
    /// Set while it gives up its leadership.
    pub(crate) resignation: Option<Resignation>,
    /// The voters that it can call and that can call it.
    pub(crate) linked: BTreeSet<NodeId>,
    /// The members whose users were the same as its own at the last comparison.
    pub(crate) agrees_with: BTreeSet<NodeId>,
    /// Its users after the last applied entry. `None` if it knows them to be wrong.
    pub(crate) state: Option<StateAt>,
}

/// The response to a probe.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) status: Status,
    /// The responder's users at the caller's last applied entry, if it remembers them.
    pub(crate) earlier: Option<StateAt>,
    /// The caller is a member as far as the responder knows, so the responder probes it too.
    pub(crate) knows_caller: bool,
    /// An earlier process of the caller had more commits than the present one started with.
    pub(crate) caller_forgot: bool,
}

/// A leader's notice that it no longer replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resignation {
    pub(crate) reign: Reign,
    /// The voter that should stand first.
    pub(crate) successor: Option<NodeId>,
}

/// The users after one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateAt {
    pub(crate) entry: Position,
    pub(crate) revision: Revision,
    pub(crate) digest: Digest,
}

/// What this node knows of another member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peer {
    pub(crate) incarnation: Incarnation,
    /// Its latest status, and when that arrived. `None` for version 2.1.
    pub(crate) status: Option<(Status, Instant)>,
    /// When it last refused a status request, as version 2.1 does.
    pub(crate) refused_at: Option<Instant>,
    /// The last entry of a version 2.1 node, as of the last response. It is requested only while there is no leader.
    pub(crate) old_version_last: Option<Option<Position>>,
    /// When it last responded to a probe.
    pub(crate) responded_at: Option<Instant>,
    /// When a probe last failed.
    pub(crate) failed_at: Option<Instant>,
    /// When its last probe arrived. A member that is not expected to probe counts as calling whenever it responds.
    pub(crate) called_at: Option<Instant>,
    /// Whether its users were the same as this node's at the last comparison.
    pub(crate) is_same: Option<bool>,
    /// The boot that started with fewer commits than an earlier one had.
    pub(crate) forgetful_boot: Option<u64>,
    /// Its latest boot, and the most commits that it reported.
    writes: Option<(u64, u64)>,
}

impl Peer {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, ..Self::default() }
    }

    /// Takes a status from a request or a response.
    pub(crate) fn note(&mut self, status: Status, now: Instant) {
        let most = match self.writes {
            Some((boot, writes)) if boot == status.boot => writes.max(status.writes),
            Some((_, writes)) => {
                self.is_same = None;
                self.forgetful_boot = (status.writes_at_boot < writes).then_some(status.boot);
                status.writes
            }
            None => status.writes,
        };
        self.writes = Some((status.boot, most));
        if status.state.is_none() {
            self.is_same = None;
        }
        self.refused_at = None;
        self.status = Some((status, now));
    }

    /// Notes that it runs version 2.1.
    pub(crate) fn note_refusal(&mut self, now: Instant) {
        self.refused_at = Some(now);
        self.status = None;
        self.is_same = None;
    }
}

/// The other members at one moment.
pub(crate) struct Survey {
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) now: Instant,
    /// Anything older counts as silence.
    pub(crate) patience: Duration,
}

impl Survey {
    /// Whether this node can call a member.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| self.is_recent(peer.responded_at))
    }

    /// Whether calls succeed in both directions.
    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        self.reaches(node) && self.is_recent(self.peers[&node].called_at)
    }

    /// A member's recent status.
    pub(crate) fn status(&self, node: NodeId) -> Option<&Status> {
        let (status, at) = self.peers.get(&node)?.status.as_ref()?;
        self.is_recent(Some(*at)).then_some(status)
    }

    /// The last entry of a member that responds.
    pub(crate) fn last(&self, node: NodeId) -> Option<Option<Position>> {
        let peer = self.peers.get(&node).filter(|_| self.reaches(node))?;
        peer.status.as_ref().map(|(status, _)| status.last).or(peer.old_version_last)
    }

    fn is_recent(&self, at: Option<Instant>) -> bool {
        at.is_some_and(|at| self.now.saturating_duration_since(at) < self.patience)
    }
}
