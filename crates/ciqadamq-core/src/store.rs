//! The session store as an operator sees it: how full it is, its queues, and its delayed messages.

/// The use of the store, and the queues that matter most.
#[derive(Debug, Default)]
pub struct StoreStatus {
    /// Stored messages, each counted once.
    pub messages: u64,
    /// The limit on the number of messages. 0 means none.
    pub messages_max: u64,
    /// Their bytes, as the limit counts them.
    pub bytes: u64,
    /// The limit on the bytes. 0 means none.
    pub bytes_max: u64,
    /// The memory that the messages, the sessions and the idempotency keys are charged.
    pub memory_bytes: u64,
    /// The limit on that memory. 0 means none.
    pub memory_bytes_max: u64,
    /// Whether the leader has derived that limit. The store then drops nothing for it.
    pub is_memory_limit_derived: bool,
    /// Whether a full store drops messages instead of refusing new ones.
    pub drops_oldest: bool,
    /// The messages that it has dropped for that reason.
    pub evicted: u64,
    /// Delayed messages.
    pub delayed: u64,
    /// The largest queues, largest first.
    pub largest: Vec<StoredQueue>,
    /// The queues that have waited longest, oldest first.
    pub oldest: Vec<StoredQueue>,
    /// The accounts that hold the most. The one that is nearest to a limit comes first.
    pub accounts: Vec<StoreAccount>,
    /// The limit on [`StoreAccount::memory_bytes`]. 0 means none, as in the next two fields.
    pub account_bytes_max: u64,
    /// The limit on [`StoreAccount::input_messages`].
    pub input_messages_max: u64,
    /// The limit on [`StoreAccount::input_bytes`].
    pub input_bytes_max: u64,
}

/// What one userid holds.
#[derive(Debug, Default)]
pub struct StoreAccount {
    /// The user.
    pub userid: String,
    /// The memory of its subscriptions, queues, exchanges, bindings and dead letters, without clean sessions' own filters.
    pub memory_bytes: u64,
    /// Its messages that wait in the backend's queues.
    pub input_messages: u64,
    /// Their bytes.
    pub input_bytes: u64,
    /// The messages that wait in its own sessions, groups and queues.
    pub queued_messages: u64,
    /// Their bytes.
    pub queued_bytes: u64,
}

/// A queue that holds messages.
#[derive(Debug, Default)]
pub struct StoredQueue {
    /// `session`, `group`, `queue` or `stream`.
    pub kind: &'static str,
    /// The Client Identifier, `NAME/FILTER`, the queue's name or the stream's filter.
    pub name: String,
    /// The user name of a session.
    pub username: Option<String>,
    /// Its messages.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// When the first of them was published. `None` if that is not known.
    pub oldest_at: Option<i64>,
    /// Whether a client reads it now.
    pub is_online: bool,
    /// Whether it is one of the backend's queues, from which a full store never drops messages.
    pub is_backend: bool,
}

/// Selects delayed messages, in the order in which they are due.
#[derive(Debug, Default)]
pub struct DelayedQuery {
    /// Only the messages that count against this user name.
    pub username: Option<String>,
    /// Only the messages that are due after this one.
    pub after: Option<DelayedId>,
    /// The maximum number of messages to return.
    pub limit: usize,
}

/// Names a delayed message. Its text is the two numbers with a hyphen between them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DelayedId {
    /// When it is due, as Unix time in milliseconds.
    pub due_at: i64,
    /// Tells apart the messages that are due at the same time.
    pub number: u64,
}

/// A delayed message without its payload.
#[derive(Debug, Default)]
pub struct DelayedMessage {
    /// Its name.
    pub id: DelayedId,
    /// The Topic Name that it will be published to.
    pub topic: String,
    /// The bytes that it takes in the store.
    pub bytes: u64,
    /// The user against whose limit it counts.
    pub owner: Option<String>,
}

impl DelayedId {
    /// Reads the text of an id.
    pub fn parse(text: &str) -> Option<Self> {
        let (due_at, number) = text.split_once('-')?;
        Some(Self { due_at: due_at.parse().ok()?, number: number.parse().ok()? })
    }
}

impl std::fmt::Display for DelayedId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.due_at, self.number)
    }
}
