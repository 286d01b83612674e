//! What [`Operations`](crate::Operations) reports about users, sessions, queues, groups and nodes.
//!
//! All times are Unix milliseconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClientHistory, NodeId, SessionInfo};

/// One page of a search. A page can be short or empty although more follows, because the work per page is limited.
#[derive(Debug)]
pub struct Page<T> {
    /// The results, in order.
    pub items: Vec<T>,
    /// Where the next page starts. `None` on the last page.
    pub next: Option<String>,
}

impl<T> Page<T> {
    /// A page with these fields.
    pub fn new(items: Vec<T>, next: Option<String>) -> Self {
        Self { items, next }
    }
}

/// Whether a userid is connected anywhere in the cluster.
#[derive(Debug, Default)]
pub struct UserPresence {
    /// Whether the userid is online. The value agrees with the presence events, so it stays `true` during the grace
    /// period.
    pub online: bool,
    /// Open connections.
    pub devices: u32,
    /// When it was last connected, if the broker remembers.
    pub last_seen: Option<i64>,
}

/// A session with its timers.
#[derive(Debug)]
pub struct SessionDetails {
    /// The session without its timers.
    pub info: SessionInfo,
    /// The Keep Alive of the latest CONNECT. 0 means none, and `None` that it is not known.
    pub keep_alive_secs: Option<u16>,
    /// The granted Session Expiry Interval. `None` if it is not known.
    pub session_expiry_secs: Option<u32>,
    /// When an offline session ends unless its client returns.
    pub expires_at: Option<i64>,
}

impl From<SessionInfo> for SessionDetails {
    fn from(info: SessionInfo) -> Self {
        Self { info, keep_alive_secs: None, session_expiry_secs: None, expires_at: None }
    }
}

/// What the nodes know about one Client Identifier.
#[derive(Debug, Default)]
pub struct Inspection {
    /// `None` if the session has ended or never began.
    pub session: Option<SessionDetails>,
    /// The granted QoS of each Topic Filter.
    pub filters: BTreeMap<String, u8>,
    /// The merged records of the nodes.
    pub history: ClientHistory,
    /// The nodes whose records are missing.
    pub unreachable: Vec<NodeId>,
    /// A stable code for the reason of its last disconnect, such as `taken_over`. `None` if it is not known.
    pub disconnect_code: Option<String>,
    /// The user name of the session, or else of the last connection.
    pub username: Option<String>,
    /// `None` unless the client is stuck.
    pub stuck: Option<crate::StuckDevice>,
}

/// Refused logins of one user name that have the same Client Identifier and reason.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FailedLogin {
    /// The time of the latest one.
    pub at: i64,
    /// The start of the Client Identifier.
    pub client_id: String,
    /// The IP address of the latest one.
    pub address: Option<String>,
    /// The reason that the client was given.
    pub reason: String,
    /// How many there were.
    pub count: u64,
}

/// The nodes' records of a user name's refused logins.
#[derive(Debug, Default)]
pub struct FailedLogins {
    /// Newest first.
    pub logins: Vec<FailedLogin>,
    /// The nodes whose records are missing.
    pub unreachable: Vec<NodeId>,
}

/// A client that a userid has connected lately. The order of the fields is the wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecentClient {
    /// The start of its Client Identifier.
    pub client_id: String,
    /// The user name of its last connection.
    pub username: String,
    /// Whether it is connected.
    pub is_online: bool,
    /// When it connected if it is online, and otherwise when it left.
    pub at: i64,
    /// Why it left, if a node remembers that.
    pub disconnect_code: Option<String>,
}

/// Refused logins of a userid.
#[derive(Debug)]
pub struct RefusedLogin {
    /// `None` if one of the userid's clients has sent a name that is not the userid's. That name may be a password.
    pub username: Option<String>,
    /// The attempts.
    pub login: FailedLogin,
}

/// What the nodes remember of a userid's logins since its last logout.
#[derive(Debug)]
pub struct RecentLogins {
    /// The connected ones first, and then the newest first.
    pub clients: Vec<RecentClient>,
    /// Newest first.
    pub refused: Vec<RefusedLogin>,
    /// The nodes whose records are missing.
    pub unreachable: Vec<NodeId>,
}

/// Selects a part of a session's queue.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct QueueQuery {
    /// The number of messages to skip.
    pub skip: usize,
    /// The most messages to return. Large messages make a page shorter.
    pub limit: usize,
    /// Whether to return the payloads.
    pub with_payloads: bool,
}

/// A part of a session's queue.
#[derive(Default, Serialize, Deserialize)]
pub struct QueuePage {
    /// The length of the whole queue.
    pub total: usize,
    /// The selected messages.
    pub messages: Vec<QueuedMessage>,
}

/// A message that waits for a session. It has no `Debug`, which keeps payloads out of logs.
#[derive(Default, Serialize, Deserialize)]
pub struct QueuedMessage {
    /// The Topic Name.
    pub topic: String,
    /// The QoS that it will be sent with.
    pub qos: u8,
    /// The RETAIN flag that it will be sent with.
    pub retain: bool,
    /// The size of the payload.
    pub bytes: usize,
    /// When the broker received it.
    pub published_at: Option<i64>,
    /// `None` if it never expires.
    pub expires_at: Option<i64>,
    /// The payload, or `None` unless the query asked for payloads.
    pub payload: Option<Vec<u8>>,
    /// The message may have been sent on an earlier connection. Only the node that reads the log sets this.
    #[serde(skip)]
    pub is_in_flight: bool,
}

/// The group of a Shared Subscription.
#[derive(Debug, Default)]
pub struct SharedGroup {
    /// The Share Name.
    pub name: String,
    /// The Topic Filter, without the prefix.
    pub filter: String,
    /// Subscribed sessions.
    pub members: usize,
    /// The subscribed sessions that are connected.
    pub online: usize,
    /// Messages that wait for a member. For an HTTP group, all that its backend has not acknowledged.
    pub backlog: usize,
    /// Whether it is undeclared, and outlasts its members because it has got a user's message for the backend.
    pub is_input_queue: bool,
    /// `None` unless it is declared.
    pub declaration: Option<crate::GroupDeclaration>,
    /// `None` unless it is a work queue.
    pub work: Option<crate::WorkStatus>,
}

/// The recent statistics of all nodes.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The time between two samples of a node.
    pub interval_secs: u32,
    /// The limit on [`Sample::store_bytes`]. 0 means none.
    pub store_bytes_max: u64,
    /// The limit on [`Sample::store_messages`]. 0 means none.
    pub store_messages_max: u64,
    /// The samples of each node that responded, oldest first.
    pub nodes: Vec<(NodeId, Vec<Sample>)>,
    /// The nodes that did not respond.
    pub unreachable: Vec<NodeId>,
}

/// The statistics of one node at one time. Received, sent and dropped messages are counted from its start.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Sample {
    /// A multiple of the interval, so that the samples of all nodes line up.
    pub at: i64,
    /// Connected clients.
    pub connections: u64,
    /// Sessions in the whole cluster.
    pub sessions: u64,
    /// Messages that passed the ACL.
    pub received: u64,
    /// PUBLISH packets sent to clients.
    pub sent: u64,
    /// Messages that left a session's queue unsent.
    pub dropped: u64,
    /// Messages that wait for this node's sessions.
    pub queued: u64,
    /// Stored messages in the whole cluster, each counted once.
    pub store_messages: u64,
    /// Their size.
    pub store_bytes: u64,
    /// The resident memory of the process. `None` except on Linux.
    pub memory_bytes: Option<u64>,
    /// The size of the session store's files.
    pub disk_bytes: u64,
    /// The free space on their file system. `None` if the store has no directory.
    pub disk_free_bytes: Option<u64>,
    /// Messages and requests that a limit of the store, a queue or a user has refused since the node's start. It is not
    /// serialized, because nodes of version 2.5.0 exchange samples without it.
    #[serde(skip)]
    pub refused: u64,
}
