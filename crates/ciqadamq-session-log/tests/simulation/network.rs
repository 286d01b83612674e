//! Calls between nodes, with delays and cut links.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::*;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::world::World;

/// Larger than a probe or a vote, and smaller than a message.
const SMALL_CALL_BYTES: usize = 400;

/// One node's way to the others.
pub struct Network(pub NodeId, pub Arc<World>);

/// A call that can arrive again later.
pub struct RecordedCall {
    from: NodeId,
    to: NodeId,
    name: String,
    body: Vec<u8>,
}

impl RecordedCall {
    pub async fn repeat(self, world: &Arc<World>) {
        let network = Network(self.from, world.clone());
        drop(timeout(Duration::from_secs(3), network.exchange(self.to, &self.name, self.body)).await);
    }
}

impl Network {
    /// A packet on a cut link is lost without a trace, in both directions of its call.
    async fn travel(&self, to: NodeId) {
        sleep(self.1.duration(1..3)).await;
        if self.1.cuts.lock().contains(&(self.0, to)) {
            std::future::pending().await
        }
    }

    async fn exchange(&self, to: NodeId, name: &str, body: Vec<u8>) -> Result<Vec<u8>, PeerError> {
        self.travel(to).await;
        if body.len() > SMALL_CALL_BYTES && self.1.machines[&to].loses_large_calls.load(SeqCst) {
            std::future::pending().await
        }
        let broker = self.1.broker(to).ok_or(PeerError::Unreachable("connection refused".into()))?;
        let service = broker.services.get(name).ok_or(PeerError::Refused("this node has no such service".into()))?;
        // As with HTTP, a caller that gives up cancels the handler.
        let mut handler = JoinSet::new();
        handler.spawn(async move { service.call(body).await });
        let result = handler.join_next().await.unwrap().ok().filter(|_| broker.is_running());
        self.travel(to).await;
        result.ok_or(PeerError::NoAnswer("connection reset".into()))?.map_err(|error| match error {
            ServiceError::BadRequest(text) => PeerError::Refused(text),
            ServiceError::Unavailable(text) => PeerError::Unavailable(text),
        })
    }
}

#[async_trait]
impl Peers for Network {
    fn others(&self) -> Vec<NodeId> {
        self.1.ids().filter(|id| *id != self.0).collect()
    }

    fn url(&self, node: NodeId) -> Option<String> {
        Some(format!("node-{node}"))
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn reachability(&self, _: NodeId) -> Reachability {
        Reachability::Unknown
    }

    async fn call(
        &self,
        to: NodeId,
        name: &str,
        _: Lane,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        if self.1.broker(self.0).is_none() {
            return Err(PeerError::Unreachable("the caller is dead".into()));
        }
        if let Some(calls) = &mut *self.1.recording.lock() {
            calls.push(RecordedCall { from: self.0, to, name: name.into(), body: body.clone() });
        }
        timeout(limit, self.exchange(to, name, body)).await.unwrap_or(Err(PeerError::NoAnswer("timeout".into())))
    }

    async fn call_at(&self, _: &str, _: &str, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, PeerError> {
        unreachable!()
    }
}
