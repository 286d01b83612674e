//! Recognises messages that another node sends again.

use crate::NodeId;

/// A message from another node.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The sending node.
    pub node: NodeId,
    /// The sending process of that node.
    pub boot: u64,
    /// The message's number on the link, from 1.
    pub number: u64,
    /// Its identity in the first session store that kept it.
    pub origin: Option<Origin>,
    /// Its publisher resent it at QoS 2, so it may have arrived before.
    pub is_again: bool,
}

/// Identifies a message across nodes.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The node where it was published.
    pub node: NodeId,
    /// The low half of its number in that node's store.
    pub message: u32,
}

/// Whether a message has been given to this node's sessions.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Known {
    /// The message has not been given to them.
    New,
    /// An earlier process has given it to them, and may not have forwarded it to sessions that had left.
    Earlier,
    /// This process has given it to them.
    Here,
}

/// Remembers, across restarts, which messages of other nodes this node has received.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub trait Arrivals: Send + Sync {
    /// Whether the message has been received before.
    fn known(&self, arrival: Arrival) -> Known;

    /// Announces a message. The returned ticket travels in its `delay_interval`, so that the store can commit the
    /// arrival together with the message.
    fn begin(&self, arrival: Arrival) -> u32;

    /// Reports that the sessions have the message.
    fn end(&self, ticket: u32);
}
