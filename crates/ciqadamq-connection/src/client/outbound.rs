//! Sends the session's queue to the client, and handles the client's acknowledgements.

use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_protocol::{Expiry, Outgoing};
use rmqtt::types::{QoS, Reason};
use rmqtt::utils::timestamp_millis;
use tracing::error;

use super::Client;
use super::pipeline::Response;
use crate::queue::{Outbound, Window};

/// Queued bytes that are encoded for one write.
const BATCH_BYTES: usize = 128 * 1024;

impl Client {
    pub(super) fn window(&self) -> Window {
        Window { quota: self.socket.mqtt.send_quota(), bytes_max: self.broker.config.queue_bytes_max }
    }

    /// Encodes the next batch of messages.
    pub(super) async fn send_queued(&mut self) {
        let (mut window, mut bytes, mut batch) = (self.window(), 0, Vec::new());
        self.session.with(|state| {
            while bytes < BATCH_BYTES
                && state.subscribing == 0
                && let Some(next) = state.queue.pop(window)
            {
                bytes += next.delivery.size as usize;
                window.quota -= usize::from(next.packet_id.is_some());
                batch.push(next);
            }
        });
        if batch.iter().any(|next| next.delivery.message.is_none()) {
            Box::pin(self.load(&mut batch)).await;
        }
        // Sending counts less than publishing, so that one subscriber keeps up with several publishers.
        self.work += batch.len() / super::FAN_OUT_DISCOUNT;
        let now = timestamp_millis();
        for next in batch {
            if let Err(reason) = self.send(&next, now).await {
                self.session.with(|state| state.queue.settle(next.packet_id?));
                Box::pin(self.broker.discard(&self.session, vec![next.delivery], *reason)).await;
            }
        }
    }

    /// PUBACK, PUBCOMP, or a PUBREC that refuses the message.
    pub(super) async fn on_settled(&mut self, packet_id: NonZeroU16, qos: QoS) {
        let settled = self.session.with(|state| {
            state.queue.get_mut(packet_id).filter(|sent| sent.delivery.qos == qos)?;
            state.queue.settle(packet_id)
        });
        let Some(delivery) = settled else { return };
        self.socket.note_progress();
        self.session.forget(&delivery);
        let (from, publish) = delivery.to_publish(Some(packet_id));
        self.hooks.message_acked(from, &publish).await;
    }

    /// PUBREC. After PUBREL the client forgets the message, so the PUBREC must be on disk first.
    pub(super) fn on_received(&mut self, packet_id: NonZeroU16) {
        let received = self.session.with(|state| {
            let sent = state.queue.get_mut(packet_id).filter(|sent| sent.delivery.qos == QoS::ExactlyOnce)?;
            Some(!std::mem::replace(&mut sent.is_received, true))
        });
        let Some(is_new) = received else { return self.socket.mqtt.release_unknown(packet_id) };
        if is_new {
            self.socket.note_progress();
        }
        let stored = self.session.stored.as_ref().filter(|_| is_new);
        self.respond(
            stored.map(|stored| stored.store.received(stored.no, packet_id.get())),
            Response::Release(packet_id),
        );
    }

    /// Encodes one PUBLISH, or says why the message is dropped.
    async fn send(&mut self, next: &Outbound, now: i64) -> Result<(), Box<Reason>> {
        let &Outbound { ref delivery, packet_id, dup } = next;
        // `load` leaves only expired messages without content.
        let message = delivery.message.as_ref().ok_or(Reason::MessageExpiration)?;
        let (from, mut publish) = delivery.to_publish(packet_id);
        publish.dup = dup;
        let remaining = self.hooks.message_expiry_check(from.clone(), &publish).await;
        // A QoS 2 exchange that has begun is completed (MQTT-4.3.3-7).
        let has_begun = dup && delivery.qos == QoS::ExactlyOnce;
        if (remaining.is_expiry() || delivery.expires_at <= now) && !has_begun {
            return Err(Reason::MessageExpiration.into());
        }
        let remaining = remaining.message_expiry_interval().map(NonZeroU32::get);
        let expiry = match message.expiry_interval() {
            Some(_) => Expiry::Publisher(remaining.unwrap_or(0)),
            None if message.publish.retain => Expiry::None,
            None => remaining.map_or(Expiry::None, Expiry::Server),
        };
        let publish = self.hooks.message_delivered(from, &publish).await.unwrap_or(publish);
        let subscription_ids = delivery.subscription_ids.as_deref().unwrap_or_default();
        let (qos, retain) = (delivery.qos, publish.retain);
        let outgoing = Outgoing { message: &publish, qos, retain, dup, packet_id, subscription_ids, expiry };
        if self.socket.mqtt.publish(outgoing).is_err() {
            // Discarded as if it had been sent (MQTT-3.1.2-25).
            self.broker.metrics.too_large.inc();
            return Err(Reason::from_static("over the client's Maximum Packet Size").into());
        }
        self.broker.metrics.sent.inc();
        if let (Some(stored), Some(seq), false) = (&self.session.stored, delivery.seq, dup) {
            stored.store.sent(stored.no, seq);
        }
        Ok(())
    }

    /// Reads restored messages. One that cannot be read stays in flight, so the next connection tries again.
    async fn load(&self, batch: &mut Vec<Outbound>) {
        self.session.load(batch.iter_mut().map(|next| &mut next.delivery).collect()).await;
        self.session.with(|state| {
            for next in batch.iter() {
                if let Some(sent) = next.packet_id.and_then(|id| state.queue.get_mut(id)) {
                    sent.delivery.message.clone_from(&next.delivery.message);
                }
            }
        });
        let (before, now) = (batch.len(), timestamp_millis());
        batch.retain(|next| next.delivery.message.is_some() || next.delivery.expires_at <= now);
        if batch.len() < before {
            error!(
                client_id = &*self.session.client_id,
                count = before - batch.len(),
                "stored messages cannot be read"
            );
        }
    }
}
