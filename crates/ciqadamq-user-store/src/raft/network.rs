//! Calls of openraft to other members.

use std::sync::Arc;
use std::time::Duration;

pub(crate) use ciqadamq_consensus::Transport as Network;
use ciqadamq_consensus::leadership::Leadership;
use ciqadamq_consensus::wire::Appended;
use ciqadamq_consensus::{Request, rpc_error};
use ciqadamq_core::{Lane, NodeId, PeerError};
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RemoteError, SnapshotMismatch};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{LogId, Vote};
use parking_lot::Mutex;

use super::rewound::{Followers, Stream};
use super::types::{Call, Incarnation, Member, PROTOCOL, RaftError, Reply, Types};
use super::wire::Taken;

/// Name of the service at the other end.
pub(crate) const SERVICE: &str = "users";

/// The delay before retrying an unreachable member.
const PAUSE: Duration = Duration::from_millis(250);

type CallError<E = RaftError> = RPCError<NodeId, Member, E>;

impl Request for Call {
    type Reply = Reply;
    const SERVICE: &str = SERVICE;
    const VERSION: u8 = PROTOCOL;

    /// Appends use the vital lane because heartbeats are appends too. The batches in flight on all nodes limit their
    /// number.
    fn lane(&self) -> Lane {
        match self {
            Call::Append(_) | Call::Vote(_) | Call::Status(_) => Lane::Vital,
            _ => Lane::Common,
        }
    }
}

/// Creates a [`Line`] for each member, and holds their shared state.
#[derive(Clone)]
pub(crate) struct Lines {
    pub(crate) network: Network,
    pub(crate) leadership: Arc<Mutex<Leadership<()>>>,
    pub(crate) followers: Arc<Followers>,
}

impl RaftNetworkFactory<Types> for Lines {
    type Network = Line;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Line {
        self.network.learn(target, member);
        Line { shared: self.clone(), target, incarnation: member.incarnation, confirmed: None }
    }
}

/// openraft's client for one member.
pub(crate) struct Line {
    shared: Lines,
    target: NodeId,
    incarnation: Incarnation,
    /// The member has confirmed this entry to [`Self::has_entries`].
    confirmed: Option<LogId<NodeId>>,
}

impl Line {
    async fn call<E: std::error::Error>(&self, call: Call, option: &RPCOption) -> Result<Reply, CallError<E>> {
        let outcome = self.shared.network.call(self.target, Some(self.incarnation), call, option.hard_ttl()).await;
        outcome.map_err(rpc_error)
    }

    /// A node that has forgotten its vote can meet that vote again in a response. openraft would adopt it as its own and
    /// lead with it, so it gets a vote of the same term that belongs to no node.
    fn disown(&self, theirs: Vote<NodeId>, sent: &Vote<NodeId>) -> Vote<NodeId> {
        let is_forgotten = theirs.leader_id.node_id == self.shared.network.me.0 && theirs > *sent;
        if is_forgotten { Vote::new(theirs.leader_id.term, NodeId::MAX) } else { theirs }
    }

    /// Hides a member's higher vote from openraft, unless this leader has to step down for it.
    fn check_vote(&self, theirs: Vote<NodeId>, sent: &Vote<NodeId>) -> Result<Vote<NodeId>, PeerError> {
        if theirs > *sent && !self.shared.leadership.lock().yields_to(self.target, theirs.leader_id.into()) {
            return Err(PeerError::Unavailable("its vote may be that of another history".into()));
        }
        Ok(self.disown(theirs, sent))
    }

    /// The latest committed entry that the member has reported. It has forgotten that entry if it lacks it now.
    fn reported_position(&self, commit: Option<LogId<NodeId>>) -> Option<LogId<NodeId>> {
        let leadership = self.shared.leadership.lock();
        let status = leadership.recent(self.target).filter(|status| status.incarnation == self.incarnation)?;
        let (last, commit) = (LogId::from(status.last?), commit?);
        // Of two entries from one leader, the earlier one is in every log that has the later one.
        (last.leader_id == commit.leader_id).then(|| last.min(commit))
    }

    /// Whether the member has all entries of a request, as in most steps of a new leader's search for the end of its log.
    /// One empty append confirms its position for all those steps.
    async fn has_entries(&mut self, rpc: &AppendEntriesRequest<Types>, option: &RPCOption) -> Result<bool, CallError> {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else { return Ok(false) };
        if self.confirmed < Some(last)
            && let Some(position) = self.reported_position(rpc.leader_commit).filter(|position| last <= *position)
        {
            let empty = AppendEntriesRequest { prev_log_id: Some(position), entries: Vec::new(), ..*rpc };
            // The request itself meets any refusal again.
            if let Reply::Append(Appended::All) = self.call(Call::Append(empty.into()), option).await? {
                self.confirmed = Some(position);
            }
        }
        Ok(Some(last) <= self.confirmed)
    }

    /// Fails after this leader has resigned, because each request would keep the follower from voting.
    fn stream(&self, vote: Vote<NodeId>) -> Result<Stream, PeerError> {
        if self.shared.leadership.lock().resignation(vote.leader_id.into()).is_some() {
            return Err(PeerError::Unavailable("this leader has resigned".into()));
        }
        Ok(Stream { follower: self.target, incarnation: self.incarnation, vote })
    }
}

fn nonsense<E: std::error::Error>() -> CallError<E> {
    RPCError::Network(NetworkError::new(&PeerError::Refused("unexpected response".into())))
}

impl RaftNetwork<Types> for Line {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, CallError> {
        let stream = self.stream(rpc.vote).map_err(rpc_error)?;
        let previous = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
        let response = if self.has_entries(&rpc, &option).await? {
            AppendEntriesResponse::Success
        } else {
            let Reply::Append(appended) = self.call(Call::Append(rpc.into()), &option).await? else {
                return Err(nonsense());
            };
            appended.into()
        };
        let followers = &self.shared.followers;
        match (&response, previous, last) {
            (AppendEntriesResponse::Success, _, Some(last)) => followers.note_acknowledged(stream, last),
            (AppendEntriesResponse::Conflict, Some(previous), _) if followers.note_conflict(stream, previous) => {
                return Err(rpc_error(PeerError::Unavailable("it has forgotten entries".into())));
            }
            (AppendEntriesResponse::HigherVote(theirs), ..) => {
                return self
                    .check_vote(*theirs, &stream.vote)
                    .map(AppendEntriesResponse::HigherVote)
                    .map_err(rpc_error);
            }
            _ => {}
        }
        Ok(response)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, CallError<RaftError<InstallSnapshotError>>> {
        let stream = self.stream(rpc.vote).map_err(rpc_error)?;
        let installed = rpc.meta.last_log_id.filter(|_| rpc.done);
        match self.call(Call::Snapshot(rpc.into()), &option).await? {
            Reply::Snapshot(Taken::Yes(vote)) => {
                let vote = self.check_vote(vote.into(), &stream.vote).map_err(rpc_error)?;
                if let Some(last) = installed.filter(|_| vote <= stream.vote) {
                    self.shared.followers.note_acknowledged(stream, last);
                }
                Ok(InstallSnapshotResponse { vote })
            }
            Reply::Snapshot(Taken::Mismatch { expected, got }) => {
                let mismatch = SnapshotMismatch { expect: expected.into(), got: got.into() };
                let error = openraft::error::RaftError::APIError(mismatch.into());
                Err(RPCError::RemoteError(RemoteError::new(self.target, error)))
            }
            _ => Err(nonsense()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<NodeId>, _: RPCOption) -> Result<VoteResponse<NodeId>, CallError> {
        Ok(self.shared.leadership.lock().collected_vote(self.target, &rpc))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(PAUSE))
    }
}
