//! Decides when this node stands for election and when it votes. openraft's own election timer is off.
//!
//! A node stands only if a quorum reports that it has no leader, so a partitioned node disturbs nobody. It then
//! *canvasses*: it asks for the votes of the next term before it enters that term itself. openraft would give a voter
//! less than a second to store its vote. After the canvass, its requests find the votes already on disk.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::{Membership, is_quorum};
use ciqadamq_core::NodeId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{LogId, ServerState, Vote};
use tokio::time::{Instant, sleep, timeout};

use super::node::Node;
use super::status::{Status, Survey};
use super::types::{Call, Raft, Reply};
use super::wire::Position;

/// How long the voters may take to store their votes.
const CANVASS_LIMIT: Duration = Duration::from_secs(10);
/// The random pause after a lost election doubles this many times.
const BACKOFF_DOUBLINGS: u32 = 3;

impl Node {
    /// Whether this node would stand for election.
    pub(crate) fn stands(&self, survey: &Survey) -> bool {
        let Some(extent) = self.extent() else { return false };
        !self.leadership.is_stopping() && self.may_vote_for(extent.last, survey)
    }

    /// Whether this node may vote for a candidate with this last entry.
    ///
    /// A node that abstains cannot vouch for any log. It still votes if all voters respond and none has a longer log than
    /// the candidate, because no better leader can ever appear. A cluster in which every node abstains starts this way.
    pub(crate) fn may_vote_for(&self, last: Option<LogId<NodeId>>, survey: &Survey) -> bool {
        if !self.is_vetted() {
            return false;
        }
        let marks = self.standing.marks();
        if !marks.abstains {
            return true;
        }
        let last = last.map(Position::from);
        let is_no_better = |voter| voter == self.id() || survey.last(voter).is_some_and(|theirs| theirs <= last);
        !marks.is_diverged && self.membership().is_some_and(|membership| membership.voter_ids().all(is_no_better))
    }
}

/// Runs for as long as the process does.
pub(crate) async fn run(node: Arc<Node>) {
    let timing = node.config.timing;
    let mut leaderless_since = None;
    let mut losses = 0;
    loop {
        sleep(timing.tick()).await;
        let survey = node.survey();
        let membership = node.membership().filter(|membership| membership.voter_ids().any(|id| id == node.id()));
        let Some(membership) = membership else { continue };
        let resignation = node.leaders_resignation(&survey);
        let successor = resignation.and_then(|resignation| resignation.successor);
        let is_successor = successor == Some(node.id());
        let has_leader = node.own_reign().is_some() || node.has_leader(&survey);
        if has_leader {
            losses = 0;
        }
        // A successor that fails leaves the election to all, once the old leader has been silent for long enough.
        let defers = !is_successor && (successor.is_some() || node.leadership.expects_leader(timing.election.1));
        if has_leader || defers || !node.stands(&survey) {
            leaderless_since = None;
            continue;
        }
        let since = *leaderless_since.get_or_insert_with(|| {
            node.probes.hurry.notify_one();
            survey.now
        });
        let turn = if is_successor { 0 } else { turn(node.id(), &node.status(), &survey, timing.slow_disk()) };
        if survey.now < since + timing.heartbeat * turn {
            continue;
        }
        if !quorum_has_no_leader(node.id(), &membership, &survey, since) {
            continue;
        }
        let Ok(raft) = node.raft() else { continue };
        if let Err(reason) = campaign(&node, &raft, &membership).await {
            tracing::debug!(%reason, "users: this node was not elected");
            let longest = timing.heartbeat * (1 << losses.min(BACKOFF_DOUBLINGS));
            losses += 1;
            sleep(longest.mul_f64(rand::random())).await;
        }
        leaderless_since = None;
    }
}

/// How many members should stand before this one: those with longer logs, and then those with better disks.
fn turn(me: NodeId, own: &Status, survey: &Survey, slow_disk: Duration) -> u32 {
    let rank =
        |id: NodeId, status: &Status| (Reverse(status.last), !status.has_space, status.disk_delay >= slow_disk, id);
    let rivals = survey.peers.keys().filter_map(|id| Some((*id, survey.status(*id)?)));
    rivals.filter(|(id, status)| survey.is_linked(*id) && status.stands && rank(*id, status) < rank(me, own)).count()
        as u32
}

/// Whether a quorum has reported that `since` this node lost its leader. Version 2.1 cannot say, and guards itself.
fn quorum_has_no_leader(me: NodeId, membership: &Membership, survey: &Survey, since: Instant) -> bool {
    let has_none =
        |id: NodeId| survey.peers[&id].status.as_ref().is_none_or(|(status, at)| *at >= since && !status.has_leader);
    is_quorum(membership, |id, _| id == me || (survey.is_linked(id) && has_none(id)))
}

async fn campaign(node: &Node, raft: &Raft, membership: &Membership) -> Result<(), String> {
    let (before, state) = settled_state(raft).await?;
    if state == ServerState::Leader {
        return Ok(());
    }
    let last = node.extent().and_then(|extent| extent.last);
    let request = VoteRequest::new(Vote::new(before.leader_id.term + 1, node.id()), last);
    let mut metrics = raft.metrics();
    tokio::select! {
        outcome = timeout(CANVASS_LIMIT, canvass(node, membership, &request)) => {
            outcome.map_err(|_| "the voters did not respond in time")??;
        }
        _ = metrics.wait_for(|metrics| metrics.vote > before) => return Err("another node stands".into()),
    }
    if settled_state(raft).await?.0 != before {
        return Err("another node stands".into());
    }
    raft.trigger().elect().await.map_err(|error| error.to_string())?;
    // The requests leave only after this node's own vote is on disk.
    let (standing, _) = settled_state(raft).await?;
    let decided = metrics.wait_for(|metrics| metrics.vote > standing);
    // A slow disk delays the metrics, so the state below decides.
    drop(timeout(node.config.timing.election.0, decided).await);
    match settled_state(raft).await?.1 {
        ServerState::Leader => Ok(()),
        _ => Err("too few votes".into()),
    }
}

/// Waits until openraft has finished its writes.
async fn settled_state(raft: &Raft) -> Result<(Vote<NodeId>, ServerState), String> {
    raft.with_raft_state(|state| (*state.vote_ref(), state.server_state)).await.map_err(|error| error.to_string())
}

/// Succeeds when a quorum has stored the vote, or would but for a later term. The election then finds that term.
async fn canvass(node: &Node, membership: &Membership, request: &VoteRequest<NodeId>) -> Result<(), String> {
    let others = membership.voter_ids().filter(|id| *id != node.id());
    let mut asked: FuturesUnordered<_> = others.map(|id| async move { (id, ask(node, id, request).await) }).collect();
    let mut supporters = BTreeSet::from([node.id()]);
    let mut opponents = BTreeSet::new();
    while !is_quorum(membership, |id, _| supporters.contains(&id)) {
        let survey = node.survey();
        let may_support = |id| id == node.id() || (!opponents.contains(&id) && survey.reaches(id));
        match asked.next().await.filter(|_| is_quorum(membership, |id, _| may_support(id))) {
            Some((id, true)) => supporters.insert(id),
            Some((id, false)) => opponents.insert(id),
            None => return Err(format!("nodes {opponents:?} refused or did not respond")),
        };
    }
    Ok(())
}

/// Asks one voter. It refuses while it holds the lease of its last leader, so the request is repeated for that long.
async fn ask(node: &Node, id: NodeId, request: &VoteRequest<NodeId>) -> bool {
    let until = Instant::now() + node.config.timing.election.1;
    let incarnation = node.member(id).map(|member| member.incarnation);
    loop {
        let reply = node.network.call(id, incarnation, Call::Vote(request.clone().into()), CANVASS_LIMIT).await;
        let Ok(Reply::Vote(response)) = reply else { return false };
        let response = VoteResponse::from(response);
        let is_forgotten = response.vote.leader_id.node_id == node.id() && response.vote > request.vote;
        if is_forgotten && !node.standing.marks().abstains {
            node.abstain(format!(
                "node {id} has voted for it in term {}, which it does not know",
                response.vote.leader_id.term
            ));
            return false;
        }
        if response.last_log_id > request.last_log_id {
            return false;
        }
        if response.vote.leader_id >= request.vote.leader_id {
            return true;
        }
        if Instant::now() >= until {
            return false;
        }
        sleep(node.config.timing.tick()).await;
    }
}
