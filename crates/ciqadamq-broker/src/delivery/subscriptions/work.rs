//! The QoS of a subscription to a declared group.

use ciqadamq_codec::to_subscription;
use ciqadamq_core::excerpt;
use ciqadamq_session_state::QueueHolder;
use rmqtt::codec::v5::SubscribeAckReason;
use rmqtt::types::{QoS, Subscribe};
use tracing::warn;

use super::Changes;
use crate::base::limits::holder::Holder;

impl Changes<'_> {
    /// A declared group refuses QoS 0, because a message that is sent at QoS 0 cannot return when its worker stops.
    ///
    /// A work queue grants only QoS 1. At QoS 2, client libraries send PUBREC before they call the handler.
    pub(super) fn fit_to_declared_group(&self, subscription: &mut Subscribe) -> Result<(), SubscribeAckReason> {
        if !subscription.opts.has_shared_group() || !self.session.caller.is_trusted() {
            return Ok(());
        }
        let key = to_subscription(subscription).key;
        let (declaration, work) =
            self.parent.replica.read(|state| (state.group_declaration(&key), state.work_status(&key)));
        if declaration.is_none() {
            return Ok(());
        }
        if subscription.opts.qos() != QoS::AtMostOnce {
            work.inspect(|_| subscription.opts.set_qos(QoS::AtLeastOnce));
            return Ok(());
        }
        // Many clients ignore a failure in SUBACK, so the operator must learn of it from the broker.
        let (env, client_id) = (&self.parent.env, &*self.session.engine.id.client_id);
        let group = Holder::of(QueueHolder::Group(&key));
        env.suspects().note_refusal_at_qos_0(&group, client_id);
        if let Some(suppressed) = env.log_budget().spend() {
            warn!(
                client_id,
                group = excerpt(&group.name),
                suppressed,
                "a declared group needs a subscription at QoS 1"
            );
        }
        Err(SubscribeAckReason::UnspecifiedError)
    }
}
