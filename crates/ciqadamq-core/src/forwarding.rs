//! The path between nodes for messages that bypass the session log.
//!
//! The routing table maps Topic Filters to nodes, not to sessions. The receiving node finds the subscribers, so an
//! outdated route can waste a transfer but cannot misdeliver a message.

use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;

use crate::NodeId;

/// Resolves to `true` when a message may be acknowledged as far as one other node is concerned: that node has the
/// message, or [`FrameHandler::record_lag`] has recorded that it may lack it. Resolves to `false` if neither is so.
pub type Confirmation = Pin<Box<dyn Future<Output = bool> + Send + Sync>>;

/// What another node lacks of the messages that this node has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lag {
    /// Whether this node acknowledges messages without waiting for the other one, or still holds such messages for it.
    pub is_behind: bool,
    /// The age of the newest acknowledged message that this node has dropped since its last record, if there is one.
    pub missed_age: Option<Duration>,
}

/// The routing table and the ordered links to the other nodes.
///
/// A node is *live* from the time it accepts frames until it leaves, restarts or has been silent for 10 s. That is well
/// after the session log marks it down, so a node that keeps its clients also gets its frames.
#[async_trait]
pub trait Forwarding: Send + Sync {
    /// Counts one more local subscriber of a valid Topic Filter.
    fn add_filter(&self, filter: &str);

    /// Undoes one [`add_filter`](Self::add_filter).
    fn remove_filter(&self, filter: &str);

    /// Waits until the other nodes forward messages for the filters added so far, which takes 1 s at most.
    async fn announced(&self);

    /// The other live nodes that may have a subscriber for a Topic Name, including any whose filters are not known
    /// to be current.
    async fn nodes_for(&self, topic: &str) -> Vec<NodeId>;

    /// The other live nodes.
    fn live_nodes(&self) -> Vec<NodeId>;

    /// The other nodes that are not live. Such a node may still have clients, if only this node cannot reach it.
    fn absent_nodes(&self) -> Vec<NodeId>;

    /// Up to `limit` routes to other nodes: those that match `topic`, or all.
    async fn routes(&self, topic: Option<&str>, limit: usize) -> Vec<(NodeId, String)>;

    /// Queues a frame for a node's [`FrameHandler`]. It waits briefly for room, and returns `false` if it dropped the frame.
    async fn send(&self, node: NodeId, frame: Vec<u8>) -> bool;

    /// Like [`send`](Self::send), for a message whose publisher gets an acknowledgement. That must wait for the
    /// confirmation which this adds, also if the frame was dropped. None is added for a node that is known to be behind.
    async fn send_confirmed(&self, node: NodeId, frame: Vec<u8>, confirmations: &mut Vec<Confirmation>) -> bool;

    /// Waits until every live node has handled the frames queued so far. It waits 3 s at most, and not at all for a
    /// node that has been silent that long.
    async fn flush(&self);
}

/// Takes the frames of other nodes, and records which nodes lack frames of this one.
#[async_trait]
pub trait FrameHandler: Send + Sync {
    /// Handles a frame. One node's frames arrive in order, one at a time, and at most once.
    async fn handle(&self, frame: &[u8]);

    /// Records a node's lag where that node finds it even after the death of this one. Returns whether that has
    /// succeeded. A record that has failed may still take effect, but not after a later one.
    async fn record_lag(&self, node: NodeId, lag: Lag) -> bool;
}
