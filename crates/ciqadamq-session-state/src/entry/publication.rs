//! The commands of cluster version 6. The order of fields and variants is part of the format.

use ciqadamq_core::Routing;
use serde::{Deserialize, Serialize};

use crate::{ExchangeCommand, Inbound, Message, QueueCommand, SessionId, ShareId};

/// A message with what the earlier commands cannot say about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Publication {
    /// With a list of users, one level of its topic is [`ciqadamq_core::USERID_LEVEL`], and it must not be retained.
    pub message: Message,
    /// The exchange of a client's QoS 2 message.
    pub inbound: Option<Inbound>,
    /// Set for a message that was sent over AMQP, and also goes to the subscribers of its topic.
    pub from_amqp: Option<FromAmqp>,
    /// If this is not empty, the message goes to each of these users' topics. Only the backend may send a list.
    pub users: Vec<ListedUser>,
    /// Whether the driver delivers it to somebody outside the log. If not, a sole recipient with `reject-publish` may refuse it.
    pub has_direct_recipients: bool,
}

/// The way of a [`Publication`] through the exchanges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FromAmqp {
    /// With a list of users, one word of its key is [`ciqadamq_core::USERID_LEVEL`].
    pub routing: Routing,
    /// How long it may wait in a named queue.
    pub expiry_millis: Option<u64>,
    /// Its priority.
    pub priority: u8,
}

/// One user in the list of a [`Publication`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedUser {
    /// It takes the place of [`ciqadamq_core::USERID_LEVEL`]. A repeated one is ignored.
    pub userid: Box<str>,
    /// A clean session of this user gets the message from the driver, so the lack of a stored session causes no push event.
    pub is_reached_directly: bool,
    /// [`Message::members`] for this user's topic.
    pub members: Vec<(ShareId, SessionId)>,
}

/// A change to a queue or an exchange, with what the earlier commands cannot say about its author.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Management {
    /// The change.
    pub change: TopologyChange,
    /// The user for whom an administrator acts. The change then counts as it would over that user's connection.
    pub author: Option<Author>,
    /// The user name of the queue's creator, if that user is disabled or deleted. A trusted declaration takes its place.
    pub retired_creator: Option<Box<str>>,
}

/// What a [`Management`] changes.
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
    /// The same as [`crate::Command::Publish`] with this message.
    pub fn new(message: Message) -> Self {
        Self { message, inbound: None, from_amqp: None, users: Vec::new(), has_direct_recipients: true }
    }
}

impl Management {
    /// The same as the change's own operation.
    pub fn new(change: TopologyChange) -> Self {
        Self { change, author: None, retired_creator: None }
    }
}
