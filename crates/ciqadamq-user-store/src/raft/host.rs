//! Connects this group to the leadership layer.

use std::time::Duration;

use ciqadamq_consensus::leadership::{self, Delays, Leadership, StepDown};
use ciqadamq_consensus::tasks::{Host, Signals};
use ciqadamq_core::{NodeId, PeerError};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{LogId, Vote};
use parking_lot::{MappedMutexGuard, MutexGuard};
use tokio::time::{Instant, sleep};

use super::events::Cause;
use super::node::Node;
use super::probes;
use super::types::{Call, Incarnation, Raft, Reply, Types};

/// How often a handover checks whether it is complete.
const POLL: Duration = Duration::from_millis(5);

pub(crate) type Own = leadership::Own<()>;

/// The latest request of a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Heard {
    pub(crate) vote: Vote<NodeId>,
    pub(crate) committed: Option<LogId<NodeId>>,
    at: Instant,
}

impl Node {
    /// Notes a leader's request before openraft handles it, because its core may be waiting for the disk.
    pub(crate) fn hear(&self, vote: Vote<NodeId>, committed: Option<LogId<NodeId>>) {
        if self.extent().is_none_or(|extent| extent.accepts(&vote)) {
            self.leadership().note_support();
        }
        if self.heard().is_none_or(|heard| heard.vote <= vote) {
            *self.heard.lock() = Some(Heard { vote, committed, at: Instant::now() });
        }
    }

    /// The leader that has called lately.
    pub(crate) fn heard(&self) -> Option<Heard> {
        self.heard.lock().filter(|heard| heard.at.elapsed() < self.config.timing.election.1)
    }

    pub(crate) fn report_resignation(&self, cause: Cause, successor: Option<NodeId>) {
        *self.events.resignations.lock().entry(cause).or_default() += 1;
        if cause == Cause::Stopping {
            tracing::info!(successor, "users: handing over the leadership before stopping");
        } else {
            let cause = cause.as_str();
            let disk_delay_ms = self.progress.disk.delay().as_millis() as u64;
            tracing::warn!(cause, successor, disk_delay_ms, "users: this node gives up the leadership");
        }
    }

    /// A leader that cannot be called learns of its successor only from the responses to its probes.
    fn is_replaced(&self) -> bool {
        let own = self.observe().status;
        self.heard().is_some_and(|heard| own.vote <= heard.vote.leader_id.into())
            || self.leadership().leader(&own).is_some()
    }
}

impl Host for Node {
    type Types = Types;
    type Details = ();

    fn leadership(&self) -> MappedMutexGuard<'_, Leadership<()>> {
        MutexGuard::map(self.leadership.lock(), |leadership| leadership)
    }

    fn signals(&self) -> &Signals {
        &self.signals
    }

    fn running_raft(&self) -> Option<Raft> {
        self.raft().ok()
    }

    fn observe(&self) -> Own {
        let extent = self.extent();
        let marks = self.standing.marks();
        let delay = self.progress.disk.delay();
        let status = leadership::Status {
            node: self.id(),
            incarnation: self.incarnation(),
            vote: extent.and_then(|extent| extent.vote).map(|vote| vote.leader_id.into()).unwrap_or_default(),
            last: extent.and_then(|extent| extent.last).map(Into::into),
            is_unable_to_lead: !self.has_space(),
            delay,
            ..leadership::Status::default()
        };
        let mut own = Own::new(status, self.metrics().as_ref());
        own.delays = Delays { typical_append: delay, is_busy: self.progress.disk.is_busy(), ..Delays::default() };
        let leadership = self.leadership();
        own.status.is_active = extent.is_some() && !marks.is_diverged && self.probes.is_vetted(&leadership, &own);
        // Read after the vetting, whose responses may have set it.
        own.status.may_have_forgotten = self.standing.marks().abstains;
        // This group's leader sends heartbeats, which show that its raft makes progress.
        leadership.complete(&mut own, |_| leadership.unsupported_for() > self.config.timing.election.1);
        own
    }

    async fn probe(&self, node: NodeId) -> Result<leadership::Status<()>, PeerError> {
        probes::probe(self, node).await
    }

    async fn request_vote(
        &self,
        (node, incarnation): (NodeId, Incarnation),
        request: VoteRequest<NodeId>,
        limit: Duration,
    ) -> Option<VoteResponse<NodeId>> {
        match self.network.call(node, Some(incarnation), Call::Vote(request.into()), limit).await {
            Ok(Reply::Vote(response)) => Some(response.into()),
            _ => None,
        }
    }

    /// The probes name the successor.
    async fn transfer_to(&self, _: (NodeId, Incarnation)) {
        while !self.is_replaced() {
            sleep(POLL).await;
        }
    }

    fn report_step_down(&self, own: &Own, reason: StepDown, successor: NodeId) {
        let cause = match reason {
            StepDown::Stopping => Cause::Stopping,
            StepDown::NotServing | StepDown::Store => Cause::FullDisk,
            StepDown::SlowDisk | StepDown::Stalled => Cause::SlowDisk,
            StepDown::Links if own.status.reaches_quorum(&own.members) => Cause::PartialPartition,
            StepDown::Links => Cause::NoQuorum,
        };
        self.report_resignation(cause, Some(successor));
    }
}
