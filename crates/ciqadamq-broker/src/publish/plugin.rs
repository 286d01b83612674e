//! The messages of other plugins, such as bridges and `$SYS` topics.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_memory_pool::{Claim, Permit};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::Retain;
use rmqtt::types::{FromType, MsgID, QoS};
use tokio::time::{sleep, timeout};

use super::{Order, Origin, Outcome, Publisher};
use crate::base::failure::Failure;
use crate::base::message::Message;

/// The longest wait of one message for memory. The message is then published anyway, because a bridge does not repeat a
/// refused message.
const MEMORY_WAIT: Duration = Duration::from_secs(1);
const ALARM_POLL_EVERY: Duration = Duration::from_millis(20);

impl Publisher {
    /// Publishes a plugin's message, and returns the number of recipients. If the log fails, the direct recipients
    /// still get the message.
    pub(crate) async fn publish_for_plugin(
        &self,
        message: Arc<Message>,
        msg_id: Option<MsgID>,
    ) -> Result<usize, Failure> {
        // Only the plugins that bring messages from outside are slowed down. The others may run in a hook, and would then
        // wait for the message that has fired it.
        let _permit = match message.from.typ() {
            FromType::Bridge => Box::pin(self.wait_for_memory(Some(Claim::complete(message.size())))).await,
            // A request of RabbitMQ's management API has the permit of its body already.
            FromType::Admin => Box::pin(self.wait_for_memory(None)).await,
            _ => None,
        };
        let availability = self.replica.hold().await;
        let mut staged = self.stage(&message, None, Origin::Plugin(msg_id), false).await?;
        if message.publish.qos != QoS::AtMostOnce && !self.replica.may_acknowledge(availability) {
            // Without a lease the replica may lack subscribers, so the plugin must not be told of success.
            staged.result.get_or_insert(Err(Failure::NoQuorum));
        }
        let (outcome, confirmations) = self.complete(staged, &mut Order::default()).await;
        for confirmation in confirmations {
            if !confirmation.await {
                return Err(Failure::Unconfirmed);
            }
        }
        match outcome {
            Outcome::Published(recipients) => Ok(recipients),
            Outcome::Duplicate => Ok(0),
            Outcome::Unstored(failure) | Outcome::Refused(failure) | Outcome::Unknown(failure) => Err(failure),
        }
    }

    /// Waits for the end of the alarm, and then for the claim's permit.
    async fn wait_for_memory(&self, claim: Option<Claim>) -> Option<Permit> {
        let waiting = async {
            while self.env.alarm().messages.is_on() {
                sleep(ALARM_POLL_EVERY).await;
            }
            Some(self.env.pool().acquire(claim?).await)
        };
        timeout(MEMORY_WAIT, waiting).await.unwrap_or_else(|_| claim.map(|claim| self.env.pool().overdraw(claim)))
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
