//! The contract between the plugin that speaks AMQP and the plugin that runs the sessions.
//!
//! `M` is the engine's type of an MQTT message.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::{Provenance, QueueError, QueueReply, QueueRequest};
use crate::{Address, ExchangeName, ExchangeRequest, PayloadReader, Principal, Secret};

/// Logs connections in, with the plugins and limits that apply to MQTT.
#[async_trait]
pub trait QueueConnector<M>: Send + Sync {
    /// Gives the login a clean session. The caller must not be cancelled, and must close the connection in the end.
    async fn connect(&self, login: QueueLogin) -> Result<Box<dyn QueueConnection<M>>, QueueLoginRefusal>;
}

/// Credentials and addresses.
#[derive(Debug)]
pub struct QueueLogin {
    /// The user name, in the form in which an MQTT client would send it.
    pub username: String,
    /// The password.
    pub password: Secret,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that it connected to.
    pub local: SocketAddr,
}

/// Why a login is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueLoginRefusal {
    /// The user name or the password is wrong.
    Credentials,
    /// The user may not connect.
    NotAllowed,
    /// The user has reached a limit of connections.
    TooManyConnections,
    /// The client should try again later.
    Unavailable,
}

/// A session that publishes to queues and consumes from them. It does not check the right to use a queue.
///
/// A queue assigns messages to the connection as far as its credit allows. Each gets a *position*, which identifies it
/// until it is settled. When the connection ends, the unsettled ones return to their queues.
#[async_trait]
pub trait QueueConnection<M>: Send + Sync {
    /// `None` if another plugin accepted the login.
    fn principal(&self) -> Option<&Principal>;

    /// Whether the user is exempt from the ACL.
    fn is_superuser(&self) -> bool;

    /// Whether the login belongs to the backend. Every superuser does.
    fn is_trusted(&self) -> bool;

    /// Whether the ACL would allow a subscription to this Topic Filter.
    async fn may_subscribe(&self, filter: &str) -> bool;

    /// Replaces a credential that expires, so that the connection lasts until the new one does. The new one must give the
    /// same user the same rights. A connection that does not expire ignores it.
    async fn renew_credential(&mut self, secret: Secret) -> Result<(), QueueLoginRefusal>;

    /// Records a refusal that the ACL has not seen. `action` is `publish` or `subscribe`.
    fn report_denial(&self, action: &'static str, subject: &str, reason: &str);

    /// Applies a request after the connection's earlier messages and settlements.
    async fn request(&mut self, queue: &str, request: QueueRequest) -> Result<QueueReply, QueueError>;

    /// Whether there is room for another message. [`Self::poll_progress`] is ready when there may be again.
    fn can_publish(&self) -> bool;

    /// Whether the last message waits for its user's turn. It then counts among the connection's buffers.
    fn awaits_turn(&self) -> bool;

    /// Starts to publish a message. Unless this fails, [`QueueProgress::outcomes`] has its result later.
    async fn publish(&mut self, publication: Publication<M>, routing: Routing, priority: u8) -> Result<(), QueueError>;

    /// Lets a queue assign messages until it has assigned this many to the connection in all.
    fn set_credit(&mut self, queue: u64, limit: u64);

    /// Ends the assignments at these positions.
    fn settle(&mut self, positions: &[u64], settlement: Settlement);

    /// Ready when [`Self::progress`] has work.
    fn poll_progress(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// What has happened since the last call. An error means that the connection must close.
    async fn progress(&mut self) -> Result<QueueProgress, QueueError>;

    /// Reads assigned messages, each at most once. `None` stands for one that has expired, and is settled.
    async fn read(&mut self, positions: &[u64]) -> Result<Vec<Option<StoredMessage<M>>>, QueueError>;

    /// Completes the messages that it has published, and ends the session. `error` is `None` for an orderly close.
    async fn close(self: Box<Self>, error: Option<String>);

    /// Changes an exchange after the connection's earlier messages.
    async fn change_exchange(&mut self, name: &ExchangeName, request: ExchangeRequest) -> Result<(), QueueError>;

    /// Ends assignments that the client has rejected. Their queues dead-letter the messages, or discard them.
    fn reject(&mut self, positions: &[u64]);

    /// Says which consumers the credit of a queue is for. By default it is for all of the connection's consumers of
    /// that queue, at priority 0.
    fn set_rank(&mut self, queue: u64, rank: ConsumerRank);

    /// How long a consumer may keep a message of this queue, by its argument and its policy.
    fn consumer_timeout_millis(&self, queue: u64) -> Option<u64>;

    /// How an assigned message has reached its queue. Call it before [`Self::read`].
    fn provenance(&self, position: u64) -> Provenance;

    /// Whether the next message must wait, because the node is short of memory. [`Self::poll_progress`] is ready when
    /// that may have ended.
    fn is_blocked(&self) -> bool;

    /// The same for the rest of a large body that has no permit of the memory pool.
    fn pauses_uploads(&self) -> bool;

    /// The largest [`Assignment::bytes`] that should be read now. If there is a limit, [`Self::poll_progress`] is ready
    /// when it may have ended.
    fn read_bytes_max(&self) -> u32;

    /// Like [`Self::read`] for one large message. If that comes with a reader, write the payload from the reader and drop
    /// the message, so that a slow client holds no memory.
    async fn open(
        &mut self,
        position: u64,
    ) -> Result<Option<(StoredMessage<M>, Option<Box<dyn PayloadReader>>)>, QueueError>;

    /// Whether [`crate::IDEMPOTENCY_PROPERTY`] holds a key. No consumer may then get it.
    fn has_idempotency_keys(&self) -> bool;

    /// Whether the connection should keep its output and the kernel's queue short.
    fn must_save_memory(&self) -> bool;

    /// Reports the memory of the connection's buffers. A node that is short of memory closes the stalled connections
    /// with the most.
    ///
    /// `transferred` counts the bytes that have reached the client. Unless the socket `is_full`, it also counts those that
    /// have been read. While the buffers are large, [`Self::poll_progress`] is ready once a second for a new report.
    fn report_buffers(&mut self, bytes: usize, is_full: bool, transferred: u64);
}

/// The route of a [`Publication`]. The order of the fields is part of the session log's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routing {
    /// The exchange, the routing key and the headers.
    pub address: Address,
    /// The publisher's right to the MQTT exchange was checked. Otherwise no binding takes the message there.
    pub may_enter_mqtt: bool,
    /// The size that counts against `x-max-length-bytes`.
    pub body_bytes: u32,
}

/// The consumers of one queue on one connection that are served first. The order of the fields is part of the session
/// log's format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerRank {
    /// Their `x-priority`.
    pub priority: i64,
    /// Their number.
    pub consumers: u32,
}

/// A message from an AMQP client.
pub struct Publication<M> {
    /// The message as MQTT subscribers and plugins get it.
    pub message: M,
    /// Whether it goes to MQTT subscribers too. Only then do the hooks and the ACL see it.
    pub reaches_mqtt: bool,
    /// The routing key.
    pub key: String,
    /// How long it may wait in a queue.
    pub expiry_millis: Option<u64>,
    /// Stored with the message, for consumers.
    pub annex: Vec<u8>,
    /// The client waits for a confirmation, so the message must be durable.
    pub is_confirmed: bool,
}

/// The result of a [`Publication`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishOutcome {
    /// The message matched a queue or a subscriber.
    Routed,
    /// The message matched no queue and no subscriber.
    Unroutable,
    /// The store or a queue is full, and nobody gets it.
    Refused,
}

/// How an assignment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    /// The message leaves its queue.
    Remove,
    /// The message returns to its place in the queue, and counts as delivered before.
    Requeue,
    /// The message returns to its place in the queue. It does not count as delivered, because the client has not seen
    /// it.
    Unsent,
}

/// The events of a connection since the last call to [`QueueConnection::progress`].
#[derive(Debug, Default)]
pub struct QueueProgress {
    /// The results of the oldest publications, in order.
    pub outcomes: Vec<PublishOutcome>,
    /// Newly assigned messages, in order.
    pub assignments: Vec<Assignment>,
    /// Queues that the connection has consumed from, and that no longer exist.
    pub deleted: Vec<u64>,
}

/// A message that a queue has given to the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment {
    /// See [`QueueReply::id`].
    pub queue: u64,
    /// Identifies the assignment.
    pub position: u64,
    /// The stored size of the message.
    pub bytes: u32,
    /// How often a client may have had the message before.
    pub deliveries: u32,
}

/// The content of an assigned message.
pub struct StoredMessage<M> {
    /// Its MQTT form.
    pub message: M,
    /// [`Publication::annex`]. Empty for a message from MQTT.
    pub annex: Vec<u8>,
}
