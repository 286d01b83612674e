//! Encodes one PUBLISH, after the checks and hooks of its delivery.

use bytes::Bytes;
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_protocol::{Expiry, Outgoing};
use ciqadamq_session_state::Millis;
use rmqtt::types::{From, MessageExpiryCheckResult, Publish, Reason};

use super::Client;
use super::socket::Body;
use crate::base::control_characters::without_controls;
use crate::base::directives::for_recipient;
use crate::base::lifetime::{expiry, remaining_lifetime};
use crate::base::mailbox::queue::Outbound;
use crate::base::message::{DropCause, tie};
use crate::replica::SKEW_TOLERATED;
use crate::replica::content::Reader;
use crate::sessions::access::kept;

/// The clocks at the start of a batch.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    /// The log time.
    now: Millis,
    /// How far the wall clock is ahead of the log time. `None` if no hook needs the wall clock.
    skew: Option<Millis>,
}

/// Where a large payload is.
pub(super) enum Source {
    /// The payload is in memory for all its receivers.
    Shared,
    Stored(Box<Reader>),
    /// The payload was made for this receiver.
    Private,
}

/// Why a message is not sent.
type Dropped = Box<DropCause>;

impl Client {
    pub(super) fn read_clock(&self) -> Clock {
        let log = &self.broker.replica().log;
        Clock { now: log.now(), skew: (!self.broker.unused_hooks().delivery).then(|| log.clock_skew()) }
    }

    pub(super) async fn send(
        &mut self,
        next: &Outbound,
        source: Source,
        Clock { now, skew }: Clock,
    ) -> Result<(), Dropped> {
        let delivery = &next.delivery;
        if !kept::may_deliver(self.broker.owners(), &self.session, delivery).await {
            return Err(DropCause::Forbidden.into());
        }
        if let Some(skew) = skew {
            return Box::pin(self.send_with_hooks(next, source, now, skew)).await;
        }
        let expiry_max = self.broker.env().listener().message_expiry_interval;
        let remaining = remaining_lifetime(delivery, expiry_max, now);
        let expiry = expiry(delivery, next.dup, remaining, expiry_max, now).ok_or_else(expired)?;
        self.write_publish(next, source, &delivery.message.publish, delivery.retain, expiry)?;
        self.broker.recorder().sent_publish_with(&self.engine.id, || as_sent(next).1);
        Ok(())
    }

    async fn send_with_hooks(
        &mut self,
        next: &Outbound,
        source: Source,
        now: Millis,
        skew: Millis,
    ) -> Result<(), Dropped> {
        let (from, mut publish) = as_sent(next);
        let expiry_max = self.broker.env().listener().message_expiry_interval;
        let extension = next.delivery.extension(expiry_max);
        let mut remaining = self.check_expiry(&from, &mut publish, skew + extension).await;
        if remaining.is_expiry()
            && let current = self.broker.replica().log.clock_skew()
            && (current - skew).abs() >= SKEW_TOLERATED
        {
            // The wall clock has jumped during this batch.
            remaining = Box::pin(self.check_expiry(&from, &mut publish, current + extension)).await;
        }
        let expiry = expiry(&next.delivery, next.dup, remaining, expiry_max, now).ok_or_else(expired)?;
        let publish = self.hooks.message_delivered(from, &publish).await.unwrap_or(publish);
        self.write_publish(next, source, &publish, publish.retain, expiry)?;
        self.broker.recorder().sent_publish(&self.engine.id, &publish);
        Ok(())
    }

    /// Fires MessageExpiryCheck. rmqtt and its plugins compare a message's creation time with the wall clock, so that
    /// time is shifted by `skew` during the call.
    async fn check_expiry(&self, from: &From, publish: &mut Publish, skew: Millis) -> MessageExpiryCheckResult {
        let created = publish.create_time;
        publish.create_time = created.map(|time| time.saturating_add(skew));
        let remaining = self.hooks.message_expiry_check(from.clone(), publish).await;
        publish.create_time = created;
        remaining
    }

    fn write_publish(
        &mut self,
        next: &Outbound,
        source: Source,
        message: &Publish,
        retain: bool,
        expiry: Expiry,
    ) -> Result<(), Dropped> {
        let &Outbound { ref delivery, packet_id, dup } = next;
        let subscription_ids = delivery.subscription_ids.as_deref().unwrap_or_default();
        let message = for_recipient(message, self.broker.replica().log.has_idempotency_keys());
        let message = &*without_controls(message, &self.broker.settings());
        let outgoing = Outgoing { message, qos: delivery.qos, retain, dup, packet_id, subscription_ids, expiry };
        let written = if message.payload.len() > SMALL_BYTES
            && let Some(body) = self.body(source, &delivery.message.publish.payload, &message.payload)
        {
            self.socket.publish_from(outgoing, body)
        } else {
            self.socket.mqtt.publish(outgoing)
        };
        if written.is_err() {
            // Discarded as if it had been sent (MQTT-3.1.2-25).
            self.broker.metrics().too_large.inc();
            return Err(DropCause::TooLarge.into());
        }
        self.broker.metrics().sent.inc();
        Ok(())
    }

    /// Returns `None` if the payload must be copied. A hook may have replaced the message's `own` by the one that is `sent`.
    #[inline(never)]
    fn body(&self, source: Source, own: &[u8], sent: &Bytes) -> Option<Body> {
        let (memory, mailbox) = (self.broker.env().memory(), &self.session.mailbox);
        if !std::ptr::eq(own, &sent[..]) {
            memory.note_replaced_payload();
            memory.count_private(mailbox, sent.len());
            return None;
        }
        match source {
            Source::Shared => {
                let hold = memory.payloads().hold(mailbox, sent, None);
                Some(Body::Shared(tie(sent.clone(), hold)))
            }
            Source::Stored(reader) => Some(Body::Stored(reader)),
            Source::Private => None,
        }
    }
}

/// The recipient's copy, as hooks expect it.
fn as_sent(next: &Outbound) -> (From, Publish) {
    let (from, mut publish) = next.delivery.to_publish(next.packet_id);
    publish.dup = next.dup;
    (from, publish)
}

fn expired() -> Dropped {
    DropCause::Other(Reason::MessageExpiration).into()
}
