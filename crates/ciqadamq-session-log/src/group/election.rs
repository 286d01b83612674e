//! Decides who may vote and stand, and runs this node's campaigns.
//!
//! openraft 0.9 uses one setting as the time limit of a vote and as the time for which a follower refuses to vote. A slow
//! voter needs the first to be long, and a handover needs the second to be short. The setting is therefore almost zero.
//! A candidate collects the votes itself, and then lets openraft run an election that finds them waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::wire::Position;
use ciqadamq_consensus::{Member, Membership, is_quorum};
use ciqadamq_core::NodeId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::error::{Infallible, RaftError};
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::{Instant, sleep, timeout};

use super::Group;
use super::contacts::{Contacts, Uptime};
use crate::protocol::{MemberCall, Reply, Status};
use crate::runtime::{Safeguard, random};
use crate::types::{LogId, Raft, Vote};

/// For this long after an append, openraft refuses to vote.
pub(super) const OPENRAFT_LEASE: Duration = Duration::from_millis(1);
/// The time limit of a campaign and the pause after it. Both double with each failure, up to this many times.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(3);
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(150);
const DOUBLINGS_MAX: u32 = 3;
/// The head start of a better candidate.
const DEFER: Duration = Duration::from_millis(400);
/// The followers of a leader that still responds give it up at slightly different times. A candidate waits this long for
/// their last entries, so that all agree on the best one.
const SETTLE: Duration = Duration::from_millis(250);
/// The head start of all other candidates over one that is unable to lead.
const LAST_RESORT: Duration = Duration::from_secs(5);
/// Longer than the time between two probes.
const AFTER_LEADING: Duration = Duration::from_millis(800);

/// This node's attempts to become leader.
#[derive(Default)]
pub(super) struct Candidacy {
    pub(super) is_running: bool,
    ballot: Option<Ballot>,
    /// Campaigns since this node last had a leader.
    pub(super) failures: u32,
    not_before: Uptime,
    electable_since: Option<Uptime>,
    /// The highest number of better candidates since then.
    better_seen: u32,
}

/// The request of the running campaign, and the responses that grant it.
struct Ballot {
    request: VoteRequest<NodeId>,
    granted: BTreeMap<NodeId, VoteResponse<NodeId>>,
}

impl Contacts {
    /// The shortest log for which this node would vote. `None` if it votes for nobody.
    ///
    /// A node that may have forgotten an entry cannot vouch for its own log. Another node has that entry if it was
    /// committed, so it is safe to vote for a log that is at least as long as those of all voters.
    pub(super) fn required_log(
        &self,
        own: &Status,
        members: &Membership,
        directory: &BTreeSet<NodeId>,
    ) -> Option<Option<Position>> {
        if !own.may_have_forgotten() || !Safeguard::WithheldVote.is_on() {
            return Some(own.last);
        }
        let is_removed = |node: &NodeId| !directory.is_empty() && !directory.contains(node);
        let mut others = members.voter_ids().filter(|node| *node != own.node && !is_removed(node));
        others.try_fold(own.last, |longest, node| {
            let status = self.recent(node)?;
            Some(longest.max(status.last.filter(|_| status.lineage == own.lineage)))
        })
    }

    /// The pre-vote: a node raises terms only if a quorum has no leader and would vote for it.
    pub(super) fn should_campaign(&mut self, own: &Status, members: &Membership) -> bool {
        let Some(better) = self.better_candidates(own, members) else {
            self.candidacy.electable_since = None;
            self.candidacy.better_seen = 0;
            return false;
        };
        // A node no longer wants an election once its own campaign runs. It must keep its head start.
        self.candidacy.better_seen = self.candidacy.better_seen.max(better);
        let settling = if self.leader(own).is_some() { SETTLE } else { Duration::ZERO };
        let head_start = match self.is_last_resort(own, members) {
            true => LAST_RESORT,
            false => settling + DEFER * self.candidacy.better_seen,
        };
        let since = *self.candidacy.electable_since.get_or_insert(self.now);
        self.now >= self.candidacy.not_before && self.now - since >= head_start
    }

    /// Keeps a leader from campaigning as soon as it is replaced. Its last probes would still show that the others want
    /// an election, and it would win the leadership back.
    pub(super) fn postpone_campaign(&mut self) {
        self.candidacy.not_before = self.now + AFTER_LEADING;
    }

    /// `None` if this node cannot win, or should not.
    fn better_candidates(&self, own: &Status, members: &Membership) -> Option<u32> {
        let others = || members.voter_ids().filter_map(|node| self.voter(node, members));
        let would_vote = |node: NodeId, _: &Member| {
            let is_willing = |status: &Status| status.wants_election && status.last <= own.last;
            node == own.node || self.voter(node, members).is_some_and(is_willing)
        };
        // A log that lacks an applied entry can win only if a voter has forgotten it.
        let last_index = own.last.map(|last| LogId::from(last).index);
        let lacks_entries = others().any(|other| other.applied > last_index && other.last > own.last);
        let can_lead = own.wants_election && own.reaches_quorum(members) && !lacks_entries;
        if !can_lead || !is_quorum(members, would_vote) {
            return None;
        }
        let rank = |status: &Status| (status.is_fit_to_lead(members), status.last, status.node);
        let better = others().filter(|other| other.wants_election && rank(other) > rank(own));
        Some(better.count() as u32)
    }

    /// A node that is unable to lead must still win if it has the longest log. It then hands over.
    fn is_last_resort(&self, own: &Status, members: &Membership) -> bool {
        let mut others = members.voter_ids().filter_map(|node| self.voter(node, members));
        !own.is_able_to_lead(members) && others.any(|other| other.is_able_to_lead(members) && other.last >= own.last)
    }
}

impl Group {
    /// Starts a campaign, unless one is running.
    pub(super) fn request_campaign(&self, contacts: &mut Contacts) {
        if !std::mem::replace(&mut contacts.candidacy.is_running, true) {
            self.campaigns.notify_one();
        }
    }

    pub(super) async fn run_campaigns(self: Arc<Self>) {
        loop {
            self.campaigns.notified().await;
            let factor = 1 << self.contacts.lock().candidacy.failures.min(DOUBLINGS_MAX);
            // The monitor sees whether the campaign has succeeded.
            let _ = timeout(CAMPAIGN_TIMEOUT * factor, self.campaign(CAMPAIGN_TIMEOUT * factor)).await;
            let pause = (CAMPAIGN_PAUSE * factor).mul_f64(1.0 + (random() % 1000) as f64 / 1000.0);
            let mut contacts = self.contacts.lock();
            let failures = contacts.candidacy.failures.saturating_add(1);
            contacts.candidacy = Candidacy { failures, not_before: contacts.now + pause, ..Candidacy::default() };
            self.review.notify_one();
        }
    }

    /// The vote that a node has given for this request of openraft.
    pub(super) fn collected_vote(&self, node: NodeId, request: &VoteRequest<NodeId>) -> Option<VoteResponse<NodeId>> {
        let contacts = self.contacts.lock();
        let Ballot { request: asked, granted } = contacts.candidacy.ballot.as_ref()?;
        // A vote for a log also holds for a longer one.
        let is_covered = asked.vote == request.vote && asked.last_log_id <= request.last_log_id;
        granted.get(&node).filter(|_| is_covered).cloned()
    }

    /// Responds to another node's campaign.
    pub(super) async fn vote(
        &self,
        raft: &Raft,
        request: VoteRequest<NodeId>,
    ) -> Result<VoteResponse<NodeId>, RaftError<NodeId, Infallible>> {
        let own = self.status(None);
        let has_better_claim = |Ballot { request: mine, .. }: &Ballot| {
            mine.vote.leader_id > request.vote.leader_id && mine.last_log_id >= request.last_log_id
        };
        let is_rival = self.contacts.lock().candidacy.ballot.as_ref().is_some_and(has_better_claim);
        if is_rival || !self.accepts_log(&own, request.last_log_id) {
            let vote = openraft::Vote::new(own.vote.term, own.vote.node);
            return Ok(VoteResponse::new(vote, own.last.map(Into::into), false));
        }
        sleep(2 * OPENRAFT_LEASE).await;
        let response = raft.vote(request).await?;
        if response.vote_granted {
            self.contacts.lock().supported = Some(Instant::now());
        }
        Ok(response)
    }

    fn accepts_log(&self, own: &Status, last: Option<LogId>) -> bool {
        let members = self.members();
        let directory = self.directory_voters.lock().clone();
        let required = self.contacts.lock().required_log(own, &members, &directory);
        required.is_some_and(|required| required <= last.map(Into::into))
    }

    /// Returns `None` if it has failed.
    async fn campaign(&self, limit: Duration) -> Option<()> {
        let raft = self.raft()?;
        let members = self.members();
        self.adopt_highest_term(&raft, &members).await?;
        let own = self.status(None);
        let last = own.last.map(Into::into);
        if !self.accepts_log(&own, last) {
            return None;
        }
        let request = VoteRequest::new(openraft::Vote::new(own.vote.term + 1, own.node), last);
        self.contacts.lock().candidacy.ballot = Some(Ballot { request: request.clone(), granted: BTreeMap::new() });
        self.collect_votes(&request, &members, limit).await?;
        if self.store().vote() != own.vote {
            return None;
        }
        let mut server = raft.server_metrics();
        raft.trigger().elect().await.ok()?;
        let vote = Vote::from(request.vote.leader_id);
        let is_over = |current: Vote, state| current > vote || (current == vote && state == ServerState::Leader);
        server.wait_for(|server| is_over(server.vote.leader_id.into(), server.state)).await.ok().map(drop)
    }

    /// openraft asks for its own term plus one, which must be new to all voters.
    async fn adopt_highest_term(&self, raft: &Raft, members: &Membership) -> Option<()> {
        let highest = {
            let contacts = self.contacts.lock();
            members.voter_ids().filter_map(|node| contacts.voter(node, members)).map(|status| status.vote.term).max()
        };
        let store = self.store();
        if let Some(term) = highest.filter(|term| *term > store.vote().term) {
            let last = store.entries.lock().last();
            raft.vote(VoteRequest::new(openraft::Vote::new(term, 0), last)).await.ok()?;
        }
        Some(())
    }

    /// Returns `None` once the voters that respond to probes can no longer form a quorum.
    async fn collect_votes(&self, request: &VoteRequest<NodeId>, members: &Membership, limit: Duration) -> Option<()> {
        let me = self.config.node;
        let mut undecided: BTreeSet<NodeId> = members.voter_ids().filter(|node| *node != me).collect();
        let ask = |(node, member): (&NodeId, &Member)| {
            let link = self.link(*node, member.incarnation);
            async move { (link.to.0, link.call(MemberCall::Vote(request.clone().into()), limit).await) }
        };
        let mut calls: FuturesUnordered<_> =
            members.nodes().filter(|(id, _)| undecided.contains(id)).map(ask).collect();
        let mut granted = BTreeSet::from([me]);
        while !is_quorum(members, |node, _| granted.contains(&node)) {
            let (node, reply) = calls.next().await?;
            undecided.remove(&node);
            let mut contacts = self.contacts.lock();
            if let Ok(Reply::Vote(response)) = reply
                && let response = VoteResponse::from(response)
                && response.vote_granted
            {
                granted.insert(node);
                contacts.candidacy.ballot.as_mut()?.granted.insert(node, response);
            }
            let may_grant =
                |node| granted.contains(&node) || (undecided.contains(&node) && contacts.recent(node).is_some());
            if !is_quorum(members, |node, _| may_grant(node)) {
                return None;
            }
        }
        Some(())
    }
}
