//! The exchange of Retained Messages between nodes.

use std::fmt;
use std::pin::Pin;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// A Retained Message, or its deletion, as one node sends it to another.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedCopy {
    /// The Topic Name.
    pub topic: String,
    /// When it was published or cleared, in milliseconds since 1970.
    pub created: i64,
    /// Milliseconds since 1970. `i64::MAX` means never.
    pub expires_at: i64,
    /// In the store's encoding. Empty if it was cleared.
    pub message: Vec<u8>,
}

/// Omits the content.
impl fmt::Debug for RetainedCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RetainedCopy({} bytes)", self.message.len())
    }
}

/// This node's Retained Messages, as other nodes read and update them.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[async_trait]
pub trait RetainedCopies: Send + Sync {
    /// The messages and recent deletions whose topics sort after `after`, in order. Returns up to `bytes_max` bytes, but
    /// at least one entry unless there are no more.
    fn page(&self, after: &str, bytes_max: usize) -> Vec<RetainedCopy>;

    /// Stores a copy unless this node has a later message or deletion, and returns whether it did. Fails if the disk does.
    async fn take(&self, copy: RetainedCopy) -> Result<bool, String>;

    /// When this node's message of a topic was published or cleared, in milliseconds since 1970.
    fn since(&self, topic: &str) -> Option<i64>;

    /// Runs `set`, which retains another node's message. It has no effect if this node has a later one.
    async fn later_wins<'a>(&'a self, set: Pin<Box<dyn Future<Output = ()> + Send + 'a>>);
}
