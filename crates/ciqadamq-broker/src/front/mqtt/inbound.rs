//! Dispatches the client's packets.

use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_core::expand_queue_prefix;
use ciqadamq_protocol::{Event, Violation, code};
use ciqadamq_session_state::EPOCH_TOPIC;
use rmqtt::codec::v5::SubscriptionOptions;
use rmqtt::types::{Disconnect, QoS, Reason, Subscribe, TopicFilter, Unsubscribe};
use tokio::time::Instant;

use super::pings::Pings;
use super::{Client, Flow};
use crate::base::close::Close;
use crate::base::env::boxed;
use crate::delivery::subscriptions::Changes;
use crate::front::mqtt::responses::{Ack, Response};

/// The work of changing a subscription, in packets.
const SUBSCRIPTION_WORK: usize = 8;

impl Client {
    /// Handles the packets that have been read, until reading must pause.
    pub(super) async fn handle_input(&mut self) -> Flow {
        while let Some(event) = self.next_packet()? {
            let is_ping = matches!(event, Event::Ping);
            self.handle(event).await?;
            if !self.broker.unused_hooks().delivery {
                self.hooks.client_keepalive(is_ping).await;
                self.engine.keepalive(is_ping).await;
            }
            if let Some(pause) = self.session.take_pause() {
                self.broker.metrics().throttled.inc();
                self.throttled_until = Some(Instant::now() + pause.min(super::THROTTLE_MAX));
            }
            self.spend(1).await;
        }
        Ok(())
    }

    /// Decodes the next packet. Returns `None` if there is no whole packet, or if reading must pause.
    #[inline]
    pub(super) fn decode_packet(&mut self) -> Flow<Option<Event>> {
        if !self.has_input || !self.may_read() {
            return Ok(None);
        }
        let event = match self.socket.mqtt.poll_event() {
            Ok(event) => event,
            Err(violation) => {
                self.end_input(self.violation(violation))?;
                None
            }
        };
        self.has_input = event.is_some() && self.socket.mqtt.has_input();
        Ok(event.inspect(|event| self.broker.recorder().received(&self.engine.id, event)))
    }

    fn violation(&self, violation: Violation) -> Box<Close> {
        self.broker.env().report_violation(&self.engine.id, &violation);
        Close::new(violation.code, Reason::ProtocolError(violation.reason.into()))
    }

    async fn handle(&mut self, event: Event) -> Flow {
        match event {
            Event::Publish(packet) => boxed(|| self.on_publish(packet)).await?,
            Event::DuplicatePublish(packet_id) => {
                self.broker.scx().metrics.client_publish_duplicate_inc();
                let code = self.waiting_code(packet_id).unwrap_or(code::SUCCESS);
                self.respond(None, Response::Acknowledge(Ack::new(packet_id, QoS::ExactlyOnce, code)));
            }
            Event::Release { packet_id, known } => {
                let commit = if self.session.is_persistent {
                    Some(Box::pin(self.release_inbound(packet_id)).await?)
                } else {
                    None
                };
                self.respond(commit, Response::Complete(packet_id, known));
            }
            Event::Acknowledged(packet_id) => {
                self.on_settled(packet_id, QoS::AtLeastOnce, self.socket.mqtt.failure_code()).await;
            }
            Event::Completed(packet_id) => self.on_settled(packet_id, QoS::ExactlyOnce, None).await,
            Event::Rejected(packet_id) => {
                self.on_settled(packet_id, QoS::ExactlyOnce, self.socket.mqtt.failure_code()).await
            }
            Event::Received(packet_id) => self.on_received(packet_id),
            Event::Subscribe { packet_id, id, filters } => Box::pin(self.on_subscribe(packet_id, id, filters)).await?,
            Event::Unsubscribe { packet_id, filters } => Box::pin(self.on_unsubscribe(packet_id, filters)).await?,
            Event::Ping => {
                // A client that pings is probably idle, so free the memory that was kept for its next message.
                if self.logged.in_flight.is_empty() {
                    self.logged.in_flight.shrink_to_fit();
                }
                self.note_ping();
                self.respond(None, Response::Pong);
            }
            Event::Disconnect { packet, publish_will } => {
                let packet = packet.map_or(Disconnect::V3, |packet| Disconnect::V5(*packet));
                return Err(Close::by_client(Reason::ConnectDisconnect(Some(packet)), publish_will));
            }
            Event::Connect { .. } => {
                return Err(Close::new(code::PROTOCOL_ERROR, Reason::from_static("second CONNECT")));
            }
        }
        Ok(())
    }

    async fn on_subscribe(
        &mut self,
        packet_id: NonZeroU16,
        id: Option<NonZeroU32>,
        filters: impl Iterator<Item = (TopicFilter, SubscriptionOptions)>,
    ) -> Flow {
        self.drain_pipeline().await?;
        let (broker, session) = (self.broker.clone(), self.session.clone());
        let can_share = broker.scx().extends.shared_subscription().await.is_supported();
        let (mut changes, mut codes) = (Changes::begin(broker.subscriptions(), &session).await?, Vec::new());
        let mut wants_epoch = false;
        let mut pings = Pings::new();
        for (filter, mut options) in filters {
            wants_epoch |= *filter == *EPOCH_TOPIC;
            let filter = with_share_prefix(filter);
            let is_shared = filter.starts_with("$share/");
            // A Shared Subscription must not set No Local (MQTT-3.8.3-4).
            if is_shared && options.no_local {
                return Err(self
                    .violation(Violation { code: code::PROTOCOL_ERROR, reason: "No Local in a Shared Subscription" }));
            }
            if self.is_bridge {
                (options.no_local, options.retain_as_published) = (!is_shared, true);
            }
            let parsed = match self.is_v5 || self.is_bridge {
                true => Subscribe::from_v5(&filter, &options, can_share, true, id),
                false => Subscribe::from_v3(&filter, options.qos, can_share, true),
            };
            let code = match parsed {
                Ok(subscription) => self.answering(&mut pings, changes.subscribe(subscription)).await.ack_reason.into(),
                Err(_) if is_shared && !can_share => code::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED,
                Err(_) => code::TOPIC_FILTER_INVALID,
            };
            broker.recorder().subscribed(&self.engine.id, &filter, code);
            codes.push(code);
            self.spend(SUBSCRIPTION_WORK).await;
        }
        // SUBACK means that the Retained Messages are in the session's queue, whatever happens to the connection then.
        let completion = async {
            changes.commit().await?;
            broker.subscriptions().await_replays(&session).await
        };
        self.answering(&mut pings, completion)
            .await
            .map_err(|failure| session.due_close().unwrap_or_else(|| failure.into()))?;
        broker.recorder().sent_codes(&self.engine.id, "SUBACK", packet_id, &codes);
        self.socket.mqtt.suback(packet_id, &codes);
        if wants_epoch {
            self.send_epoch();
        }
        Ok(())
    }

    async fn on_unsubscribe(&mut self, packet_id: NonZeroU16, filters: impl Iterator<Item = TopicFilter>) -> Flow {
        self.drain_pipeline().await?;
        let (broker, session) = (self.broker.clone(), self.session.clone());
        let (mut changes, mut codes) = (Changes::begin(broker.subscriptions(), &session).await?, Vec::new());
        for filter in filters {
            codes.push(match Unsubscribe::from(&with_share_prefix(filter), true, true) {
                Err(_) => code::TOPIC_FILTER_INVALID,
                Ok(request) => match changes.unsubscribe(request).await {
                    Ok(true) => code::SUCCESS,
                    Ok(false) => code::NO_SUBSCRIPTION_EXISTED,
                    // Close the connection, because an MQTT 3 UNSUBACK cannot report a failure.
                    Err(error) => return Err(Close::new(code::UNSPECIFIED_ERROR, error.into())),
                },
            });
            self.spend(SUBSCRIPTION_WORK).await;
        }
        changes.commit().await?;
        broker.recorder().sent_codes(&self.engine.id, "UNSUBACK", packet_id, &codes);
        self.socket.mqtt.unsuback(packet_id, &codes);
        Ok(())
    }
}

fn with_share_prefix(filter: TopicFilter) -> TopicFilter {
    expand_queue_prefix(&filter).map_or(filter, Into::into)
}
