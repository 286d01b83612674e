//! Automatic subscription: the server subscribes every client to what it may receive.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{AccessRules, Principals};
use rmqtt::Result;
use rmqtt::codec::types::QoS;
use rmqtt::codec::v5::{RetainHandling, SubscriptionOptions};
use rmqtt::context::ServerContext;
use rmqtt::subscribe::AutoSubscription;
use rmqtt::types::{Id, Subscribe, TopicFilter};

pub(crate) struct OwnTopics {
    pub(crate) scx: ServerContext,
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) principals: Arc<Principals>,
    pub(crate) qos: QoS,
}

#[async_trait]
impl AutoSubscription for OwnTopics {
    fn enable(&self) -> bool {
        true
    }

    async fn subscribes(&self, id: &Id) -> Result<Vec<Subscribe>> {
        let Some(principal) = self.principals.get(&id.client_id) else { return Ok(Vec::new()) };
        let Some(session) = ({ self.scx.extends.shared().await.entry(id.clone()).session() }) else {
            return Ok(Vec::new());
        };
        let is_v5 = session.protocol().await.is_ok_and(|protocol| protocol == 5);
        // A resumed session keeps its existing subscriptions and their options.
        let subscribed = session.subscriptions().await?;
        let subscribed = subscribed.read().await;
        let filters = self.rules.automatic_filters(&principal.subject()).into_iter().map(TopicFilter::from);
        // The first filter covers the user's own topics. Skip it for a service user, whose userid is in no topic.
        let filters = filters.skip(usize::from(principal.service().is_some()));
        let missing = filters.filter(|filter| !subscribed.contains_key(filter));
        missing.map(|filter| self.subscribe(&filter, is_v5)).collect()
    }
}

impl OwnTopics {
    /// Uses the client's protocol version, so that a v5 client gets only one copy of a message if filters overlap.
    fn subscribe(&self, filter: &TopicFilter, is_v5: bool) -> Result<Subscribe> {
        if is_v5 {
            let options = SubscriptionOptions {
                qos: self.qos,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::AtSubscribeNew,
            };
            Subscribe::from_v5(filter, &options, false, false, None)
        } else {
            Subscribe::from_v3(filter, self.qos, false, false)
        }
    }
}
