//! A PUBLISH from the client: hooks, checks, and its way into the pipeline.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_codec::fingerprint;
use ciqadamq_core::MALFORMED;
use ciqadamq_protocol::{Violation, code};
use ciqadamq_session_log::{Availability, Fault};
use ciqadamq_session_state::{Audience, CloseReason, Command, Inbound, Request, Retain};
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::session::SessionState;
use rmqtt::types::{CodecPublish, From, Publish, PublishResult, QoS, Reason};
use rmqtt::utils::timestamp_millis;

use super::pipeline::{Ack, Response};
use super::{Client, Flow, THROTTLE_MAX};
use crate::close::Close;
use crate::delivery::encode;
use crate::failure::Failure;
use crate::message::{Message, validate};
use crate::notices::BEHIND;
use crate::replica::{Commit, Flush};
use crate::routing::{Logging, Plan};

/// Why a message is refused.
struct Refused {
    code: u8,
    reason: String,
    /// Close the connection instead of acknowledging with `code`.
    disconnect: bool,
}

impl Client {
    pub(super) async fn on_publish(&mut self, packet: Box<CodecPublish>) -> Flow {
        // A node that was paused learns here that it has lost the connection.
        if self.broker.replica().hold().await == Availability::Excluded || self.session.mailbox.is_superseded() {
            return Err(self
                .session
                .mailbox
                .with(|state| state.close.clone())
                .unwrap_or_else(|| Close::by_log(CloseReason::NodeDown)));
        }
        let ack = packet.packet_id.map(|packet_id| Ack { packet_id, qos: packet.qos, code: code::SUCCESS });
        let mut publish = Publish::from(packet).create_time(timestamp_millis());
        if publish.topic.starts_with('$') {
            let delayed = self.broker.scx().extends.delayed_sender().await;
            if delayed.enable() {
                publish = delayed.parse(publish).map_err(|error| Close::new(code::TOPIC_NAME_INVALID, error.into()))?;
            }
        }
        let from = From::from_custom(self.engine.id.clone());
        let publish = self.hooks.message_publish(from.clone(), &publish).await.unwrap_or(publish);
        let message = Arc::new(Message::new(from, publish));
        let response = match self.authorize(&message.publish).await {
            Err(refused) => Box::pin(self.refuse(&message, ack, refused)).await?,
            Ok(()) => match self.stage(&message, ack).await {
                Ok(()) => return Ok(()),
                Err(failure) => Box::pin(self.refuse_unstored(&message, ack, &failure)).await?,
            },
        };
        self.respond(None, response);
        Ok(())
    }

    /// Forgets a QoS 2 message of the client.
    pub(super) async fn release_inbound(&self, packet_id: NonZeroU16) -> Result<Commit, Failure> {
        self.broker.replica().request(self.session.connection, Request::Release(packet_id), Flush::Now).await
    }

    /// Refuses a message that is certainly not in the log.
    pub(super) async fn refuse_unstored(
        &self,
        message: &Message,
        ack: Option<Ack>,
        failure: &Failure,
    ) -> Flow<Response> {
        self.broker.env().report_unstored(message, failure);
        // Without a Reason Code the client would take the message for stored. So it would from the response to a repeat.
        let disconnect = !self.is_v5
            || self.session.mailbox.is_superseded()
            || ack.is_none_or(|ack| self.pipeline.waiting_code(ack.packet_id).is_some());
        self.refuse(
            message,
            ack,
            Refused { code: failure.code(), reason: "message cannot be stored".into(), disconnect },
        )
        .await
    }

    async fn authorize(&self, publish: &Publish) -> Result<(), Refused> {
        let verdict = self.hooks.message_publish_check_acl(publish).await.pub_res();
        if !verdict.is_success() {
            self.broker.scx().metrics.client_publish_auth_error_inc();
            let reason =
                verdict.reason_string.map_or_else(|| format!("{:?}", verdict.reason_code), |text| text.to_string());
            let code = if reason == MALFORMED { code::MALFORMED_PACKET } else { verdict.reason_code.into() };
            return Err(Refused { code, reason, disconnect: verdict.disconnect });
        }
        self.broker.recorder().allowed(&self.engine.id, "publish", &publish.topic);
        let is_trusted = self.broker.env().allows_control_characters(self.is_superuser, self.principal.as_deref());
        let refuse = |violation: Violation, disconnect: bool| {
            self.broker.env().report_violation(&self.engine.id, &violation);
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

    /// Routes a message, proposes it if it needs the log, and submits its delivery and acknowledgement.
    async fn stage(&mut self, message: &Arc<Message>, ack: Option<Ack>) -> Result<(), Failure> {
        let (broker, publish) = (&self.broker, &message.publish);
        // The protocol machine detects repeats on one connection. A persistent session remembers them too.
        let exchange = ack.filter(|ack| ack.qos == QoS::ExactlyOnce && self.session.is_persistent);
        let inbound =
            exchange.map(|ack| Inbound { packet_id: ack.packet_id, fingerprint: (fingerprint(publish) >> 32) as u32 });
        let is_repeat = inbound.is_some_and(|inbound| {
            broker.replica().read(|state| {
                state.session_by_id(self.session.handle.session).is_some_and(|session| session.has_unreleased(inbound))
            })
        });
        if is_repeat || publish.delay_interval.is_some() {
            // The first copy of a repeat may be in memory only.
            let commit = if is_repeat {
                broker.replica().check_disk().map(|()| None)?
            } else {
                Box::pin(self.delay(message, inbound)).await?
            };
            self.respond(commit, ack.map_or(Response::None, Response::Acknowledge));
            return Ok(());
        }
        let msg_id = broker.dispatcher().archive(&self.engine, message).await;
        let retain = if publish.retain {
            Box::pin(broker.dispatcher().retain(&self.engine, message, msg_id)).await?
        } else {
            Retain::No
        };
        let logging = match retain {
            Retain::Set { .. } | Retain::Clear => Logging::Always,
            _ if inbound.is_some() => Logging::Always,
            _ if self.pipeline.has_uncommitted_messages() && broker.replica().store_refusal().is_none() => {
                Logging::InOrder
            }
            _ => Logging::IfNeeded,
        };
        let (routed, plan) = broker.routing().route(message.clone(), msg_id, logging).await;
        broker.routing().report_if_unrouted(&routed).await;
        let mut commit =
            if let Some(plan) = plan { Box::pin(self.propose(message, retain, plan, inbound)).await? } else { None };
        if routed.must_follow_log && commit.is_none() {
            // Without a quorum the earlier message does not arrive either.
            commit = Box::pin(broker.replica().propose(Command::Beat, Flush::Later)).await.ok();
        }
        self.submit(commit, routed, ack).await;
        Ok(())
    }

    /// `None` if nobody waits for the commit.
    async fn propose(
        &self,
        message: &Message,
        retain: Retain,
        plan: Plan,
        inbound: Option<Inbound>,
    ) -> Result<Option<Commit>, Failure> {
        let (broker, replica) = (&self.broker, self.broker.replica());
        if replica.reports.len() > BEHIND {
            replica.reports.handled(THROTTLE_MAX).await;
        }
        if plan.unawaited.is_some() {
            return Ok(broker
                .dispatcher()
                .propose(message, plan)
                .await
                .inspect_err(|failure| broker.env().report_unstored(message, failure))
                .unwrap_or(None));
        }
        // The disk's reserve is there so that clients can free space.
        if retain != Retain::Clear || plan.has_recipients || matches!(replica.log.fault(), Some(Fault::Broken(_))) {
            broker.replica().check_disk()?;
        }
        let flush = plan.flush;
        replica
            .request(
                self.session.connection,
                Request::Publish(encode(broker.config(), message, retain, plan)?, inbound),
                flush,
            )
            .await
            .map(Some)
    }

    /// Hands a `$delayed/` message to rmqtt-delayed. It has no recipients yet, so the log records only its exchange.
    async fn delay(&self, message: &Message, inbound: Option<Inbound>) -> Result<Option<Commit>, Failure> {
        let (scx, Message { from, publish, .. }) = (self.broker.scx(), message);
        let has_archive = scx.extends.message_mgr().await.enable();
        let expiry = (has_archive || publish.retain).then(|| self.engine.fitter.message_expiry_interval(publish));
        SessionState::forwards(scx, from.clone(), publish.clone(), has_archive, expiry)
            .await
            .map_err(Failure::other)?;
        let nobody = Plan::to(Audience::Only(Default::default(), Vec::new()));
        if inbound.is_some() { self.propose(message, Retain::No, nobody, inbound).await } else { Ok(None) }
    }

    async fn refuse(&self, message: &Message, ack: Option<Ack>, refused: Refused) -> Flow<Response> {
        let Refused { code, reason, disconnect } = refused;
        self.broker.recorder().refused_publish(&self.engine.id, &message.publish.topic, code, &reason);
        // Not every Reason Code of DISCONNECT is allowed in an acknowledgement.
        let ack_code = PublishAckReason::try_from(code).unwrap_or(PublishAckReason::UnspecifiedError);
        let reason = Reason::PublishResult(PublishResult::reason_code(ack_code, Some(reason.into()), disconnect));
        let scx = self.broker.scx();
        scx.metrics.client_publish_error_inc();
        scx.extends
            .hook_mgr()
            .message_dropped(None, message.from.clone(), message.publish.clone(), reason.clone())
            .await;
        if disconnect {
            return Err(Close::new(code, reason));
        }
        Ok(ack.map_or(Response::None, |ack| Response::Acknowledge(Ack { code: ack_code.into(), ..ack })))
    }
}
