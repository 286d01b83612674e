//! Messages to publish, and retained messages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_core::{ApplicationMessage, PublishResult, RetainedInfo};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

/// How bytes are written.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[salvo(schema(name = Encoding))]
pub enum Encoding {
    Utf8,
    Base64,
}

/// One message to publish.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = NewMessage))]
pub struct NewMessage {
    /// a Topic Name, without wildcards; with `userids`, one level is `{userid}`
    #[salvo(schema(min_length = 1))]
    pub topic: String,
    /// with `retain`, an empty payload deletes the topic's retained message
    pub payload: String,
    /// of `payload`; default `utf8`
    #[salvo(schema(required = false))]
    pub encoding: Encoding,
    /// default 0; at 1 and 2, the response waits until persistent sessions have the message on disk
    #[salvo(schema(required = false, maximum = 2))]
    pub qos: u8,
    /// default false
    #[salvo(schema(required = false))]
    pub retain: bool,
    /// up to 1,000 distinct userids; the message goes to the topic of each, and is stored once
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Vec<String>))]
    pub userids: Option<Vec<String>>,
    /// 1 to 256 bytes; the message does nothing if one with this key, topic and set of userids has been accepted
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String))]
    pub idempotency_key: Option<String>,
    /// the events that the message may cause: `offline`, `delivered`, both or none; default both
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Vec<String>))]
    pub events: Option<Vec<String>>,
    /// only connected subscribers get the message, and it is stored nowhere; needs QoS 0, and excludes `retain` and
    /// `idempotency_key`; default false
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub online_only: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Properties))]
    pub properties: Option<Properties>,
}

/// The MQTT 5 properties of a message.
#[derive(Default, Serialize, ToSchema)]
#[salvo(schema(name = Properties))]
pub struct Properties {
    /// the Payload Format Indicator: the payload is UTF-8; default false
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = bool))]
    pub utf8_payload: Option<bool>,
    /// the Message Expiry Interval in seconds
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = u32, minimum = 1))]
    pub message_expiry_secs: Option<u32>,
    /// the Content Type
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String))]
    pub content_type: Option<String>,
    /// the Response Topic
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, min_length = 1))]
    pub response_topic: Option<String>,
    /// the Correlation Data, which push events and receipts repeat
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String))]
    pub correlation_data: Option<String>,
    /// default `utf8`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Encoding))]
    pub correlation_data_encoding: Option<Encoding>,
    /// the User Properties, each as an array of its name and its value
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Vec<Vec<String>>, max_items = 128))]
    pub user_properties: Option<Vec<Vec<String>>>,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[salvo(schema(name = PublishRequest))]
#[allow(clippy::large_enum_variant, reason = "the type only describes a request, and no collection holds it")]
pub enum PublishRequest {
    One(NewMessage),
    /// A batch.
    Batch {
        /// 1 to 1,000 messages, published in this order
        #[salvo(schema(min_items = 1, max_items = 1000))]
        messages: Vec<NewMessage>,
    },
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Published))]
pub struct Published {
    /// the number of messages
    pub published: usize,
    /// the positions, from 0, of the messages that matched no subscription
    pub unmatched: Vec<usize>,
    /// present if a message has `userids`: the named users of whom no session has subscribed to their topic
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub no_session: Option<Vec<Unsubscribed>>,
    /// present if there are some: the positions of the messages that did nothing because of their idempotency key
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub duplicates: Vec<usize>,
}

/// A user who did not get a message. If that may cause a push event, the user has one with the reason `no_session`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Unsubscribed))]
pub struct Unsubscribed {
    /// the position of the message, from 0
    pub message: usize,
    pub userid: String,
}

/// A stored message.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Message))]
pub struct Message {
    /// a Topic Name, without wildcards
    #[salvo(schema(min_length = 1))]
    pub topic: String,
    pub payload: String,
    /// of `payload`
    #[salvo(schema(value_type = Encoding))]
    pub encoding: String,
    #[salvo(schema(maximum = 2))]
    pub qos: u8,
    pub retain: bool,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RetainedView))]
pub struct RetainedView {
    pub topic: String,
    pub qos: u8,
    /// the user against whose limit it counts; null for superusers and plugins
    #[salvo(schema(required))]
    pub owner: Option<String>,
    /// Unix time in milliseconds; null if it never expires or rmqtt-retainer stores it
    #[salvo(schema(required))]
    pub expires_at: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RetainedList))]
pub struct RetainedList {
    /// sorted by topic
    pub retained: Vec<RetainedView>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

impl Encoding {
    /// Writes bytes as text, in base64 unless they are UTF-8.
    pub fn encode(bytes: Vec<u8>) -> (String, Self) {
        match String::from_utf8(bytes) {
            Ok(text) => (text, Self::Utf8),
            Err(binary) => (STANDARD.encode(binary.as_bytes()), Self::Base64),
        }
    }
}

impl Published {
    /// `has_list` says whether a message has named users.
    pub fn new(results: &[PublishResult], has_list: bool) -> Self {
        let (duplicates, unmatched) =
            (0..results.len()).filter(|at| !results[*at].is_matched).partition(|at| results[*at].is_duplicate);
        let unsubscribed = results.iter().enumerate().flat_map(|(message, result)| {
            result.without_session.iter().map(move |userid| Unsubscribed { message, userid: userid.as_str().into() })
        });
        Self { published: results.len(), unmatched, duplicates, no_session: has_list.then(|| unsubscribed.collect()) }
    }
}

impl From<ApplicationMessage> for Message {
    fn from(ApplicationMessage { topic, payload, qos, retain }: ApplicationMessage) -> Self {
        let (payload, encoding) = encode_payload(payload);
        Self { topic, payload, encoding, qos, retain }
    }
}

impl From<RetainedInfo> for RetainedView {
    fn from(RetainedInfo { topic, qos, owner, expires_at }: RetainedInfo) -> Self {
        Self { topic, qos, owner, expires_at }
    }
}

/// A payload as JSON can hold it, and the name of its [`Encoding`].
pub(crate) fn encode_payload(payload: Vec<u8>) -> (String, String) {
    match Encoding::encode(payload) {
        (text, Encoding::Utf8) => (text, "utf8".into()),
        (text, Encoding::Base64) => (text, "base64".into()),
    }
}
