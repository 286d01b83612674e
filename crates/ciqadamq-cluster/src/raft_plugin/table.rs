//! The router of `rmqtt-cluster-raft`, used as a table of routes to nodes.

use ciqadamq_core::{NodeId, filter_matches};
use rmqtt::router::Router;
use rmqtt::types::{Id, SubscriptionOptions, TopicFilter};

use crate::routes::escape;

/// Identifies a route. No id is used again after its removal, so a late proposal cannot affect a newer route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RouteId {
    pub node: NodeId,
    pub boot: u64,
    pub generation: u64,
}

impl RouteId {
    /// The plugin keys the routes of a filter by Client Identifier.
    fn client_id(self) -> String {
        format!("{}/{}/{}", self.node, self.boot, self.generation)
    }

    fn parse(id: &Id) -> Option<Self> {
        let mut numbers = id.client_id.split('/').map(|number| number.parse().ok());
        Some(Self { node: numbers.next()??, boot: numbers.next()??, generation: numbers.next()?? })
    }
}

/// A route in the local replica.
pub(crate) struct StoredRoute {
    pub filter: TopicFilter,
    pub id: RouteId,
    stored: Id,
}

pub(crate) struct Table {
    router: Box<dyn Router>,
    /// The router needs a publisher for No Local, which routes do not use.
    publisher: Id,
}

impl Table {
    pub fn new(router: Box<dyn Router>) -> Self {
        Self { router, publisher: Id::from(0, "".into()) }
    }

    /// Keeps the nodes that have a route for a Topic Name.
    pub(crate) async fn retain_matching(&self, nodes: &mut Vec<NodeId>, topic: &str) {
        // Only an invalid Topic Name fails, and it matches nothing.
        let found = self.router.matches(self.publisher.clone(), &(&*escape(topic)).into()).await;
        nodes.retain(|node| found.as_ref().is_ok_and(|found| found.contains_key(node)));
    }

    pub fn contains(&self, filter: &str, id: RouteId) -> bool {
        self.router.relations().get(&*escape(filter)).is_some_and(|routes| routes.contains_key(&*id.client_id()))
    }

    /// The number of distinct filters.
    pub fn filters(&self) -> usize {
        self.router.relations().len()
    }

    /// Scans the whole table.
    pub fn select(&self, mut wanted: impl FnMut(RouteId) -> bool) -> Vec<StoredRoute> {
        let mut routes = Vec::new();
        for entry in self.router.relations() {
            for (stored, _) in entry.values() {
                if let Some(id) = RouteId::parse(stored).filter(|id| wanted(*id)) {
                    routes.push(StoredRoute { filter: entry.key().clone(), id, stored: stored.clone() });
                }
            }
        }
        routes
    }

    /// Up to `limit` routes to these nodes: those that match `topic`, or all.
    pub fn list(&self, nodes: &[NodeId], topic: Option<&str>, limit: usize) -> Vec<(NodeId, String)> {
        let topic = topic.map(escape);
        let entries = self.router.relations().iter();
        let matching = entries.filter(|entry| topic.as_ref().is_none_or(|topic| filter_matches(entry.key(), topic)));
        let routes = matching.flat_map(|entry| {
            let routed = nodes.iter().filter(|node| entry.values().any(|(id, _)| id.node_id == **node));
            routed.map(|node| (*node, entry.key().replace("/\0", "/$"))).collect::<Vec<_>>()
        });
        routes.take(limit).collect()
    }

    pub async fn add(&self, filter: &str, id: RouteId) -> anyhow::Result<()> {
        self.router.add(&escape(filter), Id::from(id.node, id.client_id().into()), SubscriptionOptions::default()).await
    }

    /// Returns at once. The plugin proposes the removal in the background, and retries for a minute.
    pub async fn remove(&self, route: &StoredRoute) -> anyhow::Result<()> {
        self.router.remove(&route.filter, route.stored.clone()).await.map(drop)
    }
}
