//! Notices the messages that the backend misses because its group has ended.

use ciqadamq_session_state::{Session, State};
use rmqtt::types::QoS;

use super::{Routed, Routing};
use crate::base::limits::discards::NO_BACKEND;
use crate::base::message::Message;

impl Routing {
    /// Reads the state only for a message on the filter of an ended group.
    pub(super) fn note_if_missed(&self, routed: &Routed) {
        let Message { from, publish, .. } = &*routed.message;
        // A clean session on another node may be the backend's.
        if publish.qos == QoS::AtMostOnce || publish.target_clientid.is_some() || !routed.nodes.is_empty() {
            return;
        }
        let replica = self.sessions.replica();
        let Some(group) = replica.ended_groups.matching(&publish.topic) else { return };
        let reaches_backend = |state: &State| {
            let mut local = routed.local.iter().filter_map(|(mailbox, _)| state.session(&mailbox.id.client_id));
            state.reaches_backend(&publish.topic, &from.client_id) || local.any(Session::is_trusted)
        };
        if routed.count == 0 || !replica.read(reaches_backend) {
            self.env.metrics().discards.note_backend_loss(&group, NO_BACKEND, 1);
        }
    }
}
