//! The path of a message: find its recipients, append it to the store, and after the commit queue it for each.

use std::sync::Arc;

use ciqadamq_core::excerpt;
use ciqadamq_session_store::engine::codec::encode_message;
use ciqadamq_session_store::{Commit, Notes, Recipient, Refusal};
use rmqtt::types::{ForwardedRecipients, MsgID, QoS, Reason, Retain, SubRelations, SubscriptionOptions};
use tokio::task::yield_now;
use tracing::warn;

use crate::broker::Broker;
use crate::message::{Delivery, Message};
use crate::session::{EngineSession, Session};
use crate::storage::committed;
use crate::subscriptions::split_route_key;

/// Messages that a loop over a whole queue handles before it lets other tasks run.
pub(crate) const BATCH: usize = 32;

/// A message whose recipients are known and do not have it yet.
pub(crate) struct Routed {
    pub(crate) message: Arc<Message>,
    pub(crate) targets: Vec<(Arc<Session>, Delivery)>,
    /// Shared deliveries whose member ended while it was being chosen.
    pub(crate) unassigned: Vec<Delivery>,
}

impl Routed {
    /// A message for one session, regardless of subscriptions.
    pub(crate) fn direct(broker: &Broker, message: Message, session: &Arc<Session>) -> Self {
        let message = Arc::new(message);
        let delivery = message.direct_delivery(broker.config.listener.message_expiry_interval);
        Self { message, targets: vec![(session.clone(), delivery)], unassigned: Vec::new() }
    }

    /// Takes the message out of the stored queues again.
    pub(crate) fn unstore(&mut self) {
        for (session, delivery) in &mut self.targets {
            session.forget(delivery);
            delivery.seq = None;
        }
    }
}

impl Broker {
    /// Gives a client's message to rmqtt-message-storage, if that is enabled, and returns its number there.
    pub(crate) async fn archive(&self, publisher: &EngineSession, message: &Message) -> Option<MsgID> {
        let archive = self.scx.extends.message_mgr().await;
        let msg_id = archive.enable().then(|| archive.next_msg_id())?;
        let expiry = publisher.fitter.message_expiry_interval(&message.publish);
        if let Err(error) = archive.store(msg_id, message.from.clone(), message.publish.clone(), expiry, None).await {
            self.report_unstored(message, &Refusal::Broken(error.to_string()));
        }
        Some(msg_id)
    }

    /// Sets or clears the Retained Message of the topic, if the message asks for that.
    pub(crate) async fn retain(
        &self,
        publisher: &EngineSession,
        message: &Message,
        msg_id: Option<MsgID>,
    ) -> Result<(), Refusal> {
        let Message { from, publish, .. } = message;
        let retainer = self.scx.extends.retain().await;
        if !publish.retain || !retainer.enable() {
            return Ok(());
        }
        let retained = Retain { msg_id, from: from.clone(), publish: publish.clone() };
        let outcome =
            retainer.set(&publish.topic, retained, Some(publisher.fitter.message_expiry_interval(publish))).await;
        outcome.map_err(|error| error.downcast().unwrap_or_else(|other| Refusal::Broken(other.to_string())))
    }

    pub(crate) async fn report_if_unrouted(&self, routed: &Routed) {
        if routed.targets.is_empty() && routed.unassigned.is_empty() {
            self.scx.extends.hook_mgr().message_nonsubscribed(routed.message.from.clone()).await;
        }
    }

    /// Finds the recipients of a message. `msg_id` is its number in rmqtt-message-storage.
    pub(crate) async fn route(&self, message: Arc<Message>, msg_id: Option<MsgID>) -> Routed {
        let horizon = self.table.next_serial();
        let relations = self.relations(&message).await;
        if let Some(msg_id) = msg_id.filter(|_| !relations.is_empty()) {
            self.mark_forwarded(msg_id, recipients(&relations)).await;
        }
        self.resolve(message, relations, horizon)
    }

    pub(crate) async fn relations(&self, message: &Message) -> SubRelations {
        let Message { from, publish, .. } = message;
        if let Some(client_id) = &publish.target_clientid {
            let mut options = SubscriptionOptions::default();
            options.set_qos(publish.qos);
            return vec![(publish.topic.clone(), client_id.clone(), options, None, None)];
        }
        match self.scx.extends.router().await.matches(from.id.clone(), &publish.topic).await {
            Ok(mut nodes) => nodes.remove(&self.scx.node.id()).unwrap_or_default(),
            Err(error) => {
                if let Some(suppressed) = self.log.spend() {
                    warn!(
                        topic = excerpt(&publish.topic),
                        error = excerpt(&error.to_string()),
                        suppressed,
                        "message cannot be routed"
                    );
                }
                SubRelations::new()
            }
        }
    }

    /// Turns routes into sessions. A route names a Client Identifier, which may have changed hands since the router was
    /// asked, so sessions numbered `horizon` or higher are left out.
    pub(crate) fn resolve(&self, message: Arc<Message>, relations: SubRelations, horizon: u64) -> Routed {
        let template = message.delivery(self.config.listener.message_expiry_interval);
        let (mut targets, mut unassigned) = (Vec::with_capacity(relations.len()), Vec::new());
        for (_, key, options, ids, _) in relations {
            let (client_id, share) = split_route_key(&key);
            // rmqtt's own router compares connections, and a subscription outlives its connection.
            if options.no_local() == Some(true) && *client_id == *message.from.client_id {
                continue;
            }
            let qos = template.qos.less_value(options.qos());
            let delivery = Delivery {
                qos,
                retain: message.publish.retain && options.retain_as_published() == Some(true),
                subscription_ids: ids.map(|ids| ids.iter().map(|id| id.get()).collect()),
                share: share.filter(|_| template.qos != QoS::AtMostOnce).map(Box::from),
                ..template.clone()
            };
            match self.table.get(client_id).filter(|session| session.serial < horizon) {
                Some(session) => targets.push((session, delivery)),
                None if delivery.share.is_some() => unassigned.push(delivery),
                None => {}
            }
        }
        Routed { message, targets, unassigned }
    }

    /// Appends the message to the stored queues of its persistent recipients. `None` if there is nothing to store.
    pub(crate) fn store(&self, routed: &mut Routed, notes: Notes) -> Result<Option<Commit>, Refusal> {
        let Some(store) = &self.store else { return Ok(None) };
        let durable = routed.targets.iter_mut().filter(|(_, delivery)| delivery.qos != QoS::AtMostOnce);
        let (recipients, deliveries): (Vec<Recipient>, Vec<&mut Delivery>) = durable
            .filter_map(|(session, delivery)| {
                let recipient = Recipient {
                    session: session.stored.as_ref()?.no,
                    qos: delivery.qos.value(),
                    retain: delivery.retain,
                    subscription_ids: delivery.subscription_ids.clone(),
                };
                Some((recipient, delivery))
            })
            .unzip();
        if recipients.is_empty() && notes.inbound.is_none() && notes.will_of.is_none() {
            return Ok(None);
        }
        let Message { from, publish, .. } = &*routed.message;
        let bytes = encode_message(from, publish).map_err(|error| Refusal::Broken(error.to_string()))?;
        let expires_at = deliveries.first().map_or(0, |delivery| delivery.expires_at);
        let appended = store.append(&bytes, expires_at, &recipients, notes)?;
        deliveries.into_iter().zip(appended.positions).for_each(|(delivery, seq)| delivery.seq = seq);
        Ok(Some(appended.commit))
    }

    /// Queues a message for its recipients. Never waits for a client.
    pub(crate) async fn deliver(self: &Arc<Self>, routed: Routed) {
        let Routed { targets, mut unassigned, .. } = routed;
        self.metrics.delivered.inc_by(targets.len() as u64);
        for (session, delivery) in targets {
            let (offline, dropped, reason) = session.with(|state| {
                match &state.link {
                    _ if state.has_ended && delivery.share.is_some() => {
                        unassigned.push(delivery);
                        return (None, Vec::new(), Reason::Unknown);
                    }
                    _ if state.has_ended => return (None, vec![delivery], Reason::ConnectRemoteClose),
                    Some(link) if link.is_blocked => self.metrics.deferred.inc(),
                    _ => state.wake(),
                }
                let offline = state.link.is_none().then(|| delivery.to_publish(None));
                (offline, self.backlog.push(state, delivery), Reason::MessageQueueFull)
            });
            if let Some((from, publish)) = offline {
                session.hooks().offline_message(from, &publish).await;
            }
            if !dropped.is_empty() {
                Box::pin(self.discard(&session, dropped, reason)).await;
            }
        }
        self.redeliver_later(unassigned);
    }

    /// Stores and delivers messages that have no client to refuse. If the store fails, they are delivered from memory.
    pub(crate) async fn forward(self: &Arc<Self>, mut batch: Vec<Routed>, notes: Notes) {
        let commits: Vec<_> = batch.iter_mut().map(|routed| self.store(routed, notes)).collect();
        for (mut routed, commit) in batch.into_iter().zip(commits) {
            let outcome = match commit {
                Ok(Some(commit)) => committed(commit).await,
                other => other.map(drop),
            };
            if let Err(refusal) = outcome {
                routed.unstore();
                self.report_unstored(&routed.message, &refusal);
            }
            self.deliver(routed).await;
        }
    }

    /// Drops deliveries that have left a session's queue, and tells the hooks.
    pub(crate) async fn discard(&self, session: &Session, deliveries: Vec<Delivery>, reason: Reason) {
        let to = session.with(|state| state.engine.id.clone());
        let mut deliveries = deliveries.into_iter();
        while deliveries.len() > 0 {
            let mut batch: Vec<Delivery> = deliveries.by_ref().take(BATCH).collect();
            session.load(batch.iter_mut().collect()).await;
            for delivery in batch {
                session.forget(&delivery);
                let (from, publish) = delivery.to_publish(None);
                self.scx.extends.hook_mgr().message_dropped(Some(to.clone()), from, publish, reason.clone()).await;
            }
            if deliveries.len() > 0 {
                yield_now().await;
            }
        }
    }

    pub(crate) fn report_unstored(&self, message: &Message, refusal: &Refusal) {
        if let Some(suppressed) = self.log.spend() {
            let (client_id, topic) = (&*message.from.client_id, excerpt(&message.publish.topic));
            warn!(client_id, topic, reason = %refusal, suppressed, "message could not be stored");
        }
    }

    /// Tells rmqtt-message-storage not to replay a message to these clients.
    pub(crate) async fn mark_forwarded(&self, msg_id: MsgID, recipients: ForwardedRecipients) {
        if let Err(error) = self.scx.extends.message_mgr().await.mark_forwarded(msg_id, recipients).await
            && let Some(suppressed) = self.log.spend()
        {
            warn!(%error, suppressed, "message storage did not record the recipients of a message");
        }
    }
}

/// The clients that a message counts as forwarded to. That includes every member of a group.
pub(crate) fn recipients(relations: &SubRelations) -> ForwardedRecipients {
    let mut all = ForwardedRecipients::new();
    for (filter, key, _, _, group) in relations {
        match group {
            None => all.push((key.clone(), None)),
            Some((group, _, members)) => all.extend(members.iter().map(|member| {
                (split_route_key(member).0.into(), (member == key).then(|| (filter.clone(), group.clone())))
            })),
        }
    }
    all
}
