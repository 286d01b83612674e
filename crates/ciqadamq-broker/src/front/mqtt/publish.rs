//! A PUBLISH from the client: hooks, checks, and its way into the pipeline.

use std::num::NonZeroU16;
use std::sync::Arc;

use ciqadamq_codec::fingerprint;
use ciqadamq_core::UserList;
use ciqadamq_protocol::code;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Audience, CloseReason, Inbound, Millis, Request, Retain};
use rmqtt::session::SessionState;
use rmqtt::types::{CodecPublish, From, Publish, QoS};

use super::{Client, Flow};
use crate::base::close::Close;
use crate::base::directives::{Directives, disregard_list};
use crate::base::failure::Failure;
use crate::base::message::Message;
use crate::delivery::routing::Plan;
use crate::front::mqtt::responses::{Ack, Response};
use crate::publish::delays::DelayVerdict;
use crate::publish::{Origin, Refused, Sender, Staged};
use crate::replica::{Commit, Flush};

impl Client {
    pub(super) async fn on_publish(&mut self, packet: Box<CodecPublish>) -> Flow {
        let permit = self.permit.take();
        // A node that was paused learns here that it has lost the connection.
        let availability = self.broker.replica().hold().await;
        if availability == Availability::Excluded || self.session.mailbox.is_superseded() {
            return Err(self
                .session
                .mailbox
                .with(|state| state.close.clone())
                .unwrap_or_else(|| Close::by_log(CloseReason::NodeDown)));
        }
        let ack = packet.packet_id.map(|packet_id| Ack::new(packet_id, packet.qos, code::SUCCESS));
        let now = self.broker.replica().log.now();
        let mut publish = Publish::from(packet).create_time(now);
        if ack.is_some() && !self.broker.replica().may_acknowledge(availability) {
            return Box::pin(self.refuse_without_lease(publish, ack)).await;
        }
        if publish.topic.starts_with('$') {
            let delayed = self.broker.scx().extends.delayed_sender().await;
            if delayed.enable() {
                publish = delayed.parse(publish).map_err(|error| Close::new(code::TOPIC_NAME_INVALID, error.into()))?;
            }
        }
        let directives = self.take_directives(&mut publish);
        let may_send_list = self.session.caller.may_send_list(&publish.topic);
        if !may_send_list {
            disregard_list(&mut publish);
        }
        let from = From::from_custom(self.engine.id.clone());
        if !self.broker.unused_hooks().publish
            && let Some(rewritten) = self.hooks.message_publish(from.clone(), &publish).await
        {
            publish = rewritten;
        }
        let list = if may_send_list { self.take_list(&mut publish) } else { Ok(None) };
        let (directives, list) = match directives {
            Ok(directives) => (directives, list),
            Err(refused) => (Directives::default(), Err(refused)),
        };
        let (list, within_limit) = match list {
            Ok(None) if publish.delay_interval.is_some() => (None, Box::pin(self.limit_delay(&mut publish)).await?),
            Ok(list) => (list, Ok(())),
            Err(refused) => (None, Err(refused)),
        };
        if directives.key.is_some()
            || self.broker.publisher().could_overtake(&publish, directives.purpose, list.is_some(), &self.pipeline)
        {
            Box::pin(self.complete_direct_messages()).await?;
        }
        let message = Arc::new(Message::new(from, publish).with_directives(directives));
        let sender = Sender { id: &self.engine.id, hooks: &*self.hooks, caller: &self.session.caller };
        let verdict = self.broker.publisher().authorize(sender, &message.publish, list.as_ref()).await;
        let is_denied = verdict.as_ref().is_err_and(|refused| refused.code == code::NOT_AUTHORIZED);
        self.count_publisher(is_denied.then_some(&*message.publish.topic), now);
        let response = match verdict.and(within_limit) {
            Err(refused) => Box::pin(self.refuse(&message, ack, refused)).await?,
            Ok(()) => match self.stage(&message, list.as_ref(), ack).await {
                Ok(staged) => return self.submit(staged.holding(permit), ack).await,
                Err(failure) => Box::pin(self.refuse_unstored(&message, ack, &failure)).await?,
            },
        };
        self.respond(None, response);
        Ok(())
    }

    /// Counts a device's user for the list of problems. An allowed message takes the lock only once a minute.
    #[inline]
    fn count_publisher(&mut self, denied_topic: Option<&str>, now: Millis) {
        let [minute, ..] = (now / 60_000).to_le_bytes();
        if self.counted_in.replace(minute) == Some(minute) && denied_topic.is_none() {
            return;
        }
        let caller = &self.session.caller;
        // A revoked login is denied on every topic, as the operator has intended.
        if let Some(user) = caller.principal().filter(|user| !caller.is_trusted() && !user.is_withdrawn()) {
            self.broker.env().recorder().published(&user.subject(), denied_topic, now);
        }
    }

    /// Makes the log forget the Packet Identifier of a QoS 2 message that the client has released.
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
        // Close the connection unless the client will see the Reason Code, because it would otherwise assume that the
        // message was stored. It would also assume that from a waiting response to a repeat of the message.
        let disconnect = !self.is_v5
            || self.session.mailbox.is_superseded()
            || ack.is_none_or(|ack| self.waiting_code(ack.packet_id).is_some());
        self.refuse(message, ack, Refused { disconnect, ..Refused::unstored(failure) }).await
    }

    /// Refuses a message because the node has no lease. This runs before the hooks, so that no bridge forwards a
    /// message that the client will send again.
    async fn refuse_without_lease(&mut self, publish: Publish, ack: Option<Ack>) -> Flow {
        let message = Message::new(From::from_custom(self.engine.id.clone()), publish);
        self.broker.env().report_unstored(&message, &Failure::NoQuorum);
        if message.publish.dup {
            // The first copy may be in the log, so close the connection without accepting or refusing the message.
            return Err(Failure::NoQuorum.into());
        }
        let response = self.refuse_unstored(&message, ack, &Failure::NoQuorum).await?;
        self.respond(None, response);
        Ok(())
    }

    /// Removes the list of userids from the backend's message, and returns it.
    fn take_list(&self, publish: &mut Publish) -> Result<Option<UserList>, Refused> {
        // QoS 0 has no acknowledgement, so only a DISCONNECT can tell the backend that its list is invalid.
        let disconnect = publish.qos == QoS::AtMostOnce;
        let list = self.broker.publisher().take_list(publish, None);
        list.map_err(|fault| Refused { disconnect, ..Refused::list(fault) })
    }

    /// The same for an idempotency key and a purpose.
    #[inline]
    fn take_directives(&self, publish: &mut Publish) -> Result<Directives, Refused> {
        let directives = self.broker.publisher().take_directives(publish, self.session.caller.is_trusted());
        directives
            .map_err(|reason| Refused { disconnect: publish.qos == QoS::AtMostOnce, ..Refused::directive(reason) })
    }

    async fn stage(
        &self,
        message: &Arc<Message>,
        list: Option<&UserList>,
        ack: Option<Ack>,
    ) -> Result<Box<Staged>, Failure> {
        let replica = self.broker.replica();
        let publish = &message.publish;
        // The protocol machine detects repeats on one connection. A persistent session must also detect them across
        // connections.
        let exchange = ack.filter(|ack| ack.qos == QoS::ExactlyOnce && self.session.is_persistent);
        let inbound =
            exchange.map(|ack| Inbound { packet_id: ack.packet_id, fingerprint: (fingerprint(publish) >> 32) as u32 });
        let is_repeat = inbound.is_some_and(|inbound| {
            replica.read(|state| {
                let Some(session) = self.session.logged(state) else { return false };
                session.has_unreleased(inbound) || publish.dup && session.had_unreleased(inbound)
            })
        });
        let commit = if is_repeat {
            // If the disk has failed, the first copy may be in memory only, and the repeat must not be acknowledged.
            replica.check_disk().map(|()| None)
        } else if publish.delay_interval.is_some() {
            Box::pin(self.delay(message, inbound)).await
        } else {
            let follows_commit = self.pipeline.has_uncommitted_messages();
            return self
                .broker
                .publisher()
                .stage(message, list, self.origin(inbound, ack.is_some()), follows_commit)
                .await;
        };
        let commit = commit.inspect_err(|failure| self.broker.env().report_unstored(message, failure))?;
        Ok(Staged::unrouted(message.clone(), commit))
    }

    fn origin(&self, inbound: Option<Inbound>, is_acknowledged: bool) -> Origin<'_> {
        Origin::Mqtt {
            engine: &self.engine,
            connection: self.session.connection,
            account: self.session.account.as_ref(),
            caller: &self.session.caller,
            has_reason_code: is_acknowledged && self.is_v5,
            encoder: &self.encoder,
            inbound,
        }
    }

    /// Applies the user's limits on delayed messages, and rmqtt-delayed's limit on the number of all of them.
    async fn limit_delay(&mut self, publish: &mut Publish) -> Flow<Result<(), Refused>> {
        let delays = self.broker.delays().clone();
        let caller = &self.session.caller;
        if let Some(user) = caller.principal().filter(|_| !caller.is_superuser())
            && let Err(refused) = delays.check_user(user, publish)
        {
            // MQTT 3 has no Reason Code, so the client would assume that the message was stored unless it is
            // disconnected.
            return Ok(Err(Refused { disconnect: !self.is_v5, ..refused }));
        }
        if !delays.logs(publish) || delays.verdict(self.pipeline.len()).await == DelayVerdict::Delay {
            return Ok(Ok(()));
        }
        // The replica counts the earlier messages only after their commit.
        self.drain_pipeline().await?;
        match delays.verdict(0).await {
            DelayVerdict::Delay => {}
            DelayVerdict::PublishNow => publish.delay_interval = None,
            DelayVerdict::Refuse => {
                let refused = delays.refuse_overflow(self.engine.id.username_ref());
                return Ok(Err(Refused { disconnect: !self.is_v5, ..refused }));
            }
        }
        Ok(Ok(()))
    }

    /// Stores a delayed message in the log. Before cluster version 3, rmqtt-delayed keeps the message, and the log
    /// records only its QoS 2 exchange.
    async fn delay(&self, message: &Message, inbound: Option<Inbound>) -> Result<Option<Commit>, Failure> {
        if self.broker.delays().logs(&message.publish) {
            return self.broker.delays().propose(message, Some((self.session.connection, inbound))).await.map(Some);
        }
        let (scx, Message { from, publish, .. }) = (self.broker.scx(), message);
        let has_archive = scx.extends.message_mgr().await.enable();
        let expiry = (has_archive || publish.retain).then(|| self.engine.fitter.message_expiry_interval(publish));
        SessionState::forwards(scx, from.clone(), publish.clone(), has_archive, expiry)
            .await
            .map_err(Failure::other)?;
        if inbound.is_none() {
            return Ok(None);
        }
        let nobody = Plan::to(Audience::Only(Default::default(), Vec::new()));
        self.broker.publisher().propose(message, self.origin(inbound, false), Retain::No, nobody).await
    }

    async fn refuse(&self, message: &Message, ack: Option<Ack>, refused: Refused) -> Flow<Response> {
        let reason = self.broker.publisher().refuse(message, &refused).await;
        if refused.disconnect {
            return Err(Close::new(refused.code, reason));
        }
        let refusal = |ack| Ack { code: refused.ack_code().into(), reason_string: refused.reason_string, ..ack };
        Ok(ack.map(refusal).map_or(Response::None, Response::Acknowledge))
    }
}
