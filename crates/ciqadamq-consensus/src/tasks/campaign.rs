//! Runs this node's campaigns, and responds to those of the others.
//!
//! openraft 0.9 uses one setting as the time limit of a vote and as the time for which a follower refuses to vote. A slow
//! voter needs the first to be long, and a handover needs the second to be short. The setting is therefore almost zero.
//! A candidate collects the votes itself, and then lets openraft run an election that finds them waiting.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::NodeId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::error::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Raft, ServerState};
use tokio::time::{sleep, timeout};

use super::Host;
use crate::leadership::{Own, Status, Tally, Vote};
use crate::runtime::random;

/// For this long after an append, openraft refuses to vote.
const OPENRAFT_LEASE: Duration = Duration::from_millis(1);

/// The settings that campaigns need. `Config::validate` rejects them, because it assumes openraft's own elections.
pub fn openraft_config(name: &str) -> openraft::Config {
    openraft::Config {
        cluster_name: name.into(),
        enable_elect: false,
        election_timeout_min: 0,
        election_timeout_max: OPENRAFT_LEASE.as_millis() as u64,
        ..openraft::Config::default()
    }
}

/// Starts a campaign without a pre-vote, unless one is running. Only the current leader may ask for that.
pub fn request_campaign(host: &impl Host) {
    if host.leadership().begin_campaign() {
        host.signals().campaign.notify_one();
    }
}

/// Runs for as long as the process does.
pub async fn run_campaigns(host: Arc<impl Host>) {
    loop {
        host.signals().campaign.notified().await;
        let limit = host.leadership().campaign_timeout();
        // The next review sees whether the campaign has succeeded.
        let _ = timeout(limit, campaign(&*host, limit)).await;
        host.leadership().end_campaign((random() % 1000) as f64 / 1000.0);
        host.signals().request_review();
    }
}

/// Responds to another node's campaign.
pub async fn respond_to_vote<H: Host>(
    host: &H,
    raft: &Raft<H::Types>,
    request: VoteRequest<NodeId>,
) -> Result<VoteResponse<NodeId>, RaftError<NodeId>> {
    let own = host.observe();
    if !host.leadership().may_grant(&own, &request) {
        let Status { vote, last, .. } = own.status;
        return Ok(VoteResponse::new(openraft::Vote::new(vote.term, vote.node), last.map(Into::into), false));
    }
    sleep(2 * OPENRAFT_LEASE).await;
    let response = raft.vote(request).await?;
    if response.vote_granted {
        host.leadership().note_support();
    }
    Ok(response)
}

/// Returns `None` if it has failed.
async fn campaign<H: Host>(host: &H, limit: Duration) -> Option<()> {
    let raft = host.running_raft()?;
    adopt_highest_term(host, &raft).await?;
    let own = host.observe();
    let request = host.leadership().open_ballot(&own)?;
    collect_votes(host, &own, &request, limit).await?;
    if host.observe().status.vote != own.status.vote {
        return None;
    }
    let mut server = raft.server_metrics();
    raft.trigger().elect().await.ok()?;
    let vote = Vote::from(request.vote.leader_id);
    let is_over = |current: Vote, state| current > vote || (current == vote && state == ServerState::Leader);
    server.wait_for(|server| is_over(server.vote.leader_id.into(), server.state)).await.ok().map(drop)
}

/// openraft asks for its own term plus one, which must be new to all voters.
async fn adopt_highest_term<H: Host>(host: &H, raft: &Raft<H::Types>) -> Option<()> {
    let own = host.observe();
    let highest = host.leadership().highest_term(&own);
    if let Some(term) = highest.filter(|term| *term > own.status.vote.term) {
        raft.vote(VoteRequest::new(openraft::Vote::new(term, 0), own.status.last.map(Into::into))).await.ok()?;
    }
    Some(())
}

async fn collect_votes<H: Host>(
    host: &H,
    own: &Own<H::Details>,
    request: &VoteRequest<NodeId>,
    limit: Duration,
) -> Option<()> {
    let mut undecided: BTreeSet<NodeId> = own.members.voter_ids().filter(|node| *node != own.status.node).collect();
    let mut calls = FuturesUnordered::new();
    for (&node, member) in own.members.nodes().filter(|(node, _)| undecided.contains(node)) {
        let response = host.request_vote((node, member.incarnation), request.clone(), limit);
        calls.push(async move { (node, response.await) });
    }
    while let Some((node, response)) = calls.next().await {
        undecided.remove(&node);
        let mut leadership = host.leadership();
        if let Some(response) = response {
            leadership.note_vote(node, response);
        }
        if leadership.tally(own, |node| undecided.contains(&node)) != Tally::Open {
            break;
        }
    }
    (host.leadership().tally(own, |_| false) == Tally::Won).then_some(())
}
