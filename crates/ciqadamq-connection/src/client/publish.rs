//! A PUBLISH from the client: hooks, checks, and its way into the pipeline.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_core::MALFORMED;
use ciqadamq_protocol::{Violation, code};
use ciqadamq_session_store::engine::codec::{fingerprint, is_same};
use ciqadamq_session_store::engine::defer_commit;
use ciqadamq_session_store::{Commit, Inbound, Notes, Reached, Refusal};
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::session::SessionState;
use rmqtt::types::{CodecPublish, From, MsgID, Publish, PublishResult, QoS, Reason};
use rmqtt::utils::timestamp_millis;

use super::pipeline::{Ack, Response, refusal_code};
use super::{Client, Flow};
use crate::message::{Message, validate};
use crate::routing::Routed;
use crate::session::Close;

/// Why a message is refused.
struct Refused {
    code: u8,
    reason: String,
    /// Close the connection instead of acknowledging with `code`.
    disconnect: bool,
}

impl Client {
    pub(super) async fn on_publish(&mut self, packet: Box<CodecPublish>) -> Flow {
        let ack = packet.packet_id.map(|packet_id| Ack { packet_id, qos: packet.qos, code: code::SUCCESS });
        let mut publish = Publish::from(packet).create_time(timestamp_millis());
        if publish.topic.starts_with('$') {
            let delayed = self.broker.scx.extends.delayed_sender().await;
            if delayed.enable() {
                publish = delayed.parse(publish).map_err(|error| Close::new(code::TOPIC_NAME_INVALID, error.into()))?;
            }
        }
        let from = From::from_custom(self.engine.id.clone());
        let publish = self.hooks.message_publish(from.clone(), &publish).await.unwrap_or(publish);
        let message = Arc::new(Message::new(from, publish));
        let refused = match self.authorize(&message.publish).await {
            Err(refused) => refused,
            Ok(()) => match self.stage(&message, ack).await {
                Ok(()) => return Ok(()),
                Err(refusal) => {
                    self.broker.report_unstored(&message, &refusal);
                    // Without a Reason Code the client would take the message for stored.
                    let disconnect = !self.is_v5 || ack.is_none();
                    Refused { code: refusal_code(&refusal), reason: "message cannot be stored".into(), disconnect }
                }
            },
        };
        Box::pin(self.refuse(&message, ack, refused)).await
    }

    /// Forgets a QoS 2 message of the client. Returns whether the session knew it, and the commit that records this.
    pub(super) fn release_inbound(&self, packet_id: NonZeroU16) -> (bool, Option<Commit>) {
        let is_known = self.session.with(|state| state.unreleased.remove(&packet_id)).is_some();
        let stored = self.session.stored.as_ref().filter(|_| is_known);
        (is_known, stored.map(|stored| stored.store.released(stored.no, packet_id.get())))
    }

    async fn authorize(&self, publish: &Publish) -> Result<(), Refused> {
        let verdict = self.hooks.message_publish_check_acl(publish).await.pub_res();
        if !verdict.is_success() {
            self.broker.scx.metrics.client_publish_auth_error_inc();
            let reason =
                verdict.reason_string.map_or_else(|| format!("{:?}", verdict.reason_code), |text| text.to_string());
            let code = if reason == MALFORMED { code::MALFORMED_PACKET } else { verdict.reason_code.into() };
            return Err(Refused { code, reason, disconnect: verdict.disconnect });
        }
        let is_trusted = self.broker.allows_control_characters(self.is_superuser, self.principal.as_deref());
        let refuse = |violation: Violation, disconnect: bool| {
            self.broker.report_violation(&self.engine.id, &violation);
            Refused { code: violation.code, reason: violation.reason.into(), disconnect }
        };
        // A client resends its message first after each reconnect. Closing again would lock it out.
        validate(publish, is_trusted).map_err(|violation| refuse(violation, !publish.dup))?;
        // MQTT allows such a topic, but neither rmqtt's router nor the rules of rmqtt-acl can match it.
        if publish.target_clientid.is_none() && publish.topic.contains("/$") {
            let reason = "only the first level of a topic may start with $";
            return Err(refuse(Violation { code: code::TOPIC_NAME_INVALID, reason }, publish.retain && !self.is_v5));
        }
        Ok(())
    }

    /// Routes and stores a message, and submits its delivery and acknowledgement.
    async fn stage(&mut self, message: &Arc<Message>, ack: Option<Ack>) -> Result<(), Refusal> {
        let publish = &message.publish;
        // The protocol machine detects repeats on one connection. A session that can be resumed remembers them too.
        let exchange =
            ack.filter(|ack| ack.qos == QoS::ExactlyOnce && self.is_resumable).map(|ack| (ack, fingerprint(publish)));
        if let Some((ack, hash)) = exchange
            && self
                .session
                .with(|state| state.unreleased.get(&ack.packet_id).is_some_and(|known| is_same(*known, hash)))
        {
            self.respond(None, Response::Acknowledge(ack));
            return Ok(());
        }
        let mut routed = if publish.delay_interval.is_some() {
            Box::pin(self.delay(message)).await?
        } else {
            let msg_id = self.broker.archive(&self.engine, message).await;
            if publish.retain {
                Box::pin(self.retain(message, msg_id)).await?;
            }
            self.broker.metrics.received.inc();
            let routed = self.broker.route(message.clone(), msg_id).await;
            self.broker.report_if_unrouted(&routed).await;
            routed
        };
        let inbound = exchange.zip(self.session.stored.as_ref()).map(|((ack, hash), stored)| {
            (stored.no, Inbound { packet_id: ack.packet_id.get(), hash, reached: Reached::All })
        });
        let commit = self.broker.store(&mut routed, Notes { inbound, ..Notes::default() })?;
        if let Some((ack, hash)) = exchange {
            self.session.with(|state| state.unreleased.insert(ack.packet_id, hash));
        }
        self.submit(commit, routed, ack).await;
        Ok(())
    }

    async fn retain(&mut self, message: &Message, msg_id: Option<MsgID>) -> Result<(), Refusal> {
        let (outcome, commit) = defer_commit(self.broker.retain(&self.engine, message, msg_id)).await;
        self.respond(commit, Response::None);
        outcome
    }

    /// Hands a `$delayed/` message to rmqtt-delayed. It has no recipients yet.
    async fn delay(&self, message: &Arc<Message>) -> Result<Routed, Refusal> {
        let (scx, Message { from, publish, .. }) = (&self.broker.scx, &**message);
        let has_archive = scx.extends.message_mgr().await.enable();
        let expiry = (has_archive || publish.retain).then(|| self.engine.fitter.message_expiry_interval(publish));
        let outcome = SessionState::forwards(scx, from.clone(), publish.clone(), has_archive, expiry).await;
        outcome.map_err(|error| Refusal::Broken(error.to_string()))?;
        Ok(Routed { message: message.clone(), targets: Vec::new(), unassigned: Vec::new() })
    }

    async fn refuse(&mut self, message: &Message, ack: Option<Ack>, refused: Refused) -> Flow {
        let Refused { code, reason, disconnect } = refused;
        // Not every Reason Code of DISCONNECT is allowed in an acknowledgement.
        let ack_code = PublishAckReason::try_from(code).unwrap_or(PublishAckReason::UnspecifiedError);
        let reason = Reason::PublishResult(PublishResult::reason_code(ack_code, Some(reason.into()), disconnect));
        let scx = &self.broker.scx;
        scx.metrics.client_publish_error_inc();
        scx.extends
            .hook_mgr()
            .message_dropped(None, message.from.clone(), message.publish.clone(), reason.clone())
            .await;
        if disconnect {
            return Err(Close::new(code, reason));
        }
        if let Some(ack) = ack {
            self.respond(None, Response::Acknowledge(Ack { code: ack_code.into(), ..ack }));
        }
        Ok(())
    }
}
