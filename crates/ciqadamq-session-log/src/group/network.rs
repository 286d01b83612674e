//! openraft's calls to other members.

use std::sync::Weak;

use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_consensus::{Member, rpc_error};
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
use parking_lot::Mutex;

use super::appends::Appends;
use super::{Group, TICK, transfer};
use crate::protocol::{Link, WHOLE_CALL_BYTES_MAX};
use crate::types::Types;

type CallError<E = Infallible> = RPCError<NodeId, Member, RaftError<NodeId, E>>;

pub(super) struct Network(pub(super) Weak<Group>);

pub(super) struct PeerClient {
    link: Link,
    group: Weak<Group>,
    /// The mutex only keeps the client `Sync`.
    appends: Mutex<Appends>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, node: NodeId, member: &Member) -> PeerClient {
        let link = self.0.upgrade().map(|group| group.link(node, member.incarnation));
        let link =
            link.unwrap_or(Link { from: None, to: (node, member.incarnation), part_bytes: WHOLE_CALL_BYTES_MAX });
        let appends = Mutex::new(Appends::new(link.clone(), self.0.clone()));
        PeerClient { link, group: self.0.clone(), appends }
    }
}

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, CallError> {
        let response = self.appends.get_mut().append(request).await.map_err(rpc_error)?;
        if let AppendEntriesResponse::HigherVote(vote) = &response
            && let Some(group) = self.group.upgrade()
            && !group.leadership().yields_to(self.link.to.0, vote.leader_id.into())
        {
            return Err(rpc_error(PeerError::Unavailable("its vote may be that of another history".into())));
        }
        Ok(response)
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
