//! Exchanges statuses with the other members, and tells a member whose disk has forgotten something.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_consensus::leadership::{self, Action, Leadership, TICK};
use ciqadamq_consensus::runtime::random;
use ciqadamq_consensus::tasks::{Host as _, Monitor, request_campaign};
use ciqadamq_core::{NodeId, PeerError};
use openraft::LogId;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::Instant;

use super::events::Cause;
use super::host::Own;
use super::node::Node;
use super::not_ready::Forgotten;
use super::status::{Report, Status};
use super::types::{Call, Incarnation, Reply};
use super::{comparison, identity};

/// Probes are more frequent for this long after the loss of the leader.
const SEARCH_FOR: Duration = Duration::from_secs(5);

pub(crate) struct Probes {
    boot: u64,
    writes_at_boot: u64,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// A quorum has had the chance to tell this process that its disk forgot something.
    is_vetted: AtomicBool,
    /// A member has said so. It repeats that for as long as this process runs.
    was_told: AtomicBool,
    /// When the free space was last measured, and whether it was enough.
    space: Mutex<Option<(Instant, bool)>>,
    /// The last node that has sent entries or a snapshot. It may have become a member after this node's last entry.
    leader: Mutex<Option<(NodeId, Incarnation)>>,
}

/// What this node remembers of another member's store.
#[derive(Default)]
struct Peer {
    incarnation: Incarnation,
    /// Its latest boot, and the most commits that it reported.
    writes: Option<(u64, u64)>,
    /// The boot that started with fewer commits than an earlier one had.
    forgetful_boot: Option<u64>,
    /// The boot that has said that it serves no more reads, until another boot is heard of.
    departed_boot: Option<u64>,
}

impl Probes {
    pub(crate) fn new(writes_at_boot: u64) -> Self {
        Self {
            boot: random(),
            writes_at_boot,
            peers: Mutex::default(),
            is_vetted: AtomicBool::new(false),
            was_told: AtomicBool::new(false),
            space: Mutex::default(),
            leader: Mutex::default(),
        }
    }

    pub(super) fn boot(&self) -> u64 {
        self.boot
    }

    /// Notes that a member's process stops. A notice that its next process has overtaken has no effect.
    pub(super) fn note_departure(&self, member: (NodeId, Incarnation), boot: u64) {
        let mut peer = self.peer(member);
        if peer.writes.is_none_or(|(latest, _)| latest == boot) {
            peer.departed_boot = Some(boot);
        }
    }

    pub(super) fn note_return(&self, member: (NodeId, Incarnation)) {
        if self.has_departed(member) {
            self.peer(member).departed_boot = None;
        }
    }

    pub(super) fn has_departed(&self, (id, incarnation): (NodeId, Incarnation)) -> bool {
        self.peers.lock().get(&id).is_some_and(|peer| peer.incarnation == incarnation && peer.departed_boot.is_some())
    }

    pub(super) fn note_leader(&self, leader: (NodeId, Incarnation)) {
        *self.leader.lock() = Some(leader);
    }

    /// Whether a quorum has responded to this process, so that it would know by now if its disk had been rewound.
    pub(super) fn is_vetted(&self, leadership: &Leadership<()>, own: &Own) -> bool {
        let hears_quorum = leadership.hears_quorum(own);
        // While the cluster forms, there is nothing to forget.
        let is_forming = own.members.voter_ids().next().is_none();
        self.is_vetted.fetch_or(hears_quorum, Ordering::AcqRel) || hears_quorum || is_forming
    }

    /// Stops telling members that they have forgotten writes, which belong to a history that this node discards.
    pub(super) fn forget_writes(&self) {
        self.peers.lock().clear();
    }

    fn peer(&self, (id, incarnation): (NodeId, Incarnation)) -> MappedMutexGuard<'_, Peer> {
        let mut peer = MutexGuard::map(self.peers.lock(), |peers| peers.entry(id).or_default());
        if peer.incarnation != incarnation {
            *peer = Peer { incarnation, ..Peer::default() };
        }
        peer
    }
}

impl Peer {
    /// Returns whether the status is the first of a new process.
    fn note(&mut self, status: &Status) -> bool {
        self.departed_boot = self.departed_boot.filter(|boot| *boot == status.boot);
        match self.writes.replace((status.boot, status.writes)) {
            Some((boot, writes)) if boot == status.boot => self.writes = Some((boot, writes.max(status.writes))),
            Some((_, writes)) => {
                self.forgetful_boot = (status.writes_at_boot < writes).then_some(status.boot);
                return true;
            }
            None => {}
        }
        false
    }
}

impl Node {
    /// How long a member has not responded to probes.
    pub(crate) fn silent_for(&self, node: NodeId) -> Duration {
        let leadership = self.leadership();
        let contact = leadership.contact(node).filter(|contact| contact.response.is_some());
        contact.map_or(Duration::ZERO, |contact| leadership.now() - contact.responded)
    }

    /// Whether the disk had enough free space within the last tick. Every probe and every review asks.
    pub(super) fn has_space(&self) -> bool {
        let last = *self.probes.space.lock();
        if let Some((_, has_space)) = last.filter(|(at, _)| at.elapsed() < TICK) {
            return has_space;
        }
        let has_space = self.space_problem().is_none();
        *self.probes.space.lock() = Some((Instant::now(), has_space));
        has_space
    }

    fn status(&self) -> Status {
        let own = self.observe();
        let extent = self.extent();
        let is_trusted = !self.standing.marks().is_diverged;
        let follows = !own.status.wants_election && own.status.vote.node != self.id();
        let resignation = self.leadership().resignation(own.status.vote);
        let is_linked = |voter: &NodeId| own.status.reaches.contains(voter);
        Status {
            boot: self.probes.boot,
            writes_at_boot: self.probes.writes_at_boot,
            writes: extent.map_or(self.probes.writes_at_boot, |extent| extent.writes),
            last: own.status.last,
            vote: extent.and_then(|extent| extent.vote).map(|_| own.status.vote),
            has_leader: own.status.is_leading || follows,
            stands: own.is_voter() && own.status.is_active && !own.status.is_unable_to_lead,
            has_space: self.has_space(),
            disk_delay: own.status.delay,
            resignation,
            linked: own.members.voter_ids().filter(is_linked).collect(),
            agrees_with: own.status.agreed.keys().copied().collect(),
            state: self.progress.state_at(None).filter(|_| is_trusted),
        }
    }

    /// Takes a member's status from a request or a response.
    fn note_status(&self, member: (NodeId, Incarnation), status: &Status) {
        let has_restarted = self.probes.peer(member).note(status);
        if has_restarted || status.state.is_none() {
            self.leadership().forget_comparisons(|node| node == member.0);
        }
        // A leader that was paused may hand over after the others have replaced it.
        let vote = self.extent().and_then(|extent| extent.vote).map(|vote| vote.leader_id.into());
        if status.resignation.is_some_and(|notice| notice.successor == Some(self.id()) && Some(notice.vote) == vote) {
            request_campaign(self);
        }
    }

    /// Abstains if a member has a vote or an entry of this node from a term that it does not know.
    fn check_terms(&self, other: &leadership::Status<()>) {
        let Some(extent) = self.extent() else { return };
        if self.leadership().has_reported_conflict(other.node) {
            return;
        }
        let known = extent.vote.map_or(0, |vote| vote.leader_id.term);
        let author = other.last.map(|last| leadership::Vote::from(LogId::from(last).leader_id));
        // A campaign asks for the next term before it enters that term.
        let is_unknown = |vote: &leadership::Vote, term: u64| vote.node == self.id() && vote.term > term;
        let forgotten = author.filter(|author| is_unknown(author, known));
        if let Some(vote) = forgotten.or(Some(other.vote).filter(|vote| is_unknown(vote, known + 1))) {
            self.abstain(Forgotten::Term { voter: other.node, term: vote.term });
        }
    }
}

/// Probes all members for as long as the process runs.
pub(crate) async fn run(node: Arc<Node>) {
    let mut monitor = Monitor::new(&*node);
    let mut had_leader = Instant::now();
    loop {
        monitor.wait(pending()).await;
        let own = node.observe();
        identity::note_members(&node);
        comparison::check(&node, &own);
        if !own.status.wants_election {
            had_leader = Instant::now();
        }
        let is_urgent = own.status.wants_election && had_leader.elapsed() < SEARCH_FOR;
        if monitor.review(&own, own.members.nodes().map(|(id, _)| *id), is_urgent) == Some(Action::ReportPartition) {
            node.report_resignation(Cause::NoQuorum, None);
        }
    }
}

/// Responds to a probe.
pub(crate) fn respond(node: &Node, from: (NodeId, Incarnation), status: &Status) -> Report {
    let earlier = status.state.and_then(|state| comparison::own_state_at(node, state.entry));
    let knows_caller = node.member(from.0).is_some_and(|member| member.incarnation == from.1);
    if knows_caller {
        node.leadership().note_call(from.0, Instant::now());
        node.note_status(from, status);
    }
    let caller_forgot = knows_caller && node.probes.peer(from).forgetful_boot == Some(status.boot);
    Report { status: node.status(), earlier, knows_caller, caller_forgot }
}

pub(super) async fn probe(node: &Node, id: NodeId) -> Result<leadership::Status<()>, PeerError> {
    let known = node.member(id).inspect(|member| node.network.learn(id, member)).map(|member| (id, member.incarnation));
    let leader = (*node.probes.leader.lock()).filter(|leader| leader.0 == id);
    let member = known.or(leader).ok_or_else(|| PeerError::Unavailable("it is no member".into()))?;
    exchange(node, member).await.inspect(|status| node.check_terms(status))
}

/// The entry that a member has applied at the index of this node's last one. `None` if one of the two cannot tell.
pub(super) async fn entry_of(node: &Node, member: (NodeId, Incarnation)) -> Result<Option<LogId<NodeId>>, PeerError> {
    let (id, incarnation) = member;
    let own = node.status();
    let known = node.member(id).filter(|known| known.incarnation == incarnation);
    // A node that was down may learn of the member only from its snapshot.
    let Some(known) = known.filter(|_| own.state.is_some()) else { return Ok(None) };
    node.network.learn(id, &known);
    match node.network.call(id, Some(incarnation), Call::Status(own), node.config.timing.election.1).await? {
        Reply::Status(report) => Ok(report.earlier.map(|state| state.entry.into())),
        _ => Err(unexpected_reply()),
    }
}

async fn exchange(node: &Node, member: (NodeId, Incarnation)) -> Result<leadership::Status<()>, PeerError> {
    let (id, incarnation) = member;
    let own = node.status();
    let own_state = own.state;
    let reply = node.network.call(id, Some(incarnation), Call::Status(own), node.config.timing.election.1).await?;
    let Reply::Status(report) = reply else { return Err(unexpected_reply()) };
    // The writes that a member in conflict remembers may belong to a history that the majority has left.
    let has_conflict = comparison::find_conflict(node, id, &report);
    if report.caller_forgot && !has_conflict && !node.probes.was_told.swap(true, Ordering::AcqRel) {
        node.abstain(Forgotten::Writes { witness: id });
    }
    node.note_status(member, &report.status);
    comparison::compare(node, id, own_state, &report);
    if !report.knows_caller {
        // It is not expected to probe, so its response counts for both directions.
        node.leadership().note_call(id, Instant::now());
    }
    let status = report.status.of(member);
    if has_conflict && status.is_leading {
        compare_members(node, member).await;
    }
    Ok(status)
}

async fn compare_members(node: &Node, (id, incarnation): (NodeId, Incarnation)) {
    let Some(own) = node.metrics() else { return };
    let call = Call::Membership((*own.membership_config).clone().into());
    let theirs = match node.network.call(id, Some(incarnation), call, node.config.timing.election.1).await {
        Ok(Reply::Membership(members)) => members.map(Into::into),
        // The next probe asks again.
        _ => None,
    };
    node.leadership().note_members(id, theirs, &own.membership_config);
}

fn unexpected_reply() -> PeerError {
    PeerError::Refused("unexpected response".into())
}
