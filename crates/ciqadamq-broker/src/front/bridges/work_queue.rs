//! A bridge's queue whose group is a work queue.

use ciqadamq_core::WorkSettings;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Feature, State};

use super::upkeep::Step;
use super::{BridgeError, BridgeQueue, QueueLimits, WorkConsumer};
use crate::replica::Replica;

/// A durable work queue that at most one node consumes at a time.
///
/// At cluster version 7 it is a declared group without a member, in which the messages wait for the next version.
pub struct WorkQueue(pub(super) BridgeQueue);

impl WorkQueue {
    /// The group as the API names it.
    pub fn name(&self) -> &str {
        self.0.name.as_str()
    }

    /// Changes the settings. They reach the log within a second.
    pub fn configure(&self, limits: QueueLimits, work: WorkSettings) {
        self.0.roster.configure(&self.0.name, limits, work);
    }

    /// See [`BridgeQueue::is_draining`].
    pub fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// Whether another node could consume the queue.
    pub fn has_other_nodes(&self) -> bool {
        self.0.restored.get().is_ok_and(|broker| broker.replica().log.members().len() > 1)
    }

    /// The cluster version that a consumer needs, if an older one is in force.
    pub fn missing_version(&self) -> Option<u16> {
        let replica = self.0.restored.get().ok()?.replica();
        (!replica.has(Feature::WorkQueues)).then(|| Feature::WorkQueues.first_version())
    }

    /// See [`BridgeQueue::try_consume`].
    pub async fn try_consume(&mut self) -> Result<Option<WorkConsumer>, BridgeError> {
        let Ok(broker) = self.0.restored.get().cloned() else { return Ok(None) };
        let replica = broker.replica();
        // The declaration comes before the session, because only a work queue records the sender of each message.
        Step::take_all(Vec::from_iter(self.declaration(replica)), replica).await.map_err(BridgeError)?;
        if !replica.read(|state| self.is_work_queue(state)) {
            return Ok(None);
        }
        Ok(self.0.try_consume().await?.map(WorkConsumer::new))
    }

    /// Declares as much as the cluster version allows, if that is due.
    fn declaration(&self, replica: &Replica) -> Option<Step> {
        if replica.log.availability() != Availability::Leased || !replica.has(Feature::DeclaredGroups) {
            return None;
        }
        let entry = self.0.roster.entry(&self.0.name)?;
        let work = entry.work.filter(|_| replica.has(Feature::WorkQueues));
        let is_due = replica.read(|state| {
            if state.is_restoring() {
                return false;
            }
            self.0.roster.look(state);
            !entry.is_open(state) || work.is_some() && !self.is_work_queue(state)
        });
        is_due.then_some(Step::Declare(entry.name.group, entry.declaration?, work))
    }

    fn is_work_queue(&self, state: &State) -> bool {
        state.work_status(&self.0.name.group).is_some()
    }
}
