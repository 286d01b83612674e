//! The hand-over of a stored session between two nodes.
//!
//! The old node keeps the session, unused, until the new node confirms that it is on its disk.

use async_trait::async_trait;

use crate::NodeId;

/// Identifies one hand-over on both nodes.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub type MoveTag = u64;

/// The Client Identifier of the pseudo-message that carries a session's unreleased QoS 2 messages in a hand-over.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub const UNRELEASED: &str = "\0unreleased";

/// This node's side of hand-overs.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[async_trait]
pub trait Moves: Send + Sync {
    /// Whether this node has stored the session that left `from`. After `false` it never will.
    async fn has_taken(&self, from: NodeId, tag: MoveTag) -> bool;

    /// Reports that the other node has stored a session that left this one.
    fn settled(&self, client_id: &str, tag: MoveTag);

    /// Reports that the other node has not taken the session, and never will.
    fn stays(&self, client_id: &str, tag: MoveTag);

    /// Sends a session's queue to the session that its client began on another node. `false` if that is incomplete.
    async fn pass_on(&self, client_id: &str) -> bool;

    /// Whether this node stores sessions that are not in use. It is called often.
    fn has_strays(&self) -> bool;

    /// The Topic Filters of a stored session that is not in use or is being restored. Empty if there is none.
    fn collected(&self, client_id: &str) -> Vec<String>;

    /// Whether this node stores a session with this client id. It works before the sessions are restored.
    fn keeps(&self, client_id: &str) -> bool;

    /// Whether a session is being restored or is arriving, so that the engine may not have it yet.
    fn is_coming(&self, client_id: &str) -> bool;

    /// Whether a stored session was handed to a node that has not confirmed it yet.
    fn has_left(&self, client_id: &str) -> bool;

    /// Whether the message with this number in this node's store is queued for the session.
    fn owes(&self, client_id: &str, message: u32) -> bool;

    /// Removes the first copy of each message from the session's queue. Returns when that is on the disk.
    async fn drop_first(&self, client_id: &str, messages: &[u32]);
}

/// Calls to the other nodes about hand-overs.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
#[async_trait]
pub trait OtherMoves: Send + Sync {
    /// Whether `node` has taken a session of this node. `None` if it does not respond.
    async fn has_taken(&self, node: NodeId, tag: MoveTag) -> Option<bool>;

    /// Tells `node` that this node has stored its session. If the call is lost, that node asks.
    async fn settled(&self, node: NodeId, client_id: &str, tag: MoveTag);

    /// Tells `node` that the login failed, so its session is not taken. If the call is lost, that node asks.
    async fn stays(&self, node: NodeId, client_id: &str, tag: MoveTag);

    /// Tells all nodes that this one has persistent sessions, so that their publishers wait for its disk. Waits at most
    /// two seconds.
    async fn begins_to_persist(&self);

    /// Whether another live node has a session with this client id. `None` if it does not respond.
    async fn has_session(&self, client_id: &str) -> Option<bool>;

    /// The node, possibly down, that last had this client id. Makes no call.
    fn node_of(&self, client_id: &str) -> Option<NodeId>;

    /// The node on which this client logged in with this name and asked to resume. `None` if it does not respond.
    async fn heir(&self, client_id: &str, username: Option<&str>) -> Option<Option<NodeId>>;

    /// Whether other nodes may still hold messages from the time that this one was down. A node that is down counts for
    /// ten minutes.
    async fn may_owe(&self) -> bool;

    /// Whether another live node has reserved the client id, for a session or a login. Makes no call.
    fn has_place(&self, client_id: &str) -> bool;
}
