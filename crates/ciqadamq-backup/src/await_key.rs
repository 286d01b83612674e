//! Tells a node whether another one has `await_restore`. One node that served clients would end the wait of all.
//!
//! Only a node with the key offers the service, and a call needs no body. A node that waits because of another does not
//! offer it, so the wait ends with the last key.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{InternalService, InternalServices, Lane, NodeId, PeerError, Peers, ServiceError};
use futures::future::join_all;
use tokio::time::sleep;

const SERVICE: &str = "await-restore";
const TIMEOUT: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Lets the other nodes see that this one has the key.
pub fn announce(services: &InternalServices) {
    services.offer(SERVICE, Arc::new(Announcement));
}

/// The other nodes that respond and have the key.
pub async fn holders(peers: &dyn Peers) -> Vec<NodeId> {
    let responses = join_all(peers.others().into_iter().map(|node| async move { (node, ask(peers, node).await) }));
    responses.await.into_iter().filter(|(_, response)| response.is_ok()).map(|(node, _)| node).collect()
}

/// Waits until each of these nodes has run without the key. A node that is down may still have it.
pub async fn until_removed(peers: &dyn Peers, mut holders: Vec<NodeId>) {
    while let Some(&node) = holders.last() {
        if matches!(ask(peers, node).await, Err(PeerError::Refused(reason)) if reason.contains("no such service")) {
            holders.pop();
        } else {
            sleep(ASK_EVERY).await;
        }
    }
}

async fn ask(peers: &dyn Peers, node: NodeId) -> Result<Vec<u8>, PeerError> {
    peers.call(node, SERVICE, Lane::Common, Vec::new(), TIMEOUT).await
}

struct Announcement;

#[async_trait]
impl InternalService for Announcement {
    async fn call(&self, _: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        Ok(Vec::new())
    }
}
