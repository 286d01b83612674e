//! Reads the messages for a connection's consumers, and encodes them.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use ciqadamq_core::Settlement;
use ciqadamq_gate::transfer::release_while_waiting;

use super::AmqpClient;
use crate::access::DeliveryVerdict;
use crate::protocol::{Delivery, Exception};
use crate::{mapping, socket};

impl AmqpClient {
    pub(super) async fn deliver(&mut self, mut deliveries: Vec<Delivery>) {
        let large = deliveries.pop_if(|last| last.is_large());
        self.read_and_encode(deliveries).await;
        if let Some(large) = large.filter(|_| !self.amqp.is_closing()) {
            self.read_and_encode(vec![large]).await;
            // Write at once, so that the reader gives up the rest of the body. An error returns at the next write.
            drop(poll_fn(|cx| Poll::Ready(socket::poll_write(&mut self.wire, &mut self.amqp, cx))).await);
        }
    }

    /// Takes any number of small messages, or a single large one.
    async fn read_and_encode(&mut self, deliveries: Vec<Delivery>) {
        let Some(session) = self.session.as_mut().filter(|_| !deliveries.is_empty()) else { return };
        let positions: Vec<_> = deliveries.iter().map(|delivery| delivery.assignment.position).collect();
        let provenances: Vec<_> = positions.iter().map(|position| session.provenance(*position)).collect();
        let read = if deliveries[0].is_large() {
            let opened = session.open(positions[0]).await.map(Option::unzip);
            opened.map(|(message, reader)| (vec![message], reader.flatten()))
        } else {
            session.read(&positions).await.map(|messages| (messages, None))
        };
        let (messages, mut reader) = match read {
            Ok(read) => read,
            Err(error) => return self.fail(&error),
        };
        for ((mut delivery, message), provenance) in deliveries.into_iter().zip(messages).zip(provenances) {
            let Some(message) = message else {
                self.amqp.deliver(delivery, None);
                continue;
            };
            let topic = message.message.topic.clone();
            let mut content = mapping::to_amqp(message, session.has_idempotency_keys());
            if reader.is_some() {
                content.body = Bytes::new();
            }
            let check = self.access.check_delivery(&**session, &topic, &content, &provenance);
            let verdict = release_while_waiting(reader.as_deref_mut(), check).await;
            content.reader = reader.take();
            match verdict {
                DeliveryVerdict::Deliver => {
                    // As in RabbitMQ, a dead letter that enters a quorum queue counts as redelivered.
                    if delivery.is_quorum && delivery.assignment.deliveries == 0 {
                        delivery.assignment.deliveries = self.server.quorum_rejections(&provenance);
                    }
                    let delivery_count = if delivery.is_quorum { delivery.assignment.deliveries } else { 0 };
                    let counts_republished = self.server.config.counts_republished_deaths;
                    mapping::add_history(&mut content, provenance, delivery_count, counts_republished);
                    mapping::fit(&mut content, self.amqp.properties_max());
                    self.server.metrics.delivered.inc();
                    self.amqp.deliver(delivery, Some(content));
                }
                DeliveryVerdict::Discard => {
                    session.settle(&[delivery.assignment.position], Settlement::Remove);
                    self.amqp.deliver(delivery, None);
                }
                DeliveryVerdict::Refuse(error) => {
                    self.amqp.refuse_delivery(delivery, Exception::of(&error, "a message from the MQTT exchange"));
                    // Closing the channel creates events for the broker.
                    self.has_input = true;
                }
            }
        }
    }
}
