//! The commands of cluster version 3 and later. The order of fields and variants is part of the format.

use std::num::NonZeroU16;

use ciqadamq_core::{AllowedEvents, FailureReason, PolicyName, QueuePolicy, Routing};
use serde::{Deserialize, Serialize};

use crate::{
    Attach, BackupId, Delayed, Detach, ExchangeCommand, Flow, GroupChange, Handle, IdempotencyKey, Inbound, LossReason,
    Message, QueueCommand, QueueFlow, Resolution, SavedExtra, SessionId, ShareId, SubscriptionKey, Ticket, Token,
    UseridChange,
};

/// A change that a node proposes once version 3 is in force. It shares its sequence numbers with [`crate::Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// CONNECT, with the client's Receive Maximum. Groups give the connection no more than that.
    Attach(Box<Attach>, NonZeroU16),
    /// [`crate::Request::Detach`] for a connection whose successor is about to attach. [`crate::Node`] proposes this.
    Yield(Handle, Detach, u64),
    /// Discards a session's waiting messages. [`crate::Reply::Discarded`] has their number.
    Purge(Handle),
    /// Stores a message for later.
    Delay(Box<Delay>),
    /// Publishes and clears a delayed message. Only the first such operation has an effect. `None` discards it.
    PublishDelayed(Delayed, Option<Box<Message>>),
    /// The item of a backup with this number. It continues the numbers of [`crate::Restore::Item`].
    Restore(Box<(BackupId, u64, SavedExtra)>),
    /// A request about a named queue.
    Queue(Box<QueueCommand>),
    /// A connection's message for named queues. [`crate::Reply::Published`] has the number of its recipients.
    PublishKeyed(Handle, Box<KeyedMessage>),
    /// A connection's settlements and credit.
    Flow(Handle, Box<Flow>),
    /// [`Self::Attach`] with the role of the login. This and the following operations need version 4.
    Connect(Box<Attach>, Client),
    /// [`crate::Request::Detach`] and [`Self::Yield`] with the time since the client's last packet. [`crate::Node`]
    /// proposes this.
    Leave(Handle, Leave),
    /// Ends deliveries that the client has not taken, by window position. [`crate::Node`] proposes this.
    Decline(Handle, Vec<(u64, Decline)>),
    /// The connection has lost a message outside the log's control. [`crate::Node`] proposes this.
    ReportLoss(Handle, LossReason),
    /// Stops or resumes the events about a session's messages, because its login is revoked. A new login resumes them.
    Suspend(Handle, bool),
    /// Forgets the presence of a userid that has no connection.
    ForgetPresence(Box<str>),
    /// Discards the backlog of a group. [`crate::Reply::Discarded`] has the number of messages.
    PurgeGroup(SubscriptionKey),
    /// A change to an exchange.
    Exchange(Box<ExchangeCommand>),
    /// [`Self::PublishKeyed`] through any exchange.
    PublishRouted(Handle, Box<RoutedMessage>),
    /// [`Self::Flow`] with rejections and the priorities of consumers.
    QueueFlow(Handle, Box<QueueFlow>),
    /// [`Self::PublishRouted`] with a priority above 0. This and the following operations need version 5.
    PublishWithPriority(Handle, Box<RoutedMessage>, u8),
    /// An administrator's [`Self::Queue`] on behalf of the user with this name.
    QueueFor(Box<QueueCommand>, Box<str>),
    /// Routes a referred dead letter. It has no effect unless that is the first of its queue, and the entry has budget left.
    Resolve(Ticket, Box<Resolution>),
    /// Sets or deletes a policy for queues and exchanges. [`crate::Reply::Existed`] says whether it existed.
    SetPolicy(PolicyName, Option<Box<QueuePolicy>>),
    /// A message of a connection, or without a handle one of the API. This and the following operations need version 6.
    Publish(Option<Handle>, Box<Publication>),
    /// [`Self::Queue`] or [`Self::Exchange`] with its author.
    Manage(Box<Management>),
    /// Declares, changes or deletes a group. This and the following operations need version 7.
    ChangeGroup(SubscriptionKey, Box<GroupChange>),
    /// [`Self::Connect`] for a login with a token.
    ConnectWithToken(Box<Attach>, Client, Token),
    /// Logs out, bans or erases a userid.
    ChangeUserid(Box<str>, Box<UseridChange>),
    /// [`Self::Publish`] with [`Publication::idempotency`] and [`Publication::skips_sessions`]. This and the following operations
    /// need version 8.
    PublishOnce(Option<Handle>, Box<(Publication, Idempotency, bool)>),
    /// [`Self::Leave`] after [`crate::Node::excuse`].
    LeaveExcused(Handle, Leave),
    /// [`Self::Decline`] with failures. [`crate::Node`] proposes this.
    Nack(Handle, Vec<(u64, Nack)>),
    /// Gives all sessions a new [`crate::SessionEpoch`], because the log may have lost entries. This and the following
    /// operations need version 9.
    RenewEpochs,
    /// [`Self::PublishOnce`] with [`Publication::events`], and an optional key.
    PublishWithEvents(Option<Handle>, Box<(Publication, Option<Idempotency>, bool, AllowedEvents)>),
    /// Says what another node lacks of the messages that bypass the log. This and the following operations need version 10.
    ReportLag(LagReport),
    /// [`Self::Publish`] with [`Publication::events`], [`Publication::is_relayed`] and
    /// [`Publication::reaches_clean_backend`].
    PublishWithCleanSubscribers(Option<Handle>, Box<(Publication, AllowedEvents, bool, bool)>),
    /// Closes a session's connection on whichever node it is, and discards its Will. Needs version 10.
    Disconnect(Handle),
    /// Ends [`crate::OutboxGuard::may_hold_unknown_ids`] for a session, because its client takes a PUBREL for an unknown
    /// identifier as an error. Needs version 10.
    TrustPacketIds(Handle),
}

/// What a node lacks of the messages for clean sessions that the proposing node has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagReport {
    /// The node that the messages are for.
    pub node: crate::NodeId,
    /// Whether the proposing node may hold such messages from now on. They are lost if it is marked down.
    pub is_behind: bool,
    /// The time of the newest such message that it has dropped.
    pub missed_until: Option<crate::Millis>,
}

/// The facts about a client that [`Attach`] lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Receive Maximum.
    pub receive_max: NonZeroU16,
    /// Whether the login is trusted. Its groups and queues then hold the backend's input, and no limit for users
    /// applies to it.
    pub is_superuser: bool,
    /// The token that it has logged in with. [`Operation::ConnectWithToken`] encodes it apart from the other fields.
    #[serde(skip)]
    pub token: Option<Token>,
}

/// The end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leave {
    pub(crate) detach: Detach,
    /// The first window position that it did not send.
    pub(crate) unsent: u64,
    pub(crate) has_successor: bool,
    /// The time since the client's last packet.
    pub(crate) idle_millis: u32,
    /// Whether the broker has caused it. [`Operation::LeaveExcused`] encodes this.
    #[serde(skip)]
    pub(crate) is_excused: bool,
}

/// The fate of a message that a client has not taken. It does not count as an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decline {
    /// The message is discarded.
    Discard,
    /// The message returns to its group, if it has one, because the client may not read it.
    Return,
}

/// A negative acknowledgement: a [`Decline`], or a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nack {
    /// See [`Decline::Discard`].
    Discard,
    /// See [`Decline::Return`].
    Return,
    /// The message has failed, and its work queue tries it again. Needs version 8.
    Fail(FailureReason),
}

impl From<Decline> for Nack {
    fn from(decline: Decline) -> Self {
        match decline {
            Decline::Discard => Self::Discard,
            Decline::Return => Self::Return,
        }
    }
}

impl Leave {
    pub(crate) fn new(detach: Detach, unsent: u64) -> Self {
        Self { detach, unsent, has_successor: false, idle_millis: 0, is_excused: false }
    }
}

impl Client {
    /// A client with this Receive Maximum.
    pub fn new(receive_max: NonZeroU16, is_superuser: bool) -> Self {
        Self { receive_max, is_superuser, token: None }
    }
}

/// A message that is published after a delay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    /// Only its topic, size and content are kept. The recipients are found when it is due.
    pub message: Message,
    /// The delay.
    pub secs: u32,
    /// The publisher's session, and its exchange if the message has QoS 2.
    pub publisher: Option<(Handle, Option<Inbound>)>,
}

/// A message that has a routing key of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedMessage {
    /// Its topic matters only if it reaches sessions.
    pub message: Message,
    /// Whether it also goes to the subscribers of its topic.
    pub reaches_sessions: bool,
    /// The routing key.
    pub key: Box<str>,
    /// The key is the name of a queue, and no binding applies.
    pub is_direct: bool,
    /// How long the message may wait in a queue.
    pub expiry_millis: Option<u64>,
}

/// A message for an exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedMessage {
    /// Its topic matters only if it reaches sessions.
    pub message: Message,
    /// Whether it also goes to its MQTT recipients.
    pub reaches_sessions: bool,
    /// The message's route to the queues.
    pub routing: Routing,
    /// How long the message may wait in a queue.
    pub expiry_millis: Option<u64>,
}

/// A message with all its details. [`crate::Node::propose_message`] encodes it for any cluster version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// With a list of users, one level of its topic is [`ciqadamq_core::USERID_LEVEL`], and it must not be retained.
    pub message: Message,
    /// The exchange of a client's QoS 2 message.
    pub inbound: Option<Inbound>,
    /// Set for a message that a connection has sent over AMQP.
    pub from_amqp: Option<FromAmqp>,
    /// If this is not empty, the message goes to each of these users' topics. Only the backend may send a list.
    pub users: Vec<ListedUser>,
    /// Whether the driver delivers it to somebody outside the log. If not, a sole recipient with `reject-publish` may refuse it.
    pub has_direct_recipients: bool,
    /// Whether a message from AMQP without a list is only for named queues. Only [`crate::Node::propose_message`] reads this.
    #[serde(skip)]
    pub skips_sessions: bool,
    /// Makes a repeat of this message do nothing. Only [`crate::Node::propose_message`] reads this.
    #[serde(skip)]
    pub idempotency: Option<Idempotency>,
    /// The events that it may cause. Only [`crate::Node::propose_message`] reads this, and only with
    /// [`crate::Feature::Purposes`].
    #[serde(skip)]
    pub events: AllowedEvents,
    /// Whether clean sessions get an MQTT client's message without a key through [`crate::Effects::wills`]. Only
    /// [`crate::Node::propose_message`] reads this.
    #[serde(skip)]
    pub is_relayed: bool,
    /// Whether a clean session of the backend gets a user's message. An input queue without a consumer then does not
    /// refuse it. Only [`crate::Node::propose_message`] reads this, and only from version 10 on.
    #[serde(skip)]
    pub reaches_clean_backend: bool,
}

/// The idempotency key of a [`Publication`]. A repeat gets [`crate::Reply::Duplicate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The key.
    pub key: IdempotencyKey,
    /// Whether clean sessions have subscribed. They then get the message through [`crate::Effects::wills`], which has it once for
    /// the topic of each listed user.
    pub has_clean_subscribers: bool,
}

/// The route of a [`Publication`] through the exchanges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FromAmqp {
    /// With a list of users, one word of its key is [`ciqadamq_core::USERID_LEVEL`].
    pub routing: Routing,
    /// How long the message may wait in a named queue.
    pub expiry_millis: Option<u64>,
    /// Its priority.
    pub priority: u8,
}

/// One user in the list of a [`Publication`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedUser {
    /// The userid takes the place of [`ciqadamq_core::USERID_LEVEL`]. A repeated one is ignored.
    pub userid: Box<str>,
    /// A clean session of this user gets the message from the driver, so the lack of a stored session causes no push event.
    pub is_reached_directly: bool,
    /// [`Message::members`] for this user's topic.
    pub members: Vec<(ShareId, SessionId)>,
}

/// A change to a queue or an exchange, with the details of its author that earlier versions cannot carry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Management {
    /// The change.
    pub change: TopologyChange,
    /// The user for whom an administrator acts. The change then counts as it would over that user's connection.
    pub author: Option<Author>,
    /// The user name of the queue's creator, if that user is disabled or deleted. A trusted declaration takes its place.
    pub retired_creator: Option<Box<str>>,
}

/// The command that a [`Management`] carries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopologyChange {
    /// A queue.
    Queue(QueueCommand),
    /// An exchange.
    Exchange(ExchangeCommand),
}

/// A built-in user who makes a change without a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The user name.
    pub username: Box<str>,
    /// The userid whose account pays. `None` if the user is trusted.
    pub account: Option<Box<str>>,
}

impl Publication {
    /// A publication that has the same effect as [`crate::Command::Publish`] with this message.
    pub fn new(message: Message) -> Self {
        Self {
            message,
            inbound: None,
            from_amqp: None,
            users: Vec::new(),
            has_direct_recipients: true,
            skips_sessions: false,
            is_relayed: false,
            reaches_clean_backend: false,
            idempotency: None,
            events: AllowedEvents::ALL,
        }
    }
}

impl Management {
    /// A change without an author, which has the same effect as [`Operation::Queue`] or [`Operation::Exchange`].
    pub fn new(change: TopologyChange) -> Self {
        Self { change, author: None, retired_creator: None }
    }
}
