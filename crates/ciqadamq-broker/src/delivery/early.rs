//! Encodes a small QoS 0 message for an idle connection at once, in the task of its publisher.
//!
//! A queued message stays in memory until its recipient's task runs, and has left the CPU's caches by then. Encoding it
//! now lets the publisher free it while it is still there, and leaves the recipient nothing to do but write.
//!
//! A connection offers a [`Batch`] in its mailbox while it has nothing else to send, and while its messages need no check
//! and no hook. The batch counts as the start of the socket's buffer: its messages are sent, and can no longer expire or
//! be purged. Every other message takes the queue, which follows the batch.

use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_protocol::{Batch, Outgoing};
use rmqtt::types::QoS;

use super::Dispatcher;
use crate::base::control_characters::without_controls;
use crate::base::directives::for_recipient;
use crate::base::lifetime::{expiry, remaining_lifetime};
use crate::base::mailbox::State;
use crate::base::message::Delivery;

/// The most memory that the copies of one message may take. A queued message is shared by its recipients, so a picture or
/// a broadcast to a million devices must not be copied for each before any is written.
const COPIED_BYTES_MAX: usize = 4096;

impl Dispatcher {
    /// Returns whether the message is in the connection's batch. If it is not, the caller queues it.
    ///
    /// A message that has expired or is too large for the client is left to the queue too, which reports its loss.
    pub(super) fn encode_early(&self, mailbox: &mut State, delivery: &Delivery, recipients: usize) -> bool {
        // A trace shows a connection's packets in the order in which its task writes them.
        if !is_cheap_to_copy(delivery, recipients) || self.env.recorder().is_tracing() {
            return false;
        }
        let Some(batch) = open_batch(mailbox) else { return false };
        let (log, expiry_max) = (&self.replica.log, self.env.listener().message_expiry_interval);
        let now = log.now();
        let remaining = remaining_lifetime(delivery, expiry_max, now);
        let Some(expiry) = expiry(delivery, false, remaining, expiry_max, now) else { return false };
        let message = for_recipient(&delivery.message.publish, log.has_idempotency_keys());
        let outgoing = Outgoing {
            message: &without_controls(message, &self.env.settings()),
            qos: QoS::AtMostOnce,
            retain: delivery.retain,
            dup: false,
            packet_id: None,
            subscription_ids: delivery.subscription_ids.as_deref().unwrap_or_default(),
            expiry,
        };
        batch.publish(outgoing).inspect(|()| self.env.metrics().sent.inc()).is_ok()
    }
}

fn is_cheap_to_copy(delivery: &Delivery, recipients: usize) -> bool {
    delivery.qos == QoS::AtMostOnce && delivery.size as usize * recipients <= COPIED_BYTES_MAX
}

/// The connection's batch, unless it is full or something must be sent before a new message.
fn open_batch(mailbox: &mut State) -> Option<&mut Batch> {
    let must_wait = mailbox.is_signalled || mailbox.subscribing > 0 || mailbox.queue.has_waiting();
    let is_open = !must_wait && mailbox.close.is_none();
    mailbox.batch.as_mut().filter(|batch| is_open && batch.bytes() + COPIED_BYTES_MAX <= SMALL_BYTES)
}

#[cfg(test)]
mod tests;
