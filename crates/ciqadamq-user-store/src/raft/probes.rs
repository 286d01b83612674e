//! Exchanges statuses with the other members. Probes do not pass through openraft, whose core waits for the disk.
//!
//! Version 2.1 refuses them. Such a node gets a greeting instead, and another probe every few seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ciqadamq_consensus::is_quorum;
use ciqadamq_core::{NodeId, PeerError};
use openraft::Vote;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::comparison;
use super::node::Node;
use super::status::{Peer, Report, Status, Survey};
use super::types::{Call, Incarnation, Reign, Reply};

/// How often a node of version 2.1 is asked whether it has been upgraded. An upgraded node also says so by probing.
const OLD_VERSION_RETRY: Duration = Duration::from_secs(10);

pub(crate) struct Probes {
    boot: u64,
    writes_at_boot: u64,
    pub(crate) peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// Starts the next round at once.
    pub(crate) hurry: Notify,
    /// A quorum has had the chance to tell this process that its disk forgot something.
    is_vetted: AtomicBool,
    /// A member has said so. It repeats that for as long as this process runs.
    was_told: AtomicBool,
}

impl Probes {
    pub(crate) fn new(writes_at_boot: u64) -> Self {
        Self {
            boot: rand::random(),
            writes_at_boot,
            peers: Mutex::default(),
            hurry: Notify::new(),
            is_vetted: AtomicBool::new(false),
            was_told: AtomicBool::new(false),
        }
    }
}

impl Node {
    pub(crate) fn survey(&self) -> Survey {
        let peers = self.probes.peers.lock().clone();
        Survey { peers, now: Instant::now(), patience: self.config.timing.silence() }
    }

    /// How long a member has not responded to probes. Zero unless a probe has failed since its last response.
    pub(crate) fn silent_for(&self, node: NodeId) -> Duration {
        let peers = self.probes.peers.lock();
        let failing = peers.get(&node).filter(|peer| peer.failed_at > peer.responded_at);
        failing.and_then(|peer| peer.responded_at).map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Whether a quorum has responded to this process, so that it would know by now if its disk had been rewound.
    pub(crate) fn is_vetted(&self) -> bool {
        if self.probes.is_vetted.load(Ordering::Acquire) {
            return true;
        }
        let Some(membership) = self.membership() else { return false };
        let survey = self.survey();
        if membership.voter_ids().next().is_none() {
            // The cluster is forming, and there is nothing to forget.
            return true;
        }
        let is_vetted = is_quorum(&membership, |id, _| id == self.id() || survey.reaches(id));
        self.probes.is_vetted.fetch_or(is_vetted, Ordering::AcqRel);
        is_vetted
    }

    pub(crate) fn status(&self) -> Status {
        let survey = self.survey();
        let extent = self.extent();
        let voters: Vec<NodeId> = self.membership().map(|members| members.voter_ids().collect()).unwrap_or_default();
        let is_trusted = !self.standing.marks().is_diverged;
        Status {
            boot: self.probes.boot,
            writes_at_boot: self.probes.writes_at_boot,
            writes: extent.map_or(self.probes.writes_at_boot, |extent| extent.writes),
            last: extent.and_then(|extent| extent.last).map(Into::into),
            vote: extent.and_then(|extent| extent.vote).map(|vote| Reign::by(&vote)),
            has_leader: self.has_leader(&survey),
            stands: voters.contains(&self.id()) && self.stands(&survey),
            has_space: self.space_problem().is_none(),
            disk_delay: self.progress.disk.delay(),
            resignation: self.leadership.resignation(),
            linked: voters.into_iter().filter(|voter| survey.is_linked(*voter)).collect(),
            agrees_with: survey
                .peers
                .iter()
                .filter(|(_, peer)| peer.is_same == Some(true))
                .map(|(id, _)| *id)
                .collect(),
            state: self.progress.state_at(None).filter(|_| is_trusted),
        }
    }
}

/// Probes all members for as long as the process runs.
pub(crate) async fn run(node: Arc<Node>) {
    // Each probe ends within its timeout, which limits their number.
    let mut probes = JoinSet::new();
    loop {
        while probes.try_join_next().is_some() {}
        let members = node.other_members();
        {
            let mut peers = node.probes.peers.lock();
            peers.retain(|id, peer| members.get(id).is_some_and(|member| member.incarnation == peer.incarnation));
            for (id, member) in &members {
                peers.entry(*id).or_insert_with(|| Peer::new(member.incarnation));
            }
        }
        for (id, member) in members {
            node.network.learn(id, &member);
            probes.spawn(probe(node.clone(), id, member.incarnation));
        }
        comparison::check(&node);
        // Without a request to hurry, the timeout is the interval.
        let _ = timeout(node.config.timing.heartbeat, node.probes.hurry.notified()).await;
    }
}

/// Responds to a probe.
pub(crate) fn respond(node: &Node, from: (NodeId, Incarnation), status: Status) -> Report {
    let earlier = status.state.and_then(|state| node.progress.state_at(Some(state.entry)));
    let boot = status.boot;
    let mut knows_caller = false;
    let mut caller_forgot = false;
    if let Some(peer) = node.probes.peers.lock().get_mut(&from.0).filter(|peer| peer.incarnation == from.1) {
        let now = Instant::now();
        peer.note(status, now);
        peer.called_at = Some(now);
        knows_caller = true;
        caller_forgot = peer.forgetful_boot == Some(boot);
    }
    Report { status: node.status(), earlier, knows_caller, caller_forgot }
}

async fn probe(node: Arc<Node>, id: NodeId, incarnation: Incarnation) {
    let refused_at = node.probes.peers.lock().get(&id).and_then(|peer| peer.refused_at);
    if refused_at.is_some_and(|at| at.elapsed() < OLD_VERSION_RETRY) {
        return greet_old_version(&node, id, incarnation).await;
    }
    let own = node.status();
    let own_state = own.state;
    let reply = node.network.call(id, Some(incarnation), Call::Status(own), node.config.timing.silence()).await;
    match reply {
        Ok(Reply::Status(report)) => {
            if report.caller_forgot && !node.probes.was_told.swap(true, Ordering::AcqRel) {
                node.abstain(format!("node {id} saw more writes in this node's log than it has now"));
            }
            let is_same = comparison::compare(&node, own_state, &report);
            edit(&node, id, |peer, now| {
                peer.note(report.status, now);
                peer.is_same = is_same.or(peer.is_same);
                peer.responded_at = Some(now);
                if !report.knows_caller {
                    peer.called_at = Some(now);
                }
            });
        }
        // A wrong credential or data directory also fails the greeting.
        Err(PeerError::Refused(_)) => {
            edit(&node, id, Peer::note_refusal);
            greet_old_version(&node, id, incarnation).await;
        }
        Ok(_) | Err(_) => edit(&node, id, |peer, now| peer.failed_at = Some(now)),
    }
}

async fn greet_old_version(node: &Node, id: NodeId, incarnation: Incarnation) {
    let needs_log = node.standing.marks().abstains && !node.has_leader(&node.survey());
    // No node can grant the lowest possible vote, and the refusal names its last entry.
    let call = if needs_log { Call::Vote(VoteRequest::new(Vote::default(), None).into()) } else { Call::Hello };
    let last = match node.network.call(id, Some(incarnation), call, node.config.timing.silence()).await {
        Ok(Reply::Vote(refusal)) => Some(VoteResponse::from(refusal).last_log_id.map(Into::into)),
        Ok(_) => None,
        Err(_) => return edit(node, id, |peer, now| peer.failed_at = Some(now)),
    };
    edit(node, id, |peer, now| {
        peer.old_version_last = last;
        peer.responded_at = Some(now);
        peer.called_at = Some(now);
    });
}

fn edit(node: &Node, id: NodeId, edit: impl FnOnce(&mut Peer, Instant)) {
    if let Some(peer) = node.probes.peers.lock().get_mut(&id) {
        edit(peer, Instant::now());
    }
}
