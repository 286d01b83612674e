//! Stand-ins for the rest of the broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::*;
use parking_lot::Mutex;

/// Calls the nodes' services directly.
#[derive(Default)]
pub struct Services(pub Mutex<BTreeMap<NodeId, Arc<dyn InternalService>>>);

#[async_trait]
impl Peers for Services {
    fn others(&self) -> Vec<NodeId> {
        unreachable!()
    }
    fn url(&self, _: NodeId) -> Option<String> {
        None
    }
    fn learn(&self, _: NodeId, _: &str) {}
    fn reachability(&self, _: NodeId) -> Reachability {
        Reachability::Unknown
    }
    async fn call(&self, node: NodeId, _: &str, _: Lane, body: Vec<u8>, _: Duration) -> Result<Vec<u8>, PeerError> {
        let service = self.0.lock().get(&node).cloned().ok_or(PeerError::Unreachable("down".into()))?;
        service.call(body).await.map_err(|error| PeerError::Refused(error.to_string()))
    }
    async fn call_at(&self, _: &str, _: &str, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, PeerError> {
        unreachable!()
    }
}

/// A member without users.
pub struct Broker;

#[async_trait]
impl ClusterPart for Broker {
    fn raft(&self) -> RaftView {
        RaftView {
            role: RaftRole::Follower,
            leader: None,
            term: None,
            last_log_index: None,
            committed_index: None,
            applied_index: None,
            voters: Vec::new(),
            learners: Vec::new(),
            problem: None,
            peers: Vec::new(),
        }
    }
    async fn add_member(&self, _: NodeId, _: &str) -> Result<(), MembersError> {
        unreachable!()
    }
    async fn remove_member(&self, _: NodeId) -> Result<(), MembersError> {
        unreachable!()
    }
}

#[async_trait]
impl UserDirectory for Broker {
    fn get(&self, _: &str) -> Result<Option<Arc<User>>, DirectoryError> {
        unreachable!()
    }
    fn list(&self, _: &UserQuery) -> Result<UserPage, DirectoryError> {
        unreachable!()
    }
    async fn execute(&self, _: Command) -> Result<Applied, ExecuteError> {
        unreachable!()
    }
    fn revision(&self) -> Revision {
        unreachable!()
    }
    fn observe(&self, _: Arc<dyn UserObserver>) {}
    fn status(&self) -> DirectoryStatus {
        unreachable!()
    }
}

/// Records frames and lags. Holding the first lock stalls the receiver.
#[derive(Default)]
pub struct Inbox(pub tokio::sync::Mutex<Vec<Vec<u8>>>, pub Mutex<Vec<(NodeId, Lag)>>);

#[async_trait]
impl FrameHandler for Inbox {
    async fn handle(&self, frame: &[u8]) {
        self.0.lock().await.push(frame.to_vec());
    }

    async fn record_lag(&self, node: NodeId, lag: Lag) -> bool {
        self.1.lock().push((node, lag));
        true
    }
}
