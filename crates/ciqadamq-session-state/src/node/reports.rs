//! The facts that a connection reports to the log, because events depend on them. Before version 4 these calls do
//! nothing.

use ciqadamq_core::EventKind;

use crate::{ConnectionId, LossReason, Node, Operation, State};

impl Node {
    /// Says how long ago the client sent its last packet. Call it just before [`Node::detach`].
    pub fn note_idle(&mut self, state: &State, id: ConnectionId, millis: u32) {
        if let Some(connection) = self.connections.get_mut(&id).filter(|_| state.data.rules.proposes_reports) {
            connection.idle_millis = millis;
        }
    }

    /// Says that the broker itself ends the connection, so that no message of a work queue fails by that. Call it before
    /// [`Node::detach`].
    pub fn excuse(&mut self, state: &State, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.is_excused = state.data.rules.has_work_queues;
        }
    }

    /// Says that the connection's login is revoked, so that its end causes no push events. Call it before [`Node::detach`].
    pub fn suspend(&mut self, state: &State, id: ConnectionId) {
        if let Some(connection) = self.connections.get(&id).filter(|_| state.data.rules.proposes_reports) {
            self.proposer.push_for(connection.session(), |handle| Operation::Suspend(handle, true));
        }
    }

    /// Says that the driver has dropped a QoS 1 or 2 message for the connection. Only the first report is proposed.
    pub fn report_loss(&mut self, state: &State, id: ConnectionId, reason: LossReason) {
        let Some(connection) = self.connections.get_mut(&id).filter(|connection| !connection.has_reported_loss) else {
            return;
        };
        if state.data.rules.proposes_reports && state.index.has_takers_of(EventKind::Dropped) {
            connection.has_reported_loss = true;
            self.proposer.push_for(connection.session(), |handle| Operation::ReportLoss(handle, reason));
        }
    }
}
