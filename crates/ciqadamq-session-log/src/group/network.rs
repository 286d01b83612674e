//! openraft's calls to other members.

use std::sync::Weak;
use std::time::Duration;

use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_consensus::wire::Appended;
use ciqadamq_consensus::{Member, Metrics, matched_index, rpc_error};
use ciqadamq_core::{NodeId, PeerError};
use openraft::error::{
    Fatal, Infallible, InstallSnapshotError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{LogIdOptionExt, Snapshot, Vote};

use super::early_commit::{KnownCommit, commit_on_receipt};
use super::{Group, TICK, transfer};
use crate::protocol::{Link, MemberCall, Reply, unexpected_reply};
use crate::types::Types;

/// The time limit of an append. A slower follower still makes progress: it finishes the write, and the repeated call
/// finds the entries there.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);

type CallError<E = Infallible> = RPCError<NodeId, Member, RaftError<NodeId, E>>;

pub(super) struct Network(pub(super) Weak<Group>);

pub(super) struct PeerClient {
    link: Link,
    group: Weak<Group>,
    known_commit: KnownCommit,
}

impl PeerClient {
    /// Raises the commit index of the request if possible. Returns whether this member has acknowledged the entry that
    /// precedes the request's entries.
    fn prepare(&self, request: &mut AppendEntriesRequest<Types>) -> Option<bool> {
        let (node, incarnation) = self.link.to;
        let metrics = self.group.upgrade()?.raft()?.metrics();
        let metrics: &Metrics = &metrics.borrow();
        let member = metrics.membership_config.membership().get_node(&node)?;
        if metrics.vote != request.vote || member.incarnation != incarnation {
            return None;
        }
        request.leader_commit = request.leader_commit.max(commit_on_receipt(request, metrics, node));
        Some(request.prev_log_id.index() <= matched_index(metrics, node))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, node: NodeId, member: &Member) -> PeerClient {
        let link = self.0.upgrade().map(|group| group.link(node, member.incarnation));
        let link = link.unwrap_or(Link { from: None, to: (node, member.incarnation) });
        PeerClient { link, group: self.0.clone(), known_commit: KnownCommit::default() }
    }
}

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, CallError> {
        if self.known_commit.is_redundant(&request) {
            return Ok(AppendEntriesResponse::Success);
        }
        let is_acknowledged = self.prepare(&mut request) == Some(true);
        let commit = request.leader_commit;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        match self.link.call(MemberCall::Append(request.into()), APPEND_TIMEOUT).await.map_err(rpc_error)? {
            // The follower was restored from a backup, or its disk lost synced data. openraft cannot handle that.
            Reply::Append(Appended::Conflict) if is_acknowledged => {
                self.link.call(MemberCall::Reverted, APPEND_TIMEOUT).await.map_err(rpc_error)?;
                Err(rpc_error(PeerError::Refused("it has lost acknowledged entries".into())))
            }
            Reply::Append(Appended::All) => {
                self.known_commit.accept(commit, last);
                Ok(AppendEntriesResponse::Success)
            }
            Reply::Append(appended) => Ok(appended.into()),
            _ => Err(rpc_error(unexpected_reply())),
        }
    }

    async fn vote(&mut self, request: VoteRequest<NodeId>, _: RPCOption) -> Result<VoteResponse<NodeId>, CallError> {
        let group = self.group.upgrade().ok_or_else(|| rpc_error(PeerError::Unavailable("closed".into())))?;
        Ok(group.leadership().collected_vote(self.link.to.0, &request))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<NodeId>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<Types, Fatal<NodeId>>> {
        let group = self.group.upgrade().ok_or_else(|| Unreachable::new(&PeerError::Unavailable("closed".into())))?;
        let (replica, store) = (group.replica.clone(), group.store());
        let needed = snapshot.meta.last_log_id.index();
        let _retained = group.transfers.begin(self.link.to.0, needed);
        drop(group);
        let sent = tokio::select! {
            biased;
            sent = transfer::send(&self.link, replica, &store, needed) => sent,
            closed = cancel => return Err(closed.into()),
        };
        // Committed state is valid in any term. The next append finds out if the receiver has a higher vote.
        sent.map(|()| SnapshotResponse::new(vote)).map_err(|error| Unreachable::new(&error).into())
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, CallError<InstallSnapshotError>> {
        Err(rpc_error(PeerError::Refused("snapshots are sent by full_snapshot".into())))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(2 * TICK))
    }
}
