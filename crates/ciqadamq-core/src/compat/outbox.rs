//! Messages for the sessions of a node that is down, stored on the node where they were published.

use async_trait::async_trait;

use crate::NodeId;

/// An encoded message for another node.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, Copy)]
pub struct Letter<'a> {
    /// The receiving node.
    pub to: NodeId,
    /// The process of this node that numbered it.
    pub boot: u64,
    /// Its number on the link.
    pub number: u64,
    /// Milliseconds since 1970. `None` means the longest time allowed.
    pub expires_at: Option<i64>,
    /// The whole message.
    pub bytes: &'a [u8],
}

/// The location of a stored message.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Filed {
    /// A group of messages that are dropped together.
    pub shelf: u64,
    /// The message in that group.
    pub message: u64,
}

/// The messages that an earlier process of this node left for another node.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOver {
    /// The process.
    pub boot: u64,
    /// The messages with their numbers, in order.
    pub messages: Vec<(u64, Filed)>,
}

/// The subscriptions of a node's sessions, as names and values in the caller's encoding.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub type Remembered = Vec<(String, Vec<u8>)>;

/// Stores messages for nodes that are down. At a node's limit, its oldest messages are dropped.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[async_trait]
pub trait Outbox: Send + Sync {
    /// Stores a message, and returns when it may be acknowledged.
    ///
    /// # Errors
    /// If it cannot be stored. It must not be acknowledged then.
    async fn file(&self, letter: Letter<'_>) -> Result<Filed, String>;

    /// Reads a message from the disk. `None` if it has expired or was dropped.
    fn read(&self, filed: Filed) -> Option<Vec<u8>>;

    /// Removes messages that the other node has received.
    fn arrived(&self, filed: &[Filed]);

    /// The shelves that still hold messages for a node.
    fn shelves(&self, to: NodeId) -> Vec<u64>;

    /// Replaces the stored subscriptions of a node. Does not wait for the disk.
    fn remember(&self, node: NodeId, subscriptions: Remembered);

    /// The stored subscriptions of all nodes.
    fn remembered(&self) -> Vec<(NodeId, Remembered)>;

    /// Removes the stored subscriptions of a node.
    fn forget(&self, node: NodeId);

    /// The messages for a node from processes other than `boot`, the earliest first.
    fn left_over(&self, to: NodeId, boot: u64) -> Vec<LeftOver>;
}
