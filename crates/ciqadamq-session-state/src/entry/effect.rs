//! The results of applying an entry.

use thiserror::Error;

use crate::{Blob, ConnectionId, Delivery, Handle, Message, Owner, PayloadId, Process};

/// The results of one entry. Every replica gets the same value. The driver handles the fields in order.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Effects {
    /// Content to keep.
    pub stored: Vec<(PayloadId, Blob)>,
    /// Published Wills, and from version 3 on delayed messages, events and retained messages. Each node delivers them to
    /// the unshared subscriptions of its own clean sessions.
    pub wills: Vec<Message>,
    /// Input for [`crate::Node::applied`]. Only the named process acts, so a replay after a restart fires no hook.
    pub addressed: Vec<(Process, Effect)>,
    /// Content that the state no longer refers to. Earlier snapshots still do.
    pub released: Vec<PayloadId>,
}

/// An effect for one process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The result of the proposal with this sequence number.
    Reply(u64, Result<Reply, Refusal>),
    /// The connection may be able to proceed.
    Wake(ConnectionId),
    /// The connection has lost its session.
    Close(ConnectionId, CloseReason),
    /// The process should publish the Will of this Client Identifier.
    WillDue(Box<str>),
    /// Input for hooks and metrics.
    Notice(Notice),
}

/// The result of a command that was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// There is nothing more to report.
    Done,
    /// The connection has the session.
    Attached {
        /// The handle for the connection's requests.
        handle: Handle,
        /// Session Present.
        is_present: bool,
    },
    /// The message matched this many subscribers and groups.
    Published(usize),
    /// The QoS 2 message, Will or import step was applied before or is superseded.
    Duplicate,
    /// Whether the subscription or QoS 2 exchange existed before the command.
    Existed(bool),
    /// The queue, exchange or group does not exist.
    NotFound,
    /// A purge or a deletion has discarded this many messages.
    Discarded(usize),
    /// A change to a work queue has applied to this many messages or lanes.
    Handled(usize),
}

impl Reply {
    /// The number in [`Self::Discarded`]. `None` if the command has found no queue.
    pub fn discarded_messages(self) -> Option<usize> {
        if let Self::Discarded(messages) = self { Some(messages) } else { None }
    }

    /// The number in [`Self::Handled`]. `None` if there is no such work queue.
    pub fn handled_messages(self) -> Option<usize> {
        if let Self::Handled(messages) = self { Some(messages) } else { None }
    }
}

/// Why a command was not applied, or has no known result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("the session has ended or has a higher epoch")]
    Stale,
    #[error("another login came first; decide the claim again if the client is still waiting")]
    Conflict,
    #[error("the client identifier belongs to another user")]
    NotOwner,
    #[error("the login is revoked")]
    Revoked,
    #[error("the node was marked down")]
    NodeDown,
    #[error("the user has reached the session limit")]
    TooManySessions,
    #[error("the sessions have filled their part of the store's memory")]
    SessionsFull,
    #[error("the filter has reached its subscriber limit")]
    TooManySubscribers,
    #[error("the user has reached the limit of retained messages")]
    TooManyRetained,
    #[error("the session store is full")]
    StoreFull,
    #[error("invalid topic name, subscription or packet identifier")]
    Invalid,
    #[error("the import step depends on one that has not been applied")]
    OutOfOrder,
    #[error("the result is unknown because a snapshot replaced the entry")]
    Unknown,
    #[error("the broker has other data than this backup")]
    NotEmpty,
    #[error("a backup is being restored")]
    Restoring,
    #[error("the cluster has reached its limit of policies")]
    TooManyPolicies,
    #[error("the cluster has reached its limit of bans")]
    TooManyBans,
    #[error("a member of the group is not trusted")]
    UntrustedMember,
    #[error("the session may not join a declared group")]
    MayNotJoin,
    #[error("the source of the binding does not exist")]
    NoSuchExchange,
    #[error("the cluster or the user has no room for another queue, exchange or binding")]
    TooManyObjects,
    #[error("the queue or exchange exists with other arguments")]
    DeclaredDifferently,
    #[error("the queue has consumers, or the exchange has bindings")]
    InUse,
    #[error("the queue is not empty")]
    QueueNotEmpty,
    #[error("the queue is exclusive to another connection, or its exclusive flag differs")]
    QueueLocked,
    #[error("the name belongs to the server's exchanges")]
    ReservedName,
}

/// Why the driver must close a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Another connection has the Client Identifier.
    TakenOver,
    /// This node was marked down.
    NodeDown,
    /// An administrator or a revocation ended the session.
    Administrative,
    /// A snapshot has a higher epoch, or hides a result that the client waits for.
    ///
    /// A full store also gives this reason when it closes a connection to free its window.
    Snapshot,
}

/// An event that one process reports to hooks and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A message was queued for the offline session with this Client Identifier.
    QueuedOffline(Box<str>, Delivery),
    /// A message was dropped from a session's queue, or from a group's if there is no Client Identifier.
    Dropped(Option<Box<str>>, Delivery, DropReason),
    /// This many messages went back to their groups.
    Returned(usize),
    /// A session has ended.
    Ended {
        /// The Client Identifier.
        client_id: Box<str>,
        /// The last login.
        owner: Owner,
        /// [`crate::Attach::details`].
        details: Blob,
        /// The cause.
        reason: EndReason,
    },
}

/// Why a message was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// The queue was full.
    QueueFull,
    /// The message expired.
    Expired,
    /// Its session or group ended.
    Ended,
}

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndReason {
    /// Its connection detached with a Session Expiry Interval of 0.
    Detached,
    /// Its Session Expiry Interval, which may be 0, has passed.
    Expired,
    /// A new session has its Client Identifier.
    Replaced,
    /// The session was ended to make room under the session limit.
    Evicted,
    /// Its login was revoked.
    Revoked,
    /// An administrator ended it.
    Deleted,
}
