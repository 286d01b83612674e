//! Calls between simulated nodes, with delays, cut links and unreliable calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{CallStream, InternalServices, Lane, NodeId, PeerError, Peers, Reachability, ServiceError};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Process, duration, number};

/// Larger than a probe or a vote, and smaller than a message.
const SMALL_CALL_BYTES: usize = 400;
/// While calls are unreliable, each kind of mishap meets one of this many.
const MISHAP_ODDS: u64 = 25;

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
    /// A firewall rejects the calls to these nodes.
    rejecting: BTreeSet<NodeId>,
    /// Only small calls reach these nodes.
    narrowed: BTreeSet<NodeId>,
    /// The time that each way to or from a node takes longer. Only a link with such a node has streams.
    distances: BTreeMap<NodeId, Duration>,
    /// The bytes a second that reach a node in large calls, and when its link is free again.
    bandwidths: BTreeMap<NodeId, (u32, Instant)>,
    is_unreliable: bool,
    recording: Option<Vec<RecordedCall>>,
}

/// A call that can arrive again later.
#[derive(Clone)]
pub struct RecordedCall {
    from: NodeId,
    to: NodeId,
    name: String,
    body: Vec<u8>,
}

impl RecordedCall {
    /// The size of the request.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }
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

/// Calls that arrive in order.
struct Stream {
    endpoint: (Arc<Network>, NodeId),
    to: NodeId,
    name: &'static str,
    services: Weak<InternalServices>,
    /// Closes when the last call has arrived, or is known to be lost.
    last_arrival: Option<oneshot::Receiver<()>>,
    responses: FuturesOrdered<BoxFuture<'static, Result<Vec<u8>, PeerError>>>,
}

/// A call's place in its stream.
#[derive(Default)]
struct Order {
    after: Option<oneshot::Receiver<()>>,
    arrival: Option<oneshot::Sender<()>>,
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

    /// Adds to the round trip between a node and the others, and lets them use streams. A link between two such nodes
    /// gets the longer time.
    pub fn separate(&self, node: NodeId, round_trip: Duration) {
        self.state.lock().distances.insert(node, round_trip / 2);
    }

    fn distance(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let distances = &self.state.lock().distances;
        distances.get(&from).max(distances.get(&to)).copied()
    }

    /// Limits the rate at which large calls reach a node.
    pub fn limit_bandwidth(&self, node: NodeId, bytes_per_sec: u32) {
        self.state.lock().bandwidths.insert(node, (bytes_per_sec, Instant::now()));
    }

    /// When a call has passed the node's link, if that limits it.
    fn transmit(&self, to: NodeId, bytes: usize) -> Option<Instant> {
        let mut state = self.state.lock();
        let (bytes_per_sec, free_at) = state.bandwidths.get_mut(&to).filter(|_| bytes > SMALL_CALL_BYTES)?;
        *free_at = Instant::now().max(*free_at) + Duration::from_secs(bytes as u64) / *bytes_per_sec;
        Some(*free_at)
    }

    /// Delays, loses and repeats some calls, and loses some responses. A stream's later calls may still arrive.
    pub fn make_unreliable(&self) {
        self.state.lock().is_unreliable = true;
    }

    /// Keeps one node from calling another. Calls in the other direction still get their responses.
    pub fn block(&self, from: NodeId, to: NodeId) {
        self.state.lock().blocked.insert((from, to));
    }

    /// Rejects the calls to a node at once, as a firewall does. The node's own calls get their responses.
    pub fn reject(&self, node: NodeId) {
        self.state.lock().rejecting.insert(node);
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
        state.rejecting.clear();
        state.narrowed.clear();
        state.is_unreliable = false;
    }

    /// Returns the calls that are made until `action` ends.
    pub async fn record(&self, action: impl Future<Output = ()>) -> Vec<RecordedCall> {
        self.state.lock().recording = Some(Vec::new());
        action.await;
        self.state.lock().recording.take().unwrap_or_default()
    }

    /// Delivers a call again. Nobody gets the response.
    pub async fn repeat(&self, call: RecordedCall) {
        drop(timeout(Duration::from_secs(3), self.exchange(call, Order::default())).await);
    }

    /// Makes a call of the process that has these services.
    async fn call(
        self: Arc<Self>,
        caller: Weak<InternalServices>,
        call: RecordedCall,
        order: Order,
    ) -> Result<Vec<u8>, PeerError> {
        if !caller.upgrade().is_some_and(|services| self.is_attached(call.from, &services)) {
            return Err(PeerError::Unreachable("the caller is dead".into()));
        }
        if let Some(calls) = &mut self.state.lock().recording {
            calls.push(call.clone());
        }
        if self.has_mishap() {
            let (network, call, delay) = (self.clone(), call.clone(), duration(0..500));
            tokio::spawn(async move {
                sleep(delay).await;
                network.repeat(call).await;
            });
        }
        if self.has_mishap() {
            sleep(duration(10..300)).await;
        }
        let is_lost = self.has_mishap();
        let response = if is_lost { None } else { Some(self.exchange(call, order).await) };
        response.filter(|_| !self.has_mishap()).unwrap_or_else(|| Err(reset()))
    }

    fn has_mishap(&self) -> bool {
        self.state.lock().is_unreliable && number(0..MISHAP_ODDS) == 0
    }

    async fn exchange(&self, call: RecordedCall, order: Order) -> Result<Vec<u8>, PeerError> {
        let RecordedCall { from, to, name, body } = call;
        self.travel(from, to).await;
        if let Some(after) = order.after {
            // Nothing is ever sent on the channel.
            let _ = after.await;
        }
        if body.len() > SMALL_CALL_BYTES && self.state.lock().narrowed.contains(&to) {
            std::future::pending().await
        }
        if let Some(arrival) = self.transmit(to, body.len()) {
            sleep_until(arrival).await;
        }
        let is_rejected = self.state.lock().rejecting.contains(&to);
        let listener = self.state.lock().listeners.get(&to).filter(|_| !is_rejected).cloned();
        let (services, process) = listener.ok_or(PeerError::Unreachable("connection refused".into()))?;
        let service = services.get(&name).ok_or(PeerError::Refused("this node has no such service".into()))?;
        // As on a real connection, a caller that gives up cancels the handler.
        let mut handler = JoinSet::new();
        handler.spawn(process.run(async move { service.call(body).await }));
        drop(order.arrival);
        let result = handler.join_next().await.and_then(Result::ok).filter(|_| self.is_attached(to, &services));
        self.travel(from, to).await;
        result.ok_or_else(reset)?.map_err(|error| match error {
            ServiceError::BadRequest(text) => PeerError::Refused(text),
            ServiceError::Unavailable(text) => PeerError::Unavailable(text),
        })
    }

    /// A packet on a cut link is lost without a trace, in both directions of its call.
    async fn travel(&self, from: NodeId, to: NodeId) {
        sleep(self.distance(from, to).unwrap_or_default() + duration(1..3)).await;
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
        let call = RecordedCall { from: self.node, to, name: name.into(), body };
        let result = timeout(limit, self.network.clone().call(self.services.clone(), call, Order::default())).await;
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

    fn stream(&self, to: NodeId, name: &'static str) -> Option<Box<dyn CallStream>> {
        // A real node has no stream while its connections are all in use.
        let is_offered = self.network.distance(self.node, to).is_some() && number(0..20) > 0;
        let stream = Stream {
            endpoint: (self.network.clone(), self.node),
            to,
            name,
            services: self.services.clone(),
            last_arrival: None,
            responses: FuturesOrdered::new(),
        };
        is_offered.then(|| Box::new(stream) as _)
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        let one_way = self.network.distance(self.node, node).map(|distance| distance + Duration::from_millis(1));
        (node != self.node).then(|| 2 * one_way.unwrap_or_default())
    }
}

impl CallStream for Stream {
    fn send(&mut self, body: Vec<u8>) {
        let (network, from) = self.endpoint.clone();
        let (arrival, arrived) = oneshot::channel();
        let order = Order { after: self.last_arrival.replace(arrived), arrival: Some(arrival) };
        let call = RecordedCall { from, to: self.to, name: self.name.into(), body };
        // As on a real connection, the call travels while nobody waits for its response.
        let mut task = JoinSet::new();
        task.spawn(network.call(self.services.clone(), call, order));
        let response = async move { task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(reset())) };
        self.responses.push_back(response.boxed());
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, PeerError>> {
        match self.responses.poll_next_unpin(cx) {
            Poll::Ready(Some(response)) => Poll::Ready(response),
            _ => Poll::Pending,
        }
    }
}

fn reset() -> PeerError {
    PeerError::NoAnswer("connection reset".into())
}
