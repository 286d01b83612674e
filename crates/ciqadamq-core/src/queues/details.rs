//! What an operator wants to know about one named queue or group, beyond its counts.

use std::time::Duration;

use crate::NodeId;

/// Who uses a queue or a group, and what it does with its messages.
#[derive(Debug, Default)]
pub struct QueueDetails {
    /// Whether it is one of the backend's queues.
    pub is_backend: bool,
    /// The user name of a queue's creator. `None` for a group, for an import, and if it is not known.
    pub creator: Option<String>,
    /// Whether that user was untrusted when it declared the queue, or has been disabled or deleted since.
    pub lacks_trusted_creator: bool,
    /// A queue's consumers or a group's members, by connection. The list has a limit.
    pub consumers: Vec<QueueConsumer>,
    /// Each way in which it can lose a message, as a sentence. Empty if it drops none.
    pub losses: Vec<String>,
    /// `None` unless it is a declared group.
    pub declaration: Option<crate::GroupDeclaration>,
    /// `None` unless it is a work queue.
    pub work: Option<crate::WorkStatus>,
    /// `None` unless it is the queue of a configured HTTP group.
    pub http: Option<HttpTarget>,
}

/// The backend of an HTTP group.
#[derive(Debug, Default)]
pub struct HttpTarget {
    /// The scheme, host and port of its URL. The path and the query may be secrets.
    pub origin: String,
    /// The longest time for one request.
    pub timeout: Duration,
    /// The median time of the latest requests. `None` if none is known.
    pub latency: Option<Duration>,
}

/// A connection that consumes from a queue, or a member of a group.
#[derive(Debug, Default)]
pub struct QueueConsumer {
    /// The Client Identifier of its session.
    pub client_id: String,
    /// Its user name.
    pub username: String,
    /// The node of its connection. `None` for an offline member.
    pub node: Option<NodeId>,
}
