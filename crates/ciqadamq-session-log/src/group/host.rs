//! Connects this group to the leadership layer.

use std::time::Duration;

use ciqadamq_consensus::Incarnation;
use ciqadamq_consensus::leadership::{Leadership, StepDown};
use ciqadamq_consensus::tasks::{Host, Signals};
use ciqadamq_core::{NodeId, PeerError};
use ciqadamq_session_state::FORMAT_VERSION;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::{MappedMutexGuard, MutexGuard};

use super::Group;
use crate::lease::LEASE;
use crate::protocol::{Call, MemberCall, Reply, unexpected_reply};
use crate::status::{self, Details, Load, Own, Status};
use crate::types::{Raft, Types};

/// A node that accepts this cluster version knows [`Call::Load`].
const LOAD_VERSION: u16 = 5;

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
        let lease_for = self.is_active().then_some(self.replica.process);
        // A node that was rolled back to an older version refuses the newer call. It gets the older call once its last
        // response has become outdated.
        let call: Call = if self.reports_load(node) { Call::Load { lease_for } } else { Call::Report { lease_for } };
        let reply = match transport.call(node, None, call, LEASE).await {
            // Version 2.1.0 cannot decode the call.
            Err(PeerError::Refused(_)) => {
                transport.call(node, None, Call::Probe { state_format: FORMAT_VERSION, lease_for }, LEASE).await
            }
            reply => reply,
        };
        let status = match reply? {
            Reply::Status(summary) => status::join(summary, None, Load::default()),
            Reply::Report(summary, report) => status::join(summary, Some(report), Load::default()),
            Reply::Load(summary, report, load) => status::join(summary, report, load),
            _ => return Err(unexpected_reply()),
        };
        if status.node == node { Ok(status) } else { Err(unexpected_reply()) }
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
    fn reports_load(&self, node: NodeId) -> bool {
        let accepted = |status: &Status| status.details.figures.as_ref().map(|figures| figures.version_max);
        self.leadership().recent(node).and_then(accepted) >= Some(LOAD_VERSION)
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
