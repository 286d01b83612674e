//! A router that accepts `$` in any level.

use std::borrow::Cow;

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::router::Router;
use rmqtt::types::{
    AllRelationsMap, HashMap, Id, NodeId, Route, SubRelationsMap, SubsSearchParams, SubsSearchResult,
    SubscriptionOptions, TopicName,
};
use rmqtt::utils::Counter;

use crate::base::dollar_levels::{escape, escape_name, unescape};

/// Escapes topics and filters for the wrapped router, and unescapes its results. The keys of [`Router::relations`] and
/// the two `list_` methods still show the escaped filters.
pub(crate) struct EscapingRouter(pub(crate) Box<dyn Router>);

#[async_trait]
impl Router for EscapingRouter {
    async fn add(&self, filter: &str, id: Id, options: SubscriptionOptions) -> Result<()> {
        self.0.add(&escape(filter), id, options).await
    }

    async fn remove(&self, filter: &str, id: Id) -> Result<bool> {
        self.0.remove(&escape(filter), id).await
    }

    async fn matches(&self, id: Id, topic: &TopicName) -> Result<SubRelationsMap> {
        let topic = escape_name(topic);
        let mut nodes = self.0.matches(id, &topic).await?;
        // Only an escaped topic can match an escaped filter.
        if matches!(topic, Cow::Owned(_)) {
            nodes.values_mut().flatten().for_each(|(filter, ..)| unescape(filter));
        }
        Ok(nodes)
    }

    async fn is_online(&self, node: NodeId, client_id: &str) -> bool {
        self.0.is_online(node, client_id).await
    }

    async fn gets(&self, limit: usize) -> Vec<Route> {
        unescaped(self.0.gets(limit).await)
    }

    async fn get(&self, topic: &str) -> Result<Vec<Route>> {
        self.0.get(&escape(topic)).await.map(unescaped)
    }

    async fn query_subscriptions(&self, query: &SubsSearchParams) -> Vec<SubsSearchResult> {
        let escaped = |topic: &Option<String>| topic.as_deref().map(|topic| escape(topic).into_owned());
        let query = SubsSearchParams {
            topic: escaped(&query.topic),
            _match_topic: escaped(&query._match_topic),
            ..query.clone()
        };
        let mut found = self.0.query_subscriptions(&query).await;
        found.iter_mut().for_each(|subscription| unescape(&mut subscription.topic));
        found
    }

    async fn topics_tree(&self) -> usize {
        self.0.topics_tree().await
    }

    fn topics(&self) -> Counter {
        self.0.topics()
    }

    fn routes(&self) -> Counter {
        self.0.routes()
    }

    fn merge_topics(&self, topics: &HashMap<NodeId, Counter>) -> Counter {
        self.0.merge_topics(topics)
    }

    fn merge_routes(&self, routes: &HashMap<NodeId, Counter>) -> Counter {
        self.0.merge_routes(routes)
    }

    async fn list_topics(&self, top: usize) -> Vec<String> {
        self.0.list_topics(top).await
    }

    async fn list_relations(&self, top: usize) -> Vec<serde_json::Value> {
        self.0.list_relations(top).await
    }

    fn relations(&self) -> &AllRelationsMap {
        self.0.relations()
    }
}

fn unescaped(mut routes: Vec<Route>) -> Vec<Route> {
    routes.iter_mut().for_each(|route| unescape(&mut route.topic));
    routes
}
