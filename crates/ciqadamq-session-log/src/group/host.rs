//! Connects this group to the leadership layer.

use std::time::Duration;

use ciqadamq_consensus::Incarnation;
use ciqadamq_consensus::leadership::{Leadership, StepDown};
use ciqadamq_consensus::tasks::{Host, Signals};
use ciqadamq_core::{NodeId, PeerError};
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::Group;
use crate::lease::LEASE;
use crate::protocol::{Call, MemberCall, Reply, unexpected_reply};
use crate::status::{self, Details, Own, Status};
use crate::types::{Raft, Types};

impl Host for Group {
    type Types = Types;
    type Details = Details;

    fn leadership(&self) -> MappedMutexGuard<'_, Leadership<Details>> {
        MutexGuard::map(self.contacts.lock(), |contacts| &mut contacts.leadership)
    }

    fn signals(&self) -> &Signals {
        &self.signals
    }

    fn running_raft(&self) -> Option<Raft> {
        self.raft()
    }

    fn observe(&self) -> Own {
        self.describe(None)
    }

    async fn probe(&self, node: NodeId) -> Result<Status, PeerError> {
        let transport = self.transport().ok_or(PeerError::NoAddress(node))?;
        let status = match transport.call(node, None, self.probe_for(node), LEASE).await? {
            Reply::Load(summary, Some(report), load) => status::join(summary, report, load, None),
            Reply::Terms(summary, Some(report), load, terms) => status::join(summary, report, load, terms),
            _ => return Err(unexpected_reply()),
        };
        if status.node != node {
            return Err(unexpected_reply());
        }
        if status.is_leading && self.leadership().has_reported_conflict(node) {
            self.compare_members(&status).await;
        }
        Ok(status)
    }

    async fn request_vote(
        &self,
        (node, incarnation): (NodeId, Incarnation),
        request: VoteRequest<NodeId>,
        limit: Duration,
    ) -> Option<VoteResponse<NodeId>> {
        match self.link(node, incarnation).call(MemberCall::Vote(request.into()), limit).await {
            Ok(Reply::Vote(response)) => Some(response.into()),
            _ => None,
        }
    }

    async fn transfer_to(&self, (node, incarnation): (NodeId, Incarnation)) {
        // If this call fails, the other nodes hold an ordinary election a little later.
        drop(self.link(node, incarnation).call(MemberCall::Campaign, LEASE).await);
        self.wait_for_leader(|leader| leader.vote.node != self.config.node).await;
    }

    fn report_step_down(&self, _: &Own, reason: StepDown, successor: NodeId) {
        let cause = explain(reason);
        if reason == StepDown::Stopping {
            tracing::info!(cause, successor, "stepping down as the leader of the sessions");
        } else {
            tracing::warn!(cause, successor, "stepping down as the leader of the sessions");
        }
        self.counters.step_downs(reason).inc();
    }
}

impl Group {
    async fn compare_members(&self, leader: &Status) {
        let Some((transport, own)) = self.transport().zip(self.metrics()) else { return };
        let changed_at = own.membership_config.log_id().map(|id| id.index);
        let has_own_change = changed_at < self.conflict_with(&self.store(), leader);
        let theirs = match transport.call(leader.node, None, Call::Membership, LEASE).await {
            Ok(Reply::Membership(members)) if has_own_change => members.map(Into::into),
            // After an error, the next probe asks again.
            _ => None,
        };
        self.leadership().note_members(leader.node, theirs, &own.membership_config);
    }

    fn probe_for(&self, node: NodeId) -> Call {
        let lease_for = self.is_active().then_some(self.replica.process);
        // Only a node whose history is in doubt needs the terms.
        let is_in_doubt = !self.replica.lease.is_current() || self.leadership().has_reported_conflict(node);
        if is_in_doubt { Call::Terms { lease_for } } else { Call::Load { lease_for } }
    }
}

fn explain(reason: StepDown) -> &'static str {
    match reason {
        StepDown::Stopping => "this node is stopping",
        StepDown::NotServing => "this node cannot serve; /ready has the reason",
        StepDown::Store => "this node's store is damaged or its checkpoints are behind",
        StepDown::SlowDisk => "this node's disk is much slower than the others'",
        StepDown::Stalled => "entries are not being committed through this node",
        StepDown::Links => "another node is connected to more voters",
    }
}
