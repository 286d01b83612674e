//! Handles calls from other nodes.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_consensus::tasks::{Host as _, Refusal, respond_to_vote};
use ciqadamq_core::{InternalService, Reachability, ServiceError};
use openraft::error::{CheckIsLeaderError, ClientWriteError, InstallSnapshotError};
use openraft::raft::{AppendEntriesRequest, InstallSnapshotRequest};

use super::formation::not_a_member;
use super::node::{Node, is_leader};
use super::not_ready::{Forgotten, NotReady};
use super::types::{
    Batch, Call, Envelope, Hello, Incarnation, Outcome, ProposeError, RaftError, ReadIndexError, Reign, Reply, Types,
    decode, encode_reply,
};
use super::wire::Taken;
use super::{comparison, members, probes, repair, visibility};

/// The timeout of the call to a node that has announced its return.
const CALL_BACK: Duration = Duration::from_millis(500);

/// The service `users`.
pub(crate) struct UsersService {
    pub(crate) node: Arc<Node>,
}

#[async_trait]
impl InternalService for UsersService {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let Envelope { from, to, call } =
            decode(&body).map_err(|e| ServiceError::BadRequest(format!("the call {e}")))?;
        drop(body);
        let node = &self.node;
        let me = (node.id(), node.incarnation());
        if let Some(to) = to.filter(|to| *to != me) {
            return Err(ServiceError::BadRequest(format!(
                "this is node {}, and its data directory is not the one that node {} had when it became a member; \
                 remove it and add it again (ciqadamq cluster remove, ciqadamq cluster add)",
                me.0, to.0
            )));
        }
        if matches!(call, Call::Append(_) | Call::Snapshot(_)) {
            node.probes.note_leader(from);
        }
        let raft = || node.raft().map_err(unavailable);
        let reply = match call {
            Call::Append(rpc) => {
                let rpc = AppendEntriesRequest::from(rpc);
                check_append(node, &rpc).map_err(unavailable)?;
                if !rpc.entries.is_empty() {
                    refuse_without_space(node)?;
                }
                Reply::Append(raft()?.append_entries(rpc).await.map_err(broken)?.into())
            }
            Call::Vote(rpc) => {
                Reply::Vote(respond_to_vote(&**node, &raft()?, rpc.into()).await.map_err(broken)?.into())
            }
            Call::Snapshot(rpc) => {
                let rpc = InstallSnapshotRequest::<Types>::from(rpc);
                comparison::check_snapshot(node, from, &rpc).await?;
                refuse_without_space(node)?;
                Reply::Snapshot(match raft()?.install_snapshot(rpc).await {
                    Ok(taken) => Taken::Yes(taken.vote.into()),
                    Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => Taken::Mismatch {
                        expected: (mismatch.expect.id, mismatch.expect.offset),
                        got: (mismatch.got.id, mismatch.got.offset),
                    },
                    Err(RaftError::Fatal(error)) => return Err(broken(error)),
                })
            }
            Call::FetchSnapshot { covering, offset } => {
                let piece = repair::serve(node, from, covering.into(), offset).await;
                Reply::FetchSnapshot(piece.map_err(|error| error.to_string()))
            }
            Call::Status(status) => Reply::Status(probes::respond(node, from, &status)),
            Call::Membership(theirs) => {
                let metrics = node.metrics().filter(|_| !comparison::lacks_change(node, &theirs.into()));
                Reply::Membership(metrics.map(|metrics| (*metrics.membership_config).clone().into()))
            }
            Call::Hello => Reply::Hello(hello(node)),
            Call::Leaving(boot) => {
                if node.member(from.0).is_some_and(|member| member.incarnation == from.1) {
                    node.probes.note_departure(from, boot);
                }
                Reply::Hello(hello(node))
            }
            Call::Announce => {
                node.probes.note_return(from);
                if matches!(node.network.peers.reachability(from.0), Reachability::Unreachable { .. }) {
                    // The network layer records whether the node was reachable.
                    let _ = node.network.call(from.0, Some(from.1), Call::Hello, CALL_BACK).await;
                }
                Reply::Hello(hello(node))
            }
            Call::Propose(batch) => Reply::Propose(propose(node, batch).await),
            Call::Seen(reign, id) => Reply::Seen(!node.proposed.lock().ban(reign, id)),
            Call::Reached(index) => Reply::Reached(visibility::respond(node, index).await),
            Call::ReadIndex => Reply::ReadIndex(read_index(node, from).await),
            Call::AddMember(id, url) => Reply::Members(members::add_as_leader(node, id, &url).await),
            Call::RemoveMember(id) => Reply::Members(members::remove_as_leader(node, id).await),
            Call::Removed => {
                // This only triggers a check: the node then asks the leader whether it was really removed.
                node.miss(not_a_member(node));
                Reply::Hello(hello(node))
            }
        };
        encode_reply(&reply)
    }
}

/// Compares a request with this node's log, and notes its leader.
fn check_append(node: &Node, rpc: &AppendEntriesRequest<Types>) -> Result<(), Refusal> {
    let entries = rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id));
    comparison::check_request(node, &rpc.vote, entries)?;
    node.hear(rpc.vote, rpc.leader_commit);
    // A heartbeat names the last entry that this node has acknowledged.
    if let Some(acknowledged) = rpc.prev_log_id.filter(|_| rpc.entries.is_empty())
        && node.log().is_some_and(|log| log.extent().accepts(&rpc.vote) && log.ends_before(&acknowledged))
    {
        node.abstain(Forgotten::AcknowledgedEntry { index: acknowledged.index });
    }
    Ok(())
}

/// Refuses entries and snapshots while the disk is nearly full.
///
/// The other members go on committing changes without this node, and one may delete a user. The node therefore also refuses
/// logins until it has caught up.
fn refuse_without_space(node: &Node) -> Result<(), ServiceError> {
    let Some(low_space) = node.space_problem() else { return Ok(()) };
    node.miss(NotReady::LowSpace(low_space.clone()));
    Err(unavailable(low_space))
}

/// The response to a call that the other node should repeat later.
pub(super) fn unavailable(error: impl Display) -> ServiceError {
    ServiceError::Unavailable(error.to_string())
}

/// The response if this node's raft has stopped. The caller retries later.
fn broken(error: impl Display) -> ServiceError {
    ServiceError::Unavailable(format!("the replicated log has stopped: {error}"))
}

pub(crate) fn hello(node: &Node) -> Hello {
    let members = node.members().into_iter().map(|(id, member)| (id, member.incarnation)).collect();
    Hello { node: node.id(), incarnation: node.incarnation(), members }
}

/// Appends a batch, after a quorum has confirmed that this node still leads in the batch's reign.
///
/// Without that check, an entry that only this node has could commit long after its caller was told that the change
/// failed.
pub(crate) async fn propose(node: &Node, batch: Batch) -> Result<(u64, Outcome), ProposeError> {
    let raft = node.raft().map_err(|_| ProposeError::NotLeader)?;
    {
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        if !is_leader(&metrics) || Reign::by(&metrics.vote) != batch.reign {
            return Err(ProposeError::NotLeader);
        }
    }
    let low_space = node.space_problem().map(|problem| problem.to_string());
    if let Some(reason) = low_space.or_else(|| node.store_problem()) {
        return Err(ProposeError::CannotWrite(reason));
    }
    raft.get_read_log_id().await.map_err(|error| match error {
        RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_)) => ProposeError::NotLeader,
        RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => ProposeError::NoQuorum,
        RaftError::Fatal(_) => ProposeError::NotLeader,
    })?;
    if node.leadership().is_handing_over() {
        return Err(ProposeError::NotLeader);
    }
    if !node.proposed.lock().admit(batch.reign, batch.id) {
        // The batch is a duplicate or was banned.
        return Err(ProposeError::Unknown);
    }
    match raft.client_write(batch).await {
        Ok(written) => Ok((written.log_id.index, written.data)),
        // It may have been in the log before the leader changed.
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)) | RaftError::Fatal(_)) => {
            Err(ProposeError::Unknown)
        }
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => Err(ProposeError::Unknown),
    }
}

/// The index that a member must apply to have every change that was acknowledged before its request.
pub(crate) async fn read_index(node: &Node, from: (u64, Incarnation)) -> Result<u64, ReadIndexError> {
    let raft = node.raft().map_err(|_| ReadIndexError::NotLeader)?;
    let (read, _) = raft.get_read_log_id().await.map_err(|error| match error {
        RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => ReadIndexError::NoQuorum,
        RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_)) | RaftError::Fatal(_) => ReadIndexError::NotLeader,
    })?;
    // Check this last: only a confirmed leader is sure to know the current members.
    if node.member(from.0).is_none_or(|member| member.incarnation != from.1) {
        return Err(ReadIndexError::NotMember);
    }
    Ok(read.map_or(0, |id| id.index))
}
