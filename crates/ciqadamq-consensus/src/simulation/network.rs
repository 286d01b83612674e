//! Calls between simulated nodes, with delays and cut links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{InternalServices, Lane, NodeId, PeerError, Peers, Reachability, ServiceError};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Process, duration};

/// Larger than a probe or a vote, and smaller than a message.
const SMALL_CALL_BYTES: usize = 400;

/// The links between the nodes 1 to `size`.
pub struct Network {
    size: NodeId,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    listeners: BTreeMap<NodeId, (Arc<InternalServices>, Process)>,
    /// The first node cannot call the second.
    blocked: BTreeSet<(NodeId, NodeId)>,
    /// Only small calls reach these nodes.
    narrowed: BTreeSet<NodeId>,
    recording: Option<Vec<RecordedCall>>,
}

/// A call that can arrive again later.
pub struct RecordedCall {
    from: NodeId,
    to: NodeId,
    name: String,
    body: Vec<u8>,
}

/// One process's access to the network.
struct Endpoint {
    network: Arc<Network>,
    node: NodeId,
    /// Weak, because a service holds this endpoint.
    services: Weak<InternalServices>,
    /// Since when the calls to each node have failed.
    failing: Mutex<BTreeMap<NodeId, Option<Instant>>>,
}

impl Network {
    /// No node listens yet.
    pub fn new(size: NodeId) -> Arc<Self> {
        Arc::new(Self { size, state: Mutex::default() })
    }

    /// Connects a node's new process.
    pub fn attach(self: &Arc<Self>, node: NodeId, services: Arc<InternalServices>, process: Process) -> Arc<dyn Peers> {
        self.state.lock().listeners.insert(node, (services.clone(), process));
        Arc::new(Endpoint {
            network: self.clone(),
            node,
            services: Arc::downgrade(&services),
            failing: Mutex::default(),
        })
    }

    /// The node refuses connections, and its process makes no more calls.
    pub fn detach(&self, node: NodeId) {
        self.state.lock().listeners.remove(&node);
    }

    /// Keeps one node from calling another. Calls in the other direction still get their responses.
    pub fn block(&self, from: NodeId, to: NodeId) {
        self.state.lock().blocked.insert((from, to));
    }

    /// Blocks both directions.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.block(a, b);
        self.block(b, a);
    }

    /// Loses the large calls to a node, as a link with a wrong MTU does.
    pub fn narrow(&self, node: NodeId) {
        self.state.lock().narrowed.insert(node);
    }

    /// Repairs all links.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.blocked.clear();
        state.narrowed.clear();
    }

    /// Returns the calls that are made until `action` ends.
    pub async fn record(&self, action: impl Future<Output = ()>) -> Vec<RecordedCall> {
        self.state.lock().recording = Some(Vec::new());
        action.await;
        self.state.lock().recording.take().unwrap_or_default()
    }

    /// Delivers a call again. Nobody gets the response.
    pub async fn repeat(&self, call: RecordedCall) {
        drop(timeout(Duration::from_secs(3), self.exchange(call)).await);
    }

    async fn exchange(&self, RecordedCall { from, to, name, body }: RecordedCall) -> Result<Vec<u8>, PeerError> {
        self.travel(from, to).await;
        if body.len() > SMALL_CALL_BYTES && self.state.lock().narrowed.contains(&to) {
            std::future::pending().await
        }
        let listener = self.state.lock().listeners.get(&to).cloned();
        let (services, process) = listener.ok_or(PeerError::Unreachable("connection refused".into()))?;
        let service = services.get(&name).ok_or(PeerError::Refused("this node has no such service".into()))?;
        // As on a real connection, a caller that gives up cancels the handler.
        let mut handler = JoinSet::new();
        handler.spawn(process.run(async move { service.call(body).await }));
        let result = handler.join_next().await.and_then(Result::ok).filter(|_| self.is_attached(to, &services));
        self.travel(from, to).await;
        result.ok_or(PeerError::NoAnswer("connection reset".into()))?.map_err(|error| match error {
            ServiceError::BadRequest(text) => PeerError::Refused(text),
            ServiceError::Unavailable(text) => PeerError::Unavailable(text),
        })
    }

    /// A packet on a cut link is lost without a trace, in both directions of its call.
    async fn travel(&self, from: NodeId, to: NodeId) {
        sleep(duration(1..3)).await;
        if self.state.lock().blocked.contains(&(from, to)) {
            std::future::pending().await
        }
    }

    fn is_attached(&self, node: NodeId, services: &Arc<InternalServices>) -> bool {
        self.state.lock().listeners.get(&node).is_some_and(|(current, _)| Arc::ptr_eq(current, services))
    }
}

#[async_trait]
impl Peers for Endpoint {
    fn others(&self) -> Vec<NodeId> {
        (1..=self.network.size).filter(|node| *node != self.node).collect()
    }

    fn url(&self, node: NodeId) -> Option<String> {
        Some(node.to_string())
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn reachability(&self, node: NodeId) -> Reachability {
        match self.failing.lock().get(&node) {
            None => Reachability::Unknown,
            Some(None) => Reachability::Reachable,
            Some(Some(since)) => Reachability::Unreachable { since: since.elapsed(), reason: String::new() },
        }
    }

    async fn call(
        &self,
        to: NodeId,
        name: &str,
        _: Lane,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        if !self.services.upgrade().is_some_and(|services| self.network.is_attached(self.node, &services)) {
            return Err(PeerError::Unreachable("the caller is dead".into()));
        }
        let call = |body| RecordedCall { from: self.node, to, name: name.into(), body };
        if let Some(calls) = &mut self.network.state.lock().recording {
            calls.push(call(body.clone()));
        }
        let result = timeout(limit, self.network.exchange(call(body))).await;
        let result = result.unwrap_or(Err(PeerError::NoAnswer("timeout".into())));
        let has_failed = matches!(result, Err(PeerError::Unreachable(_) | PeerError::NoAnswer(_)));
        let mut failing = self.failing.lock();
        let since = failing.entry(to).or_default();
        *since = has_failed.then(|| since.unwrap_or_else(Instant::now));
        result
    }

    async fn call_at(&self, url: &str, name: &str, body: Vec<u8>, limit: Duration) -> Result<Vec<u8>, PeerError> {
        let node = url.parse().map_err(|_| PeerError::Unreachable("no such address".into()))?;
        self.call(node, name, Lane::Common, body, limit).await
    }
}
