//! What the backend publishes without a connection. These types have no `Debug`, which keeps contents out of logs.

use std::num::NonZeroU32;

use crate::{AllowedEvents, ApplicationMessage, UserId, UserList};

/// The reason of the [`crate::OperationError::Invalid`] that refuses a request with
/// [`PublishRequest::excludes_reserved_topics`].
pub const RESERVED_TOPIC: &str = "is below $events or $SYS, or a plugin rewrites it to such a topic";

/// A message with its MQTT 5 properties and an optional list of users.
pub struct PublishRequest {
    /// The message.
    pub message: ApplicationMessage,
    /// Its properties.
    pub properties: MessageProperties,
    /// The users to whose topics it goes.
    pub list: Option<UserList>,
    /// Refuses the message if its topic [is reserved](crate::is_reserved_topic), before or after the plugins rewrite it.
    pub excludes_reserved_topics: bool,
    /// Makes the message do nothing if one with this key, topic and list has been accepted.
    pub idempotency_key: Option<String>,
    /// The events that it may cause. This has precedence over [`crate::EVENTS_PROPERTY`].
    pub events: Option<AllowedEvents>,
    /// Whether it goes only to the connected subscribers. This has precedence over [`crate::ONLINE_ONLY_PROPERTY`].
    pub online_only: Option<bool>,
}

/// The properties of an MQTT 5 message.
#[derive(Default, PartialEq, Eq)]
pub struct MessageProperties {
    /// The Payload Format Indicator.
    pub is_utf8_payload: bool,
    /// The Message Expiry Interval in seconds.
    pub expiry_secs: Option<NonZeroU32>,
    /// The Content Type.
    pub content_type: Option<String>,
    /// The Response Topic.
    pub response_topic: Option<String>,
    /// The Correlation Data.
    pub correlation_data: Option<Vec<u8>>,
    /// The User Properties, in their order.
    pub user_properties: Vec<(String, String)>,
}

/// What became of a [`PublishRequest`].
#[derive(Debug, Default)]
pub struct PublishResult {
    /// Whether a subscription matched.
    pub is_matched: bool,
    /// The listed users who have no session that subscribes to their topic.
    pub without_session: Vec<UserId>,
    /// Whether the message has done nothing, because of its idempotency key.
    pub is_duplicate: bool,
}

impl From<ApplicationMessage> for PublishRequest {
    fn from(message: ApplicationMessage) -> Self {
        Self {
            message,
            properties: MessageProperties::default(),
            list: None,
            excludes_reserved_topics: false,
            idempotency_key: None,
            events: None,
            online_only: None,
        }
    }
}

impl PublishResult {
    /// The result of a message with these recipients.
    pub fn new(is_matched: bool, without_session: Vec<UserId>) -> Self {
        Self { is_matched, without_session, is_duplicate: false }
    }

    /// The result of a repeat.
    pub fn duplicate() -> Self {
        Self { is_duplicate: true, ..Self::default() }
    }
}
