//! rmqtt's router as plugins see it: this node's routes, together with those in the log and on other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_codec::from_subscription;
use ciqadamq_core::filter_matches;
use ciqadamq_session_state::{Session, Subscription};
use rmqtt::Result;
use rmqtt::router::Router;
use rmqtt::types::{
    AllRelationsMap, HashMap, Id, NodeId, Route, SubRelationsMap, SubsSearchParams, SubsSearchResult, Subscribe,
    SubscriptionOptions, TopicName,
};
use rmqtt::utils::Counter;

use crate::base::dollar_levels::unescape;
use crate::engine::calls::Calls;
use crate::front::broker::Broker;
use crate::replica::view::View;

pub(crate) struct AllRoutes {
    broker: Arc<Broker>,
    calls: Arc<Calls>,
}

impl AllRoutes {
    pub(crate) fn new(broker: Arc<Broker>, calls: Arc<Calls>) -> Self {
        Self { broker, calls }
    }

    fn local(&self) -> &dyn Router {
        self.broker.routing().router()
    }

    async fn complete(&self, local: Vec<Route>, topic: Option<&str>, limit: usize) -> Vec<Route> {
        let mut all: BTreeSet<(NodeId, String)> =
            local.into_iter().map(|route| (route.node_id, route.topic.to_string())).collect();
        if let Some(forwarding) = self.broker.cluster().forwarding() {
            all.extend(forwarding.routes(topic, limit).await);
        }
        let add = |session: &Session| {
            let filters = served_by_log(session).map(|subscription| &*subscription.key.filter);
            all.extend(
                filters
                    .filter(|filter| topic.is_none_or(|topic| filter_matches(filter, topic)))
                    .map(|filter| (session.node, filter.into())),
            );
            all.len() < limit
        };
        self.broker.replica().scan("", add).await;
        all.into_iter().take(limit).map(|(node_id, filter)| Route { node_id, topic: filter.into() }).collect()
    }
}

#[async_trait]
impl Router for AllRoutes {
    async fn add(&self, filter: &str, id: Id, options: SubscriptionOptions) -> Result<()> {
        self.local().add(filter, id, options).await
    }

    async fn remove(&self, filter: &str, id: Id) -> Result<bool> {
        self.local().remove(filter, id).await
    }

    async fn matches(&self, id: Id, topic: &TopicName) -> Result<SubRelationsMap> {
        self.local().matches(id, topic).await
    }

    async fn is_online(&self, _: NodeId, client_id: &str) -> bool {
        self.broker.replica().read(|state| state.session(client_id).and_then(Session::connection).is_some())
    }

    async fn gets(&self, limit: usize) -> Vec<Route> {
        self.complete(self.local().gets(limit).await, None, limit).await
    }

    async fn get(&self, topic: &str) -> Result<Vec<Route>> {
        Ok(self.complete(self.local().get(topic).await?, Some(topic), usize::MAX).await)
    }

    async fn query_subscriptions(&self, query: &SubsSearchParams) -> Vec<SubsSearchResult> {
        let mut found = self.local().query_subscriptions(query).await;
        found.extend(self.calls.remote_subscriptions(self.broker.cluster().live_nodes(), query).await);
        let is_wanted = |Subscription { key, options }: &&Subscription| {
            query.topic.as_deref().is_none_or(|filter| *filter == *key.filter)
                && query._match_topic.as_deref().is_none_or(|topic| filter_matches(&key.filter, topic))
                && query.qos.is_none_or(|qos| qos == options.qos as u8)
                && query.share.as_deref().is_none_or(|share| Some(share) == key.share.as_deref())
        };
        let add = |session: &Session| {
            if query.clientid.as_deref().is_none_or(|wanted| *wanted == *session.client_id) {
                found.extend(
                    served_by_log(session)
                        .filter(is_wanted)
                        .map(|one| describe(&View::brief(session).id(), from_subscription(one))),
                );
            }
            found.len() < query._limit
        };
        self.broker.replica().scan("", add).await;
        found.truncate(query._limit);
        found
    }

    async fn topics_tree(&self) -> usize {
        self.local().topics_tree().await
    }

    fn topics(&self) -> Counter {
        let topics = self.local().topics();
        let replica = self.broker.replica();
        let mut local: Vec<_> = self.relations().iter().map(|entry| entry.key().clone()).collect();
        local.iter_mut().for_each(unescape);
        let in_both = local.iter().filter(|filter| replica.read(|state| state.has_subscribers(filter, 1))).count();
        topics.incs(replica.read(|state| state.filter_count()).saturating_sub(in_both) as isize);
        topics
    }

    fn routes(&self) -> Counter {
        self.broker.scx().stats.subscriptions.clone()
    }

    fn merge_topics(&self, topics: &HashMap<NodeId, Counter>) -> Counter {
        self.local().merge_topics(topics)
    }

    fn merge_routes(&self, routes: &HashMap<NodeId, Counter>) -> Counter {
        let total = Counter::new();
        routes.values().for_each(|count| total.add(count));
        total
    }

    async fn list_topics(&self, top: usize) -> Vec<String> {
        self.local().list_topics(top).await
    }

    async fn list_relations(&self, top: usize) -> Vec<serde_json::Value> {
        self.local().list_relations(top).await
    }

    fn relations(&self) -> &AllRelationsMap {
        self.local().relations()
    }
}

pub(super) fn describe(id: &Id, Subscribe { topic_filter, opts }: Subscribe) -> SubsSearchResult {
    SubsSearchResult {
        node_id: id.node_id,
        clientid: id.client_id.clone(),
        client_addr: id.remote_addr,
        topic: topic_filter,
        opts,
    }
}

fn served_by_log(session: &Session) -> impl Iterator<Item = &Subscription> {
    session.subscriptions.iter().filter(|subscription| session.is_persistent || subscription.key.share.is_some())
}
