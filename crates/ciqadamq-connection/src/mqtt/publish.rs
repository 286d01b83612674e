//! A PUBLISH from the client: hooks, checks, and its way into the pipeline.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_codec::fingerprint;
use ciqadamq_protocol::{Violation, code};
use ciqadamq_session_log::{Availability, Fault};
use ciqadamq_session_state::{Audience, CloseReason, Command, Inbound, Request, Retain};
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::session::SessionState;
use rmqtt::types::{CodecPublish, From, Publish, PublishResult, QoS, Reason};

use super::pipeline::{Ack, Response};
use super::{Client, Flow, THROTTLE_MAX};
use crate::access::event_topics;
use crate::delivery::encode;
use crate::delivery::message::{Message, is_malformed, validate};
use crate::delivery::routing::{Logging, Plan, Routed};
use crate::publish::delays::Verdict;
use crate::replica::failure::Failure;
use crate::replica::notices::BEHIND;
use crate::replica::{Commit, Flush};
use crate::sessions::close::Close;

/// Why a message is refused.
struct Refused {
    code: u8,
    /// `None` if a hook gave only a Reason Code.
    reason: Option<String>,
    /// Close the connection instead of acknowledging with `code`.
    disconnect: bool,
}

impl Refused {
    fn by_hook(verdict: &PublishResult, publish: &Publish) -> Self {
        let reason = verdict.reason_string.as_deref();
        // A hook can return only the Reason Codes of PUBACK, which has none for a Malformed Packet.
        let is_unspecified = verdict.reason_code == PublishAckReason::UnspecifiedError;
        let is_malformed = is_unspecified && is_malformed(publish) || asks_for_malformed(reason);
        let code = if is_malformed { code::MALFORMED_PACKET } else { verdict.reason_code.into() };
        Self { code, reason: reason.map(Into::into), disconnect: verdict.disconnect }
    }
}

impl Client {
    pub(super) async fn on_publish(&mut self, packet: Box<CodecPublish>) -> Flow {
        // A node that was paused learns here that it has lost the connection.
        let availability = self.broker.replica().hold().await;
        if availability == Availability::Excluded || self.session.mailbox.is_superseded() {
            return Err(self
                .session
                .mailbox
                .with(|state| state.close.clone())
                .unwrap_or_else(|| Close::by_log(CloseReason::NodeDown)));
        }
        let ack = packet.packet_id.map(|packet_id| Ack { packet_id, qos: packet.qos, code: code::SUCCESS });
        let mut publish = Publish::from(packet).create_time(self.broker.replica().log.now());
        if ack.is_some() && !self.broker.replica().may_acknowledge(availability) {
            return Box::pin(self.refuse_without_lease(publish, ack)).await;
        }
        if publish.topic.starts_with('$') {
            let delayed = self.broker.scx().extends.delayed_sender().await;
            if delayed.enable() {
                publish = delayed.parse(publish).map_err(|error| Close::new(code::TOPIC_NAME_INVALID, error.into()))?;
            }
        }
        let from = From::from_custom(self.engine.id.clone());
        let mut publish = self.hooks.message_publish(from.clone(), &publish).await.unwrap_or(publish);
        let within_limit =
            if publish.delay_interval.is_some() { Box::pin(self.limit_delay(&mut publish)).await? } else { Ok(()) };
        if publish.retain && self.broker.retention().logs_retained() {
            Box::pin(self.complete_direct_messages()).await?;
        }
        let message = Arc::new(Message::new(from, publish));
        let response = match self.authorize(&message.publish).await.and(within_limit) {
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
            Refused { code: failure.code(), reason: Some("message cannot be stored".into()), disconnect },
        )
        .await
    }

    /// Comes before the hooks, so that no bridge takes a message that the client will send again.
    async fn refuse_without_lease(&mut self, publish: Publish, ack: Option<Ack>) -> Flow {
        let message = Message::new(From::from_custom(self.engine.id.clone()), publish);
        if message.publish.dup {
            // Its first copy may be in the log, so the client must get no verdict.
            self.broker.env().report_unstored(&message, &Failure::NoQuorum);
            return Err(Failure::NoQuorum.into());
        }
        let response = self.refuse_unstored(&message, ack, &Failure::NoQuorum).await?;
        self.respond(None, response);
        Ok(())
    }

    async fn authorize(&self, publish: &Publish) -> Result<(), Refused> {
        let verdict = self.hooks.message_publish_check_acl(publish).await.pub_res();
        if !verdict.is_success() {
            self.broker.scx().metrics.client_publish_auth_error_inc();
            return Err(Refused::by_hook(&verdict, publish));
        }
        if !event_topics::allows(self.broker.owners(), &publish.topic, self.is_superuser, self.principal.as_deref()) {
            let reason = Some("only superusers may publish to the topics of events".into());
            return Err(Refused { code: code::NOT_AUTHORIZED, reason, disconnect: false });
        }
        self.broker.recorder().allowed(&self.engine.id, "publish", &publish.topic);
        let is_trusted = self.broker.env().allows_control_characters(self.is_superuser, self.principal.as_deref());
        let refuse = |violation: Violation, disconnect: bool| {
            self.broker.env().report_violation(&self.engine.id, &violation);
            Refused { code: violation.code, reason: Some(violation.reason.into()), disconnect }
        };
        // A client resends its message first after each reconnect. Closing again would lock it out.
        validate(publish, is_trusted).map_err(|violation| refuse(violation, !publish.dup))
    }

    /// Routes a message, proposes it if it needs the log, and submits its delivery and acknowledgement.
    async fn stage(&mut self, message: &Arc<Message>, ack: Option<Ack>) -> Result<(), Failure> {
        let (broker, publish) = (&self.broker, &message.publish);
        // The protocol machine detects repeats on one connection. A persistent session remembers them too.
        let exchange = ack.filter(|ack| ack.qos == QoS::ExactlyOnce && self.session.is_persistent);
        let inbound =
            exchange.map(|ack| Inbound { packet_id: ack.packet_id, fingerprint: (fingerprint(publish) >> 32) as u32 });
        let is_repeat = inbound.is_some_and(|inbound| {
            broker
                .replica()
                .read(|state| self.session.logged(state).is_some_and(|session| session.has_unreleased(inbound)))
        });
        if !is_repeat && broker.delays().logs(publish) {
            let commit = Box::pin(broker.delays().propose(message, Some((self.session.connection, inbound)))).await?;
            self.submit(Some(commit), Routed::nowhere(message.clone()), ack).await;
            return Ok(());
        }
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
            Retain::Set { .. } | Retain::Clear => Logging::Retained,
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
        let (flush, addressee) = (plan.flush, plan.addressee);
        let request = Request::Publish(encode(broker.config(), message, retain, plan)?, inbound);
        replica.request_checked(self.session.connection, request, addressee, flush).await.map(Some)
    }

    /// Applies rmqtt-delayed's limit on the number of delayed messages.
    async fn limit_delay(&mut self, publish: &mut Publish) -> Flow<Result<(), Refused>> {
        let delays = self.broker.delays().clone();
        if !delays.logs(publish) || delays.verdict(self.pipeline.len()).await == Verdict::Delay {
            return Ok(Ok(()));
        }
        // The replica counts the earlier messages only after their commit.
        self.drain_pipeline().await?;
        match delays.verdict(0).await {
            Verdict::Delay => {}
            Verdict::PublishNow => publish.delay_interval = None,
            Verdict::Drop => {
                let reason = Some("too many delayed messages".into());
                return Ok(Err(Refused { code: code::QUOTA_EXCEEDED, reason, disconnect: false }));
            }
        }
        Ok(Ok(()))
    }

    /// Hands a `$delayed/` message to rmqtt-delayed before cluster version 3. It has no recipients yet, so the log records only its exchange.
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
        // Not every Reason Code of DISCONNECT is allowed in an acknowledgement.
        let ack_code = PublishAckReason::try_from(code).unwrap_or(PublishAckReason::UnspecifiedError);
        let is_explained = reason.is_some() || code != code::NOT_AUTHORIZED;
        let text = reason.unwrap_or_else(|| format!("{ack_code:?}"));
        self.broker.recorder().refused_publish(
            &self.engine.id,
            &message.publish.topic,
            code,
            is_explained.then_some(&text),
        );
        let reason = Reason::PublishResult(PublishResult::reason_code(ack_code, Some(text.into()), disconnect));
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

/// Released versions let another plugin ask for Malformed Packet with a Reason String.
fn asks_for_malformed(reason: Option<&str>) -> bool {
    cfg!(feature = "compat") && reason == Some(ciqadamq_core::MALFORMED)
}

#[cfg(test)]
mod tests {
    use rmqtt::codec::v5::PublishProperties;

    use super::*;

    fn code_of(reason_code: PublishAckReason, response_topic: &str) -> u8 {
        let mut publish = Message::placeholder().publish.clone();
        publish.topic = "a".into();
        publish.properties =
            Some(PublishProperties { response_topic: Some(response_topic.into()), ..Default::default() });
        Refused::by_hook(&PublishResult::reason_code(reason_code, None, true), &publish).code
    }

    #[test]
    fn only_an_unspecified_refusal_of_a_malformed_message_becomes_malformed_packet() {
        assert_eq!(code_of(PublishAckReason::UnspecifiedError, "a/#"), code::MALFORMED_PACKET);
        assert_eq!(code_of(PublishAckReason::UnspecifiedError, "a/b"), code::UNSPECIFIED_ERROR);
        assert_eq!(code_of(PublishAckReason::NotAuthorized, "a/#"), code::NOT_AUTHORIZED);
    }
}
