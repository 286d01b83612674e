//! Subscribing and unsubscribing: hooks, routes, the store, and the messages that a new subscription is sent.
//!
//! rmqtt keeps one subscription for each filter and client. MQTT allows one for each group too, so a Shared
//! Subscription is listed in its session as `$share/group/filter`, and appears in the router under a *route key*:
//! the Client Identifier, U+0000, and that name. No Client Identifier contains U+0000.

use std::sync::Arc;

use anyhow::ensure;
use ciqadamq_core::{is_valid_filter, split_prefix};
use ciqadamq_session_store::{Commit, Notes, Refusal};
use rmqtt::codec::v5::{RetainHandling, SubscribeAckReason};
use rmqtt::hook::Hook;
use rmqtt::types::{
    ClientId, Id, MsgID, Reason, SharedGroup, Subscribe, SubscribeReturn, SubscriptionOptions, TopicFilter, Unsubscribe,
};
use rmqtt::utils::timestamp_millis;
use tokio::task::yield_now;
use tracing::{debug, warn};

use crate::broker::Broker;
use crate::message::{Message, is_too_deep};
use crate::queue::Mark;
use crate::routing::{BATCH, Routed};
use crate::session::{EngineSession, Session};
use crate::storage::committed;

/// Changes to one session's subscriptions that share a commit. The session sends nothing until this is dropped.
///
/// The caller is the session's connection, or holds the lock of its Client Identifier.
pub(crate) struct Changes<'a> {
    broker: &'a Broker,
    session: &'a Arc<Session>,
    engine: EngineSession,
    hooks: Arc<dyn Hook>,
    last_commit: Option<Commit>,
}

impl<'a> Changes<'a> {
    pub(crate) fn begin(broker: &'a Broker, session: &'a Arc<Session>) -> Self {
        session.with(|state| state.subscribing += 1);
        Self { broker, session, engine: session.engine(), hooks: session.hooks(), last_commit: None }
    }

    /// Waits until the changes are durable.
    pub(crate) async fn commit(mut self) -> Result<(), Refusal> {
        match self.last_commit.take() {
            Some(commit) => committed(commit).await,
            None => Ok(()),
        }
    }

    /// Subscribes if the hooks allow it.
    pub(crate) async fn subscribe(&mut self, subscription: Subscribe) -> SubscribeReturn {
        let outcome = self.try_subscribe(subscription).await.unwrap_or_else(|error| {
            debug!(client_id = &*self.session.client_id, %error, "subscription refused");
            SubscribeReturn::new_failure(SubscribeAckReason::UnspecifiedError)
        });
        match outcome.ack_reason {
            SubscribeAckReason::NotAuthorized => self.broker.scx.metrics.client_subscribe_auth_error_inc(),
            _ if outcome.failure() => self.broker.scx.metrics.client_subscribe_error_inc(),
            _ => {}
        }
        outcome
    }

    /// Unsubscribes, and returns whether the subscription existed.
    pub(crate) async fn unsubscribe(&mut self, mut request: Unsubscribe) -> anyhow::Result<bool> {
        if let Some(rewritten) = self.hooks.client_unsubscribe(&request).await {
            request.topic_filter = rewritten;
        }
        let (filter, group) = (&request.topic_filter, request.shared_group.as_ref());
        let name = name(filter, group);
        let subscriptions = self.engine.subscriptions().await?;
        if subscriptions.read().await.get(&name).is_none_or(|options| options.shared_group() != group) {
            return Ok(false);
        }
        if let Some(stored) = &self.session.stored {
            // A restart would bring the subscription back.
            stored.store.fault().map_or(Ok(()), Err)?;
            self.last_commit = Some(stored.unsubscribe(filter, group));
        }
        self.broker.remove_route(&self.session.client_id, filter, group).await;
        self.engine.subscriptions_remove(&name).await?;
        self.hooks.session_unsubscribed(request).await;
        Ok(true)
    }

    /// Sends a resumed session what rmqtt-message-storage holds for its subscriptions.
    pub(crate) async fn replay_history(&mut self) {
        if self.broker.scx.extends.message_mgr().await.enable() {
            for subscription in list(&self.engine).await {
                let mark = self.session.with(|state| state.queue.mark());
                self.replay(&subscription, false, mark).await;
            }
        }
    }

    async fn try_subscribe(&mut self, mut subscription: Subscribe) -> anyhow::Result<SubscribeReturn> {
        if let Some(rewritten) = self.hooks.client_subscribe(&subscription).await {
            subscription.topic_filter = rewritten;
        }
        if let Some(verdict) = self.hooks.client_subscribe_check_acl(&subscription).await {
            let Some(granted) = verdict.success() else { return Ok(verdict) };
            subscription.opts.set_qos(subscription.opts.qos().less_value(granted));
        }
        let Subscribe { topic_filter: filter, opts: options } = &subscription;
        let name = name(filter, options.shared_group());
        let has_valid_prefix = split_prefix(&name).is_ok_and(|(_, rest)| *rest == **filter);
        if !has_valid_prefix || is_valid_filter(filter).is_err() || is_too_deep(filter) {
            return Ok(SubscribeReturn::new_failure(SubscribeAckReason::TopicFilterInvalid));
        }

        let mark = self.session.with(|state| state.queue.mark());
        self.join(&subscription).await?;
        let previous = self.engine.subscriptions_add(name, options.clone()).await?;
        if let Some(stored) = self.session.stored.as_ref().filter(|_| previous.as_ref() != Some(options)) {
            self.last_commit = Some(stored.subscribe(&subscription)?);
        }
        let wants_retained = match options.retain_handling() {
            _ if options.has_shared_group() => false,
            None | Some(RetainHandling::AtSubscribe) => true,
            Some(RetainHandling::AtSubscribeNew) => previous.is_none(),
            Some(RetainHandling::NoAtSubscribe) => false,
        };
        self.replay(&subscription, wants_retained, mark).await;
        let granted = SubscribeReturn::new_success(options.qos(), previous);
        self.hooks.session_subscribed(subscription).await;
        Ok(granted)
    }

    /// Adds the route, within the limit of a `$limit` or `$exclusive` filter.
    async fn join(&self, subscription: &Subscribe) -> anyhow::Result<()> {
        let mut _counting = None;
        if let Some(limit) = subscription.opts.limit_subs() {
            // Held until the route is there.
            _counting = Some(self.broker.limited_filters.lock().await);
            let router = self.broker.scx.extends.router().await;
            let routes = router.relations().get(&subscription.topic_filter);
            let has_room =
                routes.is_none_or(|routes| routes.len() < limit || routes.contains_key(&self.session.client_id));
            ensure!(has_room, "the filter has {limit} subscribers already");
        }
        self.broker.add_route(&self.engine.id, subscription).await
    }

    /// Queues earlier messages ahead of all that were published since `mark`, so the client sees the latest value last.
    async fn replay(&mut self, subscription: &Subscribe, with_retained: bool, mark: Mark) {
        let (broker, session) = (self.broker, self.session);
        let messages = self.earlier_messages(subscription, with_retained).await.unwrap_or_else(|error| {
            if let Some(suppressed) = broker.log.spend() {
                warn!(client_id = &*session.client_id, %error, suppressed, "retained messages could not be read");
            }
            Vec::new()
        });
        let is_full = session.with(|state| state.queue.is_full(broker.backlog.limit(state)));
        let mut deliveries = Vec::with_capacity(messages.len());
        for mut message in messages {
            message.publish.qos = message.publish.qos.less_value(subscription.opts.qos());
            let mut routed = Routed::direct(broker, message, session);
            for (_, delivery) in &mut routed.targets {
                delivery.subscription_ids = subscription.opts.subscription_identifier().map(|id| [id.get()].into());
            }
            if !is_full {
                match broker.store(&mut routed, Notes::default()) {
                    Ok(commit) => self.last_commit = commit.or(self.last_commit.take()),
                    Err(refusal) => broker.report_unstored(&routed.message, &refusal),
                }
            }
            deliveries.extend(routed.targets.into_iter().map(|(_, delivery)| delivery));
            if deliveries.len() % BATCH == 0 {
                yield_now().await;
            }
        }
        if is_full {
            broker.discard(session, deliveries, Reason::MessageQueueFull).await;
        } else if !deliveries.is_empty() {
            session.with(|state| {
                let count = deliveries.len();
                state.queue.insert(mark, deliveries);
                broker.backlog.charge(state, count);
            });
        }
    }

    /// The matching Retained Messages, and what rmqtt-message-storage has not yet given to this client.
    async fn earlier_messages(&self, subscription: &Subscribe, with_retained: bool) -> anyhow::Result<Vec<Message>> {
        let (extends, filter) = (&self.broker.scx.extends, &subscription.topic_filter);
        let (mut messages, mut retained_ids) = (Vec::new(), Vec::<MsgID>::new());
        if with_retained && extends.retain().await.enable() {
            for (topic, retained) in extends.retain().await.get(filter).await? {
                let mut publish = retained.publish.create_time(timestamp_millis());
                (publish.topic, publish.retain) = (topic, true);
                retained_ids.extend(retained.msg_id);
                messages.push(Message::new(retained.from, publish));
            }
        }
        if extends.message_mgr().await.enable() {
            let (client_id, group) = (&self.session.client_id, subscription.opts.shared_group());
            let history = extends.message_mgr().await.get(client_id, filter, group).await?;
            for (msg_id, from, mut publish) in history.into_iter().filter(|(id, ..)| !retained_ids.contains(id)) {
                let recipient = (client_id.clone(), group.map(|group| (filter.clone(), group.clone())));
                self.broker.mark_forwarded(msg_id, vec![recipient]).await;
                publish.retain = false;
                messages.push(Message::new(from, publish));
            }
        }
        Ok(messages)
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        self.session.with(|state| {
            state.subscribing -= 1;
            state.wake();
        });
    }
}

impl Broker {
    pub(crate) async fn add_route(&self, id: &Id, subscription: &Subscribe) -> anyhow::Result<()> {
        let Subscribe { topic_filter: filter, opts: options } = subscription;
        let id = match options.shared_group() {
            None => id.clone(),
            group => Id::from(id.node_id, route_key(&id.client_id, filter, group)),
        };
        self.scx.extends.router().await.add(filter, id, options.clone()).await
    }

    pub(crate) async fn remove_route(&self, client_id: &ClientId, filter: &TopicFilter, group: Option<&SharedGroup>) {
        let router = self.scx.extends.router().await;
        let key = route_key(client_id, filter, group);
        // The router removes a route only for the connection that added it.
        let added_by = router.relations().get(filter).and_then(|routes| Some(routes.get(&key)?.0.clone()));
        if let Some(id) = added_by
            && let Err(error) = router.remove(filter, id).await
        {
            warn!(client_id = &**client_id, %error, "route could not be removed");
        }
    }
}

/// The subscriptions of a session, with bare filters.
pub(crate) async fn list(engine: &EngineSession) -> Vec<Subscribe> {
    // rmqtt's sessions hold them in memory and cannot fail here.
    let subscriptions = engine.subscriptions().await.unwrap_or_default();
    subscriptions.read().await.iter().map(|(name, options)| from_name(name, options.clone())).collect()
}

/// The name under which a session lists a subscription.
pub(crate) fn name(filter: &TopicFilter, group: Option<&SharedGroup>) -> TopicFilter {
    group.map_or_else(|| filter.clone(), |group| format!("$share/{group}/{filter}").into())
}

/// The inverse of [`name`]. It also accepts a bare filter.
pub(crate) fn from_name(name: &str, opts: SubscriptionOptions) -> Subscribe {
    let filter = name.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).map_or(name, |(_, filter)| filter);
    Subscribe { topic_filter: filter.into(), opts }
}

/// The Client Identifier in a route key, and the name of the subscription if it is shared.
pub(crate) fn split_route_key(key: &str) -> (&str, Option<&str>) {
    key.split_once('\0').map_or((key, None), |(client_id, share)| (client_id, Some(share)))
}

fn route_key(client_id: &ClientId, filter: &TopicFilter, group: Option<&SharedGroup>) -> ClientId {
    if group.is_some() { format!("{client_id}\0{}", name(filter, group)).into() } else { client_id.clone() }
}
