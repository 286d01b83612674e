//! Reports the messages that the backend's own client throws away.

use ciqadamq_session_state::{self as state, HolderKind, QueueHolder};

use super::Client;
use crate::base::limits::Limit;
use crate::base::limits::discards::FAILURE_CODE;
use crate::base::limits::holder::Holder;
use crate::base::limits::members::is_membership_at_qos_0;

impl Client {
    /// A failure code discards the message. `logged` is the log's record of it, which names its group.
    pub(super) fn note_failure_code(&self, logged: Option<&state::Delivery>) {
        if !self.session.caller.is_trusted() {
            return;
        }
        let client_id = &*self.engine.id.client_id;
        let group = self.broker.replica().read(|state| Some(Holder::of(state.source_of(logged?)?.holder)));
        let holder = group.unwrap_or_else(|| Holder::new(HolderKind::Session, client_id));
        let details = Limit::of_member(&holder, client_id);
        self.broker.metrics().discards.note_described_loss(&holder, FAILURE_CODE, 1, details);
    }

    /// Call it when the connection ends. The state forgets a clean session, and with it the cause of the group's losses.
    pub(super) fn note_memberships_at_qos_0(&self) {
        if !self.session.caller.is_trusted() {
            return;
        }
        self.broker.replica().read(|state| {
            let subscriptions = self.session.logged(state).into_iter().flat_map(|session| session.subscriptions.iter());
            for subscription in subscriptions.filter(|subscription| is_membership_at_qos_0(state, subscription)) {
                let group = Holder::of(QueueHolder::Group(&subscription.key));
                self.broker.env().suspects().note_departure_at_qos_0(&group, &self.engine.id.client_id);
            }
        });
    }
}
