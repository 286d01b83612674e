//! The messages of other plugins, such as bridges and `$SYS` topics.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_log::Availability;
use ciqadamq_session_state::Retain;
use rmqtt::types::{FromType, MsgID, QoS};

use super::{Order, Origin, Outcome, Publisher};
use crate::base::failure::Failure;
use crate::base::message::Message;

/// The longest wait of one message during a memory alarm. The message is then published anyway, because a bridge does
/// not repeat a refused message.
const ALARM_WAIT: Duration = Duration::from_secs(1);

impl Publisher {
    /// Publishes a plugin's message, and returns the number of recipients. If the log fails, the direct recipients
    /// still get the message.
    pub(crate) async fn publish_for_plugin(
        &self,
        message: Arc<Message>,
        msg_id: Option<MsgID>,
    ) -> Result<usize, Failure> {
        if self.env.memory().has_alarm() && matches!(message.from.typ(), FromType::Bridge | FromType::Admin) {
            Box::pin(self.env.memory().wait_until(ALARM_WAIT, |memory| !memory.has_alarm())).await;
        }
        let availability = self.replica.hold().await;
        let mut staged = self.stage(&message, None, Origin::Plugin(msg_id), false).await?;
        if message.publish.qos != QoS::AtMostOnce && !self.replica.may_acknowledge(availability) {
            // Without a lease the replica may lack subscribers, so the plugin must not be told of success.
            staged.result.get_or_insert(Err(Failure::NoQuorum));
        }
        match self.complete(staged, &mut Order::default()).await {
            Outcome::Published(recipients) => Ok(recipients),
            Outcome::Duplicate => Ok(0),
            Outcome::Unstored(failure) | Outcome::Refused(failure) | Outcome::Unknown(failure) => Err(failure),
        }
    }

    /// Decides whether a plugin's Retained Message is stored again as it is published.
    ///
    /// A plugin stores such a message and publishes it in two steps, and another message may be stored in between.
    /// Storing it again ensures that the last value that subscribers get is also the stored one.
    pub(super) async fn renew_retained(&self, message: &Message) -> Retain {
        let can_log = self.replica.log.availability() == Availability::Leased && self.replica.store_refusal().is_none();
        if !(can_log && self.retention.logs_retained() && self.replica.has_operations()) {
            return Retain::FlagOnly;
        }
        self.dispatcher.flush_forwarded().await;
        self.retention.renewal(message)
    }
}
