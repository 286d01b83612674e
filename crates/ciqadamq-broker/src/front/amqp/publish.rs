//! An AMQP client's messages, and their results in order.

use std::borrow::Cow;
use std::sync::Arc;

use ciqadamq_core::{
    Confirmation, ExchangeName, Publication, PublishOutcome, PurposeFault, QueueError, Routing, ServiceRefusal,
    UserList,
};
use ciqadamq_protocol::code;
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::types::{ClientId, From, Publish};
use tokio::time::Instant;

use super::QueueClient;
use crate::base::directives::{Directives, disregard_list};
use crate::base::failure::Failure;
use crate::base::message::{Message, validate};
use crate::front::mqtt::THROTTLE_MAX;
use crate::front::topology::queue_changes::unavailable;
use crate::publish::{Entry, Envelope, Origin, Outcome, Refused, Sender};

impl QueueClient {
    pub(super) async fn stage(
        &mut self,
        publication: Publication<Publish>,
        routing: Routing,
        priority: u8,
    ) -> Result<(), QueueError> {
        self.check_routing_key(&routing.address.key)?;
        let Publication { message, reaches_mqtt, expiry_millis, annex, is_confirmed, .. } = publication;
        let broker = self.broker.clone();
        let replica = broker.replica();
        self.check_publisher().await?;
        let from = From::from_custom(self.session.engine.id.clone());
        let addressee = message.target_clientid.clone();
        let mut publish = message.create_time(replica.log.now());
        let directives = match self.take_directives(&mut publish, reaches_mqtt) {
            Ok(directives) => directives,
            Err(reason) => {
                broker.publisher().refuse(&Message::new(from, publish), &Refused::directive(reason)).await;
                return Err(QueueError::Invalid(reason.into()));
            }
        };
        let is_for_mqtt_exchange = reaches_mqtt && routing.address.exchange == ExchangeName::Mqtt;
        let may_have_list = is_for_mqtt_exchange && self.session.caller.may_send_list(&publish.topic);
        if !may_have_list {
            disregard_list(&mut publish);
        }
        if reaches_mqtt {
            publish = self.hooks.message_publish(from.clone(), &publish).await.unwrap_or(publish);
        }
        let list = may_have_list.then(|| broker.publisher().take_list(&mut publish, Some(&routing.address.key)));
        let message = Arc::new(Message::new(from, publish).with_directives(directives));
        let list = match list.unwrap_or(Ok(None)) {
            Ok(list) => list,
            Err(fault) => {
                broker.publisher().refuse(&message, &Refused::list(fault)).await;
                return Err(QueueError::Invalid(fault.to_string()));
            }
        };
        if reaches_mqtt {
            self.authorize(&message, addressee, list.as_ref()).await?;
        }
        if message.idempotency_key.is_some() {
            self.complete_direct_messages().await?;
        }
        let envelope = Box::new(Envelope { reaches_mqtt, routing, priority, expiry_millis, annex, is_confirmed, list });
        let work = || {
            let for_subscribers = if reaches_mqtt { broker.publisher().logged_work(&message.publish.topic) } else { 0 };
            for_subscribers + replica.read(|state| state.routing_work(&envelope.routing))
        };
        match self.session.account.as_ref().and_then(|account| account.take_turn(work)) {
            Some(turn) => {
                broker.metrics().throttled.inc();
                self.throttled_until = Some(turn);
                self.held = Some((message, envelope));
            }
            None => self.submit(message, envelope).await,
        }
        Ok(())
    }

    /// Also refuses an online-only message that could reach only queues, because it would silently be lost.
    fn take_directives(&self, publish: &mut Publish, reaches_mqtt: bool) -> Result<Directives, &'static str> {
        let directives = self.broker.publisher().take_directives(publish, self.session.caller.is_trusted())?;
        if directives.purpose.is_online_only && !reaches_mqtt {
            return Err(PurposeFault::OnlyForQueues.as_str());
        }
        Ok(directives)
    }

    /// Waits for an election in progress to end, and fails if the connection may not publish.
    pub(super) async fn check_publisher(&self) -> Result<(), QueueError> {
        let replica = self.broker.replica();
        let availability = replica.hold().await;
        self.check_open()?;
        if replica.may_acknowledge(availability) { Ok(()) } else { Err(unavailable(Failure::NoQuorum)) }
    }

    /// Puts a message that the ACL has allowed into the pipeline.
    pub(super) async fn submit(&mut self, message: Arc<Message>, mut envelope: Box<Envelope>) {
        let broker = self.broker.clone();
        let list = envelope.list.take();
        let origin = Origin::Amqp {
            engine: &self.session.engine,
            connection: self.session.connection,
            account: self.session.account.as_ref(),
            caller: &self.session.caller,
            envelope,
        };
        let staged =
            broker.publisher().stage(&message, list.as_ref(), origin, self.pipeline.has_uncommitted_messages()).await;
        if let Some(pause) = self.session.take_pause() {
            broker.metrics().throttled.inc();
            self.throttled_until = Some(Instant::now() + pause.min(THROTTLE_MAX));
        }
        let entry = match staged {
            Ok(staged) => Entry::Message(staged),
            Err(failure) => {
                broker.publisher().refuse(&message, &Refused::unstored(&failure)).await;
                Entry::Done(Some(Err(failure)))
            }
        };
        self.pipeline.push(entry, (), &broker.replica().log);
    }

    /// Hands the messages whose commits are done to their direct recipients.
    pub(super) async fn complete_publications(&mut self) -> Result<(), QueueError> {
        while let Some((entry, ())) = self.pipeline.pop().await {
            // After a failure, the client gets no outcome for any later message either.
            let completed = self.complete(entry).await.inspect_err(|_| self.pipeline.clear());
            let (outcome, confirmations) = completed.map_err(unavailable)?;
            self.outcomes.push(outcome, confirmations);
        }
        Ok(())
    }

    /// Waits until the earlier direct messages are queued on all nodes, so that none is overtaken through the log.
    async fn complete_direct_messages(&mut self) -> Result<(), QueueError> {
        while self.pipeline.has_overtakable_messages() && self.pipeline.wait().await {
            self.complete_publications().await?;
        }
        self.broker.publisher().flush_forwarded(&mut self.pipeline.order).await;
        Ok(())
    }

    /// Completes all messages, for a connection that ends. A failure is logged.
    pub(super) async fn drain_publications(&mut self) {
        while self.pipeline.wait().await && self.complete_publications().await.is_ok() {}
    }

    async fn complete(&mut self, entry: Entry) -> Result<(PublishOutcome, Vec<Confirmation>), Failure> {
        let staged = match entry {
            Entry::Message(staged) => staged,
            Entry::Done(Some(Err(failure))) if !matches!(failure, Failure::Disk(_)) => {
                return Err(failure);
            }
            Entry::Done(_) | Entry::Commit(_) => return Ok((PublishOutcome::Refused, Vec::new())),
        };
        let message = staged.routed.message.clone();
        let (outcome, confirmations) = self.broker.publisher().complete(staged, &mut self.pipeline.order).await;
        let outcome = match outcome {
            Outcome::Published(0) => PublishOutcome::Unroutable,
            Outcome::Published(_) | Outcome::Duplicate => PublishOutcome::Routed,
            Outcome::Refused(failure) => {
                self.broker.publisher().refuse(&message, &Refused::unstored(&failure)).await;
                PublishOutcome::Refused
            }
            Outcome::Unstored(failure) | Outcome::Unknown(failure) => return Err(failure),
        };
        Ok((outcome, confirmations))
    }

    /// Checks a message against the ACL, and reports a refusal.
    ///
    /// The ACL lets only a superuser name a recipient. A message for a session's queue has its `addressee` in its
    /// topic, so the ACL checks the topic and does not see that recipient. It does see a recipient that a hook has set.
    async fn authorize(
        &self,
        message: &Message,
        addressee: Option<ClientId>,
        list: Option<&UserList>,
    ) -> Result<(), QueueError> {
        let caller = &self.session.caller;
        let sender = Sender { id: &self.session.engine.id, hooks: &*self.hooks, caller };
        let mut judged = Cow::Borrowed(&message.publish);
        if addressee.is_some() && judged.target_clientid == addressee {
            judged.to_mut().target_clientid = None;
        }
        let Err(refused) = self.broker.publisher().authorize(sender, &judged, list).await else { return Ok(()) };
        self.broker.publisher().refuse(message, &refused).await;
        if refused.code == code::NOT_AUTHORIZED {
            return Err(QueueError::Denied("the ACL does not allow this topic; `ciqadamq acl check` shows why".into()));
        }
        if refused.ack_code() == PublishAckReason::ImplementationSpecificError {
            return Err(unavailable(ServiceRefusal::Unavailable));
        }
        let violation = validate(&message.publish, caller.may_use_control_characters(&self.broker.settings())).err();
        let reason = violation.map_or("the topic or a property is not valid in MQTT", |violation| violation.reason);
        Err(QueueError::Invalid(reason.into()))
    }
}
