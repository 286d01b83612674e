//! Finds the clean sessions on this node that have subscribed to a message.

use std::sync::Arc;

use ciqadamq_core::excerpt;
use rmqtt::types::{SubscriptionIdentifier, SubscriptionOptions};
use tracing::warn;

use super::Routing;
use crate::base::mailbox::Mailbox;
use crate::base::message::{Delivery, Message};
use crate::sessions::table::Table;

type Subscribers = Vec<(Arc<Mailbox>, Delivery)>;

/// Turns the subscriptions that match one message into deliveries.
struct LocalSearch<'a> {
    table: &'a Table,
    /// Only sessions with a lower serial number get the message. A route names a Client Identifier, and a newer session
    /// may take that identifier during the search.
    horizon: u64,
    template: Delivery,
}

impl Routing {
    /// The clean sessions on this node that have subscribed to a message.
    pub(crate) async fn local_subscribers(&self, message: &Arc<Message>) -> Subscribers {
        let table = self.sessions.table();
        let template = message.delivery(self.env.listener().message_expiry_interval);
        let search = LocalSearch { table, horizon: table.next_serial(), template };
        match self.cached_subscribers(&search) {
            Some(subscribers) => subscribers,
            None => self.matched_subscribers(&search).await,
        }
    }

    /// Finds the subscribers through the filter cache. Returns `None` unless the topic is known to match at most one
    /// filter, in which case no subscriptions need merging.
    ///
    /// The cache knows a topic with a `$` level only in its escaped form, so such a topic always needs a full search.
    fn cached_subscribers(&self, search: &LocalSearch<'_>) -> Option<Subscribers> {
        let mut found = Some(Vec::new());
        let mut visit = |filter: &str| found = self.subscribers_of(filter, search);
        let is_known =
            self.filter_cache.as_ref()?.visit_sole_filter(&search.template.message.publish.topic, &mut visit);
        found.filter(|_| is_known)
    }

    /// The subscribers of one filter. `None` if the filter is gone, or if the router must choose a member of a group.
    fn subscribers_of(&self, filter: &str, search: &LocalSearch<'_>) -> Option<Subscribers> {
        let relations = self.router.relations().get(filter)?;
        let node = self.env.scx().node.id();
        let mut subscribers = Vec::with_capacity(relations.len());
        for (client_id, (id, options)) in relations.iter() {
            if options.shared_group().is_some() {
                return None;
            }
            if id.node_id == node {
                let subscription_id = options.subscription_identifier();
                subscribers.extend(search.delivery(client_id, options, subscription_id.as_slice()));
            }
        }
        Some(subscribers)
    }

    async fn matched_subscribers(&self, search: &LocalSearch<'_>) -> Subscribers {
        let Message { from, publish, .. } = &*search.template.message;
        let relations = match self.router.matches(from.id.clone(), &publish.topic).await {
            Ok(mut nodes) => nodes.remove(&self.env.scx().node.id()).unwrap_or_default(),
            Err(error) => {
                if let Some(suppressed) = self.env.log_budget().spend() {
                    let (topic, error) = (excerpt(&publish.topic), error.to_string());
                    warn!(topic, error = excerpt(&error), suppressed, "message cannot be routed");
                }
                return Vec::new();
            }
        };
        let mut subscribers = Vec::with_capacity(relations.len());
        subscribers.extend(relations.iter().filter_map(|(_, client_id, options, ids, _)| {
            search.delivery(client_id, options, ids.as_deref().unwrap_or_default())
        }));
        subscribers
    }
}

impl LocalSearch<'_> {
    fn delivery(
        &self,
        client_id: &str,
        options: &SubscriptionOptions,
        ids: &[SubscriptionIdentifier],
    ) -> Option<(Arc<Mailbox>, Delivery)> {
        let Message { from, publish, .. } = &*self.template.message;
        if options.no_local() == Some(true) && client_id == &*from.client_id {
            return None;
        }
        let mailbox = self.table.mailbox_before(client_id, self.horizon)?;
        let delivery = Delivery {
            qos: self.template.qos.less_value(options.qos()),
            retain: publish.retain && options.retain_as_published() == Some(true),
            subscription_ids: (!ids.is_empty()).then(|| ids.iter().map(|id| id.get()).collect()),
            ..self.template.clone()
        };
        Some((mailbox, delivery))
    }
}
