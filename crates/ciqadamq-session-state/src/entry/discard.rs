//! The trace that a discarded or refused message leaves for the operator.

/// Messages that one queue has discarded or refused for one cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discard {
    /// The kind of queue.
    pub holder: HolderKind,
    /// The Client Identifier, `NAME/FILTER` of a group, the queue's name, the stream's filter, or the userid.
    pub name: Box<str>,
    /// The cause.
    pub cause: DiscardCause,
    /// The number of messages.
    pub count: u64,
}

/// The kind of queue or account that a [`Discard`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderKind {
    /// The queue of a session.
    Session,
    /// The group of a Shared Subscription.
    Group,
    /// A named queue.
    Queue,
    /// A stream.
    Stream,
    /// A user's account.
    User,
}

/// Why a message is discarded or refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiscardCause {
    /// The message's queue is full.
    QueueFull,
    /// The store is full.
    StoreFull,
    /// The backend's queues have reached their share of the store.
    BackendFull,
    /// The sender has too much waiting in the backend's queues.
    InputQuota,
    /// A user's account or share of the store is full.
    AccountFull,
    /// The sender has too many delayed messages.
    DelayedLimit,
    /// The queue has reached a limit of its declaration.
    LengthLimit,
    /// The message has come back more often than the queue's declaration allows.
    DeliveryLimit,
    /// The message has expired.
    Expired,
    /// The message's session, group or queue has ended.
    Ended,
    /// Somebody has purged the message's queue.
    Purged,
    /// A consumer has rejected it.
    Rejected,
    /// A dead letter reaches no queue.
    Unroutable,
    /// A dead letter would circle for ever.
    Cycle,
    /// An event is dropped, because its message was dropped.
    MessageDropped,
    /// The creator of a dead letter's queue may not publish it to the MQTT exchange.
    Forbidden,
    /// The queue is abandoned and has no room.
    Abandoned,
    /// An event has outlived its message, and the store needs the room.
    Outlived,
    /// A group has ended after its last member, which was the backend's. Earlier versions than 7 report [`Self::Ended`].
    GroupEnded,
    /// The group has reached [`crate::GroupDeclaration::messages_max`].
    DeclaredLength,
    /// The message has expired in a durable group with [`crate::GroupDeclaration::age_max_secs`].
    DeclaredAge,
    /// The sessions have filled their part of the store's memory.
    SessionsFull,
}

impl HolderKind {
    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Group => "group",
            Self::Queue => "queue",
            Self::Stream => "stream",
            Self::User => "user",
        }
    }
}

impl DiscardCause {
    /// Its name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::StoreFull => "store_full",
            Self::BackendFull => "backend_full",
            Self::InputQuota => "input_quota",
            Self::AccountFull => "account_full",
            Self::DelayedLimit => "delayed_limit",
            Self::LengthLimit => "length_limit",
            Self::DeliveryLimit => "delivery_limit",
            Self::Expired => "expired",
            Self::Ended => "ended",
            Self::Purged => "purged",
            Self::Rejected => "rejected",
            Self::Unroutable => "unroutable",
            Self::Cycle => "cycle",
            Self::MessageDropped => "message_dropped",
            Self::Forbidden => "forbidden",
            Self::Abandoned => "abandoned",
            Self::Outlived => "outlived",
            Self::GroupEnded => "group_ended",
            Self::DeclaredLength => "declared_length",
            Self::DeclaredAge => "declared_age",
            Self::SessionsFull => "sessions_full",
        }
    }
}
