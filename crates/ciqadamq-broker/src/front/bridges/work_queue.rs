//! A bridge's queue whose group is a work queue.

use ciqadamq_core::WorkSettings;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Feature, Limits, State};
use tokio::time::Instant;

use super::former::FormerQueues;
use super::takeover::{LAG_MAX, LastTurn};
use super::upkeep::Step;
use super::window::Width;
use super::{BridgeError, BridgeQueue, QueueLimits, WorkConsumer};
use crate::replica::Replica;

/// A durable work queue that at most one node consumes at a time.
///
/// At cluster version 7 it is a declared group without a member, in which the messages wait for the next version.
pub struct WorkQueue {
    pub(super) queue: BridgeQueue,
    pub(super) store: Limits,
    pub(super) last_turn: LastTurn,
}

impl WorkQueue {
    /// The group as the API names it.
    pub fn name(&self) -> &str {
        self.queue.name.as_str()
    }

    /// Changes the settings. They reach the log within a second.
    ///
    /// The window may be narrower than [`WorkSettings::fixed_window`], down to four messages for each of the reader's
    /// `requests_max` concurrent attempts. That is so in a short queue, in a small store, and for texts without order.
    pub fn configure(&self, limits: QueueLimits, work: WorkSettings, requests_max: u16) {
        let width = Width { filter: &self.queue.name.group.filter, limits, store: self.store, requests_max };
        self.queue.roster.configure(&self.queue.name, limits, width.narrow(work));
    }

    /// See [`BridgeQueue::is_draining`].
    pub fn is_draining(&self) -> bool {
        self.queue.is_draining()
    }

    /// This node's id, once the node has started.
    pub fn node(&self) -> Option<u64> {
        Some(self.queue.restored.get().ok()?.scx().node.id())
    }

    /// Whether another node could consume the queue.
    pub fn has_other_nodes(&self) -> bool {
        self.queue.restored.get().is_ok_and(|broker| broker.replica().log.members().len() > 1)
    }

    /// The cluster version that a consumer needs, if an older one is in force.
    pub fn missing_version(&self) -> Option<u16> {
        let replica = self.queue.restored.get().ok()?.replica();
        (!replica.has(Feature::WorkQueues)).then(|| Feature::WorkQueues.first_version())
    }

    /// Like [`BridgeQueue::try_consume`], but also takes the queue from a node whose replica lags. Drop the last consumer first.
    pub async fn try_consume(&mut self) -> Result<Option<WorkConsumer>, BridgeError> {
        let Ok(broker) = self.queue.restored.get().cloned() else { return Ok(None) };
        let replica = broker.replica();
        let may_take_over = self.last_turn.allows_takeover(Instant::now());
        if broker.sessions().login_pause().is_in_force(replica) {
            return Ok(None);
        }
        // The declaration comes before the session, because only a work queue records the sender of each message.
        Step::take_all(Vec::from_iter(self.declaration(replica)), replica).await.map_err(BridgeError)?;
        if !replica.read(|state| self.is_work_queue(state)) {
            return Ok(None);
        }
        let lagging = if may_take_over { replica.log.lagging_nodes(LAG_MAX) } else { Vec::new() };
        let Some(consumer) = self.queue.try_consume_instead_of(&lagging).await? else { return Ok(None) };
        self.last_turn = LastTurn::Running;
        let name = &self.queue.name;
        let entries = self.queue.roster.entries();
        let former = replica.read(|state| FormerQueues::find(state, name.clone(), &entries));
        Ok(Some(WorkConsumer::new(consumer, name.group.clone(), former)))
    }

    /// Declares as much as the cluster version allows, if that is due.
    fn declaration(&self, replica: &Replica) -> Option<Step> {
        if replica.log.availability() != Availability::Leased || !replica.has(Feature::DeclaredGroups) {
            return None;
        }
        let entry = self.queue.roster.entry(&self.queue.name)?;
        let work = entry.work.filter(|_| replica.has(Feature::WorkQueues));
        let is_due = replica.read(|state| {
            if state.is_restoring() {
                return false;
            }
            self.queue.roster.look(state);
            !entry.is_open(state) || work.is_some() && !self.is_work_queue(state)
        });
        is_due.then_some(Step::Declare(entry.name.group, entry.declaration?, work))
    }

    fn is_work_queue(&self, state: &State) -> bool {
        state.work_status(&self.queue.name.group).is_some()
    }
}
