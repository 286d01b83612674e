//! The leader's appends to one follower.
//!
//! openraft 0.9 makes one call at a time, so a new entry would wait for the round trip of the one before. While a call to
//! a distant follower is under way, this module therefore sends the entries that the leader syncs meanwhile, on the same
//! stream. When openraft asks for those, it only waits for their responses.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Weak;
use std::time::Duration;

use ciqadamq_consensus::wire::Appended;
use ciqadamq_consensus::{Metrics, matched_index};
use ciqadamq_core::{NodeId, PeerError};
use futures::FutureExt as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{LogIdOptionExt as _, Vote};
use tokio::time::Instant;

use super::Group;
use super::early_commit::{KnownCommit, commit_on_receipt};
use super::window::Window;
use crate::pipeline::Pipeline;
use crate::protocol::{Link, MemberCall, Reply, unexpected_reply};
use crate::types::{APPEND_BYTES_MAX, LogId, Types, is_placeholder};

/// The time limit of an append. A slower follower still makes progress: it finishes the write, and the repeated call
/// finds the entries there.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The newest append has this part in the average time that the follower takes.
const SERVICE_SMOOTHING: u32 = 4;

type Request = AppendEntriesRequest<Types>;
type Response = AppendEntriesResponse<NodeId>;

/// The appends under one vote.
pub(super) struct Appends {
    link: Link,
    group: Weak<Group>,
    known_commit: KnownCommit,
    pipeline: Pipeline,
    /// The calls in the pipeline, oldest first.
    calls: VecDeque<Sent>,
    /// The last entry that the follower has confirmed, since the last failure.
    confirmed: Option<LogId>,
    window: Window,
    /// The average time that the follower takes for an append, without the round trip.
    service: Duration,
    responded_at: Instant,
}

struct Sent {
    at: Instant,
    /// The last entry, or the one before the call if it has none.
    last: Option<LogId>,
    commit: Option<LogId>,
    has_entries: bool,
}

impl Appends {
    pub(super) fn new(link: Link, group: Weak<Group>) -> Self {
        Self {
            link,
            group,
            known_commit: KnownCommit::default(),
            pipeline: Pipeline::new(APPEND_TIMEOUT),
            calls: VecDeque::new(),
            confirmed: None,
            window: Window::default(),
            service: Duration::ZERO,
            responded_at: Instant::now(),
        }
    }

    /// Handles a request of openraft.
    pub(super) async fn append(&mut self, request: Request) -> Result<Response, PeerError> {
        if self.known_commit.is_redundant(&request) {
            return Ok(Response::Success);
        }
        let round_trip = self.link.from.as_ref().and_then(|(transport, _)| transport.peers.round_trip(self.link.to.0));
        self.window = Window { round_trip: round_trip.unwrap_or_default() };
        let response = self.replicate(request).await;
        if !matches!(response, Ok(Response::Success | Response::PartialSuccess(_))) {
            self.pipeline = Pipeline::new(APPEND_TIMEOUT);
            self.calls.clear();
            self.confirmed = None;
        }
        response
    }

    async fn replicate(&mut self, request: Request) -> Result<Response, PeerError> {
        while let Some(reply) = self.pipeline.next().now_or_never() {
            if let Some(refusal) = self.take(reply?)? {
                return refusal_of_earlier_call(refusal);
            }
        }
        if self.is_search(&request)
            && let Some(refusal) = self.locate(&request).await?
        {
            return Ok(refusal);
        }
        let previous = request.prev_log_id;
        let is_ahead = self.has_confirmed(previous) && previous < self.last_sent();
        if !is_ahead {
            return self.call(request).await;
        }
        if let Some(refusal) = self.tell_commit(request.vote, request.leader_commit).await? {
            return refusal_of_earlier_call(refusal);
        }
        // The later entries serve as a heartbeat. openraft must learn of their arrival without a further round trip.
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else { return Ok(Response::Success) };
        while self.confirmed <= previous {
            if let Some(refusal) = self.next_response(request.vote, request.leader_commit).await? {
                return refusal_of_earlier_call(refusal);
            }
        }
        Ok(if self.confirmed < Some(last) { Response::PartialSuccess(self.confirmed) } else { Response::Success })
    }

    /// Whether openraft sends these entries without knowing that the follower has the one before them.
    fn is_search(&self, request: &Request) -> bool {
        let is_acknowledged = || {
            let matched = self.with_metrics(request.vote, |metrics| matched_index(metrics, self.link.to.0)).flatten();
            matched.is_some() && request.prev_log_id.index() <= matched
        };
        !request.entries.is_empty() && !self.has_confirmed(request.prev_log_id) && !is_acknowledged()
    }

    fn has_confirmed(&self, entry: Option<LogId>) -> bool {
        self.confirmed.is_some() && entry <= self.confirmed
    }

    /// Confirms, with empty appends, that the follower has the entry before a request or a later one. `None` is a success.
    async fn locate(&mut self, request: &Request) -> Result<Option<Response>, PeerError> {
        let Request { vote, prev_log_id: previous, leader_commit, .. } = *request;
        let guesses = self.group.upgrade().map(|group| group.likely_positions(self.link.to.0, vote.leader_id.into()));
        let later = guesses.into_iter().flatten().filter(|guess| Some(*guess) > previous);
        for guess in later.chain(previous) {
            match self.call(Request { vote, prev_log_id: Some(guess), entries: Vec::new(), leader_commit }).await? {
                Response::Success => return Ok(None),
                Response::Conflict => {}
                refusal => return Ok(Some(refusal)),
            }
        }
        // The first entry of the log continues every follower's.
        Ok(previous.map(|_| Response::Conflict))
    }

    /// Sends the commit of a request whose entries have gone ahead, unless they have carried it. `None` is a success.
    async fn tell_commit(&mut self, vote: Vote<NodeId>, commit: Option<LogId>) -> Result<Option<Response>, PeerError> {
        let last = self.last_sent();
        let commit = commit.min(last);
        if self.known_commit.has(commit) || self.calls.iter().any(|call| call.commit.min(call.last) >= commit) {
            return Ok(None);
        }
        if let Some(refusal) = self.finish_single_call().await? {
            return Ok(Some(refusal));
        }
        self.send(Request { vote, prev_log_id: last, entries: Vec::new(), leader_commit: commit })?;
        // One poll writes a call to a stream, and its response can be read later.
        match self.pipeline.next().now_or_never() {
            Some(reply) => self.take(reply?),
            None => self.finish_single_call().await,
        }
    }

    /// Waits until no call travels by itself. `None` is a success.
    async fn finish_single_call(&mut self) -> Result<Option<Response>, PeerError> {
        while !self.pipeline.is_open() {
            let reply = self.pipeline.next().await?;
            if let Some(refusal) = self.take(reply)? {
                return Ok(Some(refusal));
            }
        }
        Ok(None)
    }

    /// Sends a request, and waits for its own response.
    async fn call(&mut self, mut request: Request) -> Result<Response, PeerError> {
        if let Some(refusal) = self.finish_single_call().await? {
            return refusal_of_earlier_call(refusal);
        }
        if request.entries.iter().any(is_placeholder) {
            let unreadable = || PeerError::NoAnswer("the entries could not be read".into());
            let store = self.group.upgrade().ok_or_else(|| PeerError::Unavailable("closed".into()))?.store();
            request.entries = store.fill_in(&request.entries).await.ok_or_else(unreadable)?;
        }
        let is_acknowledged = self.prepare(&mut request) == Some(true) || self.has_confirmed(request.prev_log_id);
        let (vote, commit) = (request.vote, request.leader_commit);
        // Nothing may follow a call that looks for the end of the follower's log.
        self.confirmed.take_if(|_| !is_acknowledged);
        let earlier_calls = self.calls.len();
        self.send(request)?;
        for _ in 0..earlier_calls {
            if let Some(refusal) = self.next_response(vote, commit).await? {
                return refusal_of_earlier_call(refusal);
            }
        }
        match self.next_response(vote, commit).await? {
            None => Ok(Response::Success),
            // The follower was restored from a backup, or its disk lost synced data. openraft cannot handle that.
            Some(Response::Conflict) if is_acknowledged => {
                self.link.call(MemberCall::Reverted, APPEND_TIMEOUT).await?;
                Err(PeerError::Refused("it has lost acknowledged entries".into()))
            }
            Some(refusal) => Ok(refusal),
        }
    }

    /// Waits for the response to the oldest call, and sends new entries meanwhile. `None` is a success.
    async fn next_response(
        &mut self,
        vote: Vote<NodeId>,
        commit: Option<LogId>,
    ) -> Result<Option<Response>, PeerError> {
        let raft = self.has_room().then(|| self.group.upgrade()?.raft()).flatten();
        let mut metrics = raft.map(|raft| raft.data_metrics());
        loop {
            while self.has_room()
                && let Some(request) = self.following_entries(vote, commit)
            {
                self.send(request)?;
            }
            let has_room = self.has_room();
            let changed = async {
                let Some(metrics) = &mut metrics else { return pending().await };
                metrics.changed().await
            };
            tokio::select! {
                biased;
                reply = self.pipeline.next() => return self.take(reply?),
                Ok(()) = changed, if has_room => {}
            }
        }
    }

    /// Whether entries may be sent before openraft asks for them.
    fn has_room(&self) -> bool {
        let appends = || self.calls.iter().filter(|call| call.has_entries).count();
        self.confirmed.is_some() && self.pipeline.is_streaming() && appends() < self.window.appends(self.service)
    }

    fn last_sent(&self) -> Option<LogId> {
        self.calls.iter().map(|call| call.last).fold(self.confirmed, Option::max)
    }

    /// The next append, if the leader has synced entries that were not sent.
    fn following_entries(&self, vote: Vote<NodeId>, leader_commit: Option<LogId>) -> Option<Request> {
        let previous = self.last_sent()?;
        let mut entries = self.group.upgrade()?.store().read_synced(previous.index + 1, APPEND_BYTES_MAX);
        // Another leader may have rewritten the log by now. It cannot have written entries of this term.
        entries.truncate(entries.partition_point(|entry| entry.log_id.leader_id <= vote.leader_id));
        let first = entries.first()?.log_id;
        if first.index != previous.index + 1 || first.leader_id != vote.leader_id {
            return None;
        }
        let mut request = Request { vote, prev_log_id: Some(previous), entries, leader_commit };
        self.prepare(&mut request).map(|_| request)
    }

    /// Raises the commit index of the request if possible. Returns whether this member has acknowledged the entry that
    /// precedes the request's entries, or `None` if the vote or the member has changed.
    fn prepare(&self, request: &mut Request) -> Option<bool> {
        let node = self.link.to.0;
        self.with_metrics(request.vote, |metrics| {
            request.leader_commit = request.leader_commit.max(commit_on_receipt(request, metrics, node));
            request.prev_log_id.index() <= matched_index(metrics, node)
        })
    }

    /// Reads the raft's metrics, unless the vote or the member has changed.
    fn with_metrics<T>(&self, vote: Vote<NodeId>, read: impl FnOnce(&Metrics) -> T) -> Option<T> {
        let (node, incarnation) = self.link.to;
        let metrics = self.group.upgrade()?.raft()?.metrics();
        let metrics: &Metrics = &metrics.borrow();
        let member = metrics.membership_config.membership().get_node(&node)?;
        (metrics.vote == vote && member.incarnation == incarnation).then(|| read(metrics))
    }

    fn send(&mut self, request: Request) -> Result<(), PeerError> {
        debug_assert!(!request.entries.iter().any(is_placeholder));
        self.calls.push_back(Sent {
            at: Instant::now(),
            last: request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id),
            commit: request.leader_commit,
            has_entries: !request.entries.is_empty(),
        });
        self.pipeline.send(&self.link, MemberCall::Append(request.into()), self.window.overlaps())
    }

    /// Takes the reply to the oldest call. `None` is a success.
    fn take(&mut self, reply: Reply) -> Result<Option<Response>, PeerError> {
        let (Reply::Append(appended), Some(call)) = (reply, self.calls.pop_front()) else {
            return Err(unexpected_reply());
        };
        if !matches!(appended, Appended::All) {
            return Ok(Some(appended.into()));
        }
        self.known_commit.accept(call.commit, call.last);
        self.confirmed = self.confirmed.max(call.last);
        if call.has_entries {
            let service = self.responded_at.max(call.at + self.window.round_trip).elapsed();
            self.service = (self.service * (SERVICE_SMOOTHING - 1) + service) / SERVICE_SMOOTHING;
        }
        self.responded_at = Instant::now();
        Ok(None)
    }
}

/// openraft would take a conflict for that of its own request. After an error it repeats the request at once.
fn refusal_of_earlier_call(refusal: Response) -> Result<Response, PeerError> {
    match refusal {
        Response::HigherVote(_) => Ok(refusal),
        _ => Err(PeerError::NoAnswer("an earlier append did not continue the follower's log".into())),
    }
}
