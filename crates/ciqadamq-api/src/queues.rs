//! What the queues of sessions, groups and AMQP clients have in common.

use ciqadamq_core::{QueueDetails, QueuePage, QueueQuery};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

use crate::Encoding;
use crate::messages::encode_payload;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueuedMessage))]
pub struct QueuedMessage {
    pub topic: String,
    /// the QoS that it will be sent with
    pub qos: u8,
    /// the RETAIN flag that it will be sent with
    pub retain: bool,
    /// the size of the payload
    pub bytes: usize,
    /// Unix time in milliseconds
    #[salvo(schema(required))]
    pub published_at: Option<i64>,
    /// Unix time in milliseconds; null if it never expires
    #[salvo(schema(required))]
    pub expires_at: Option<i64>,
    /// the last connection of an offline session may have sent it, and got no acknowledgement
    pub in_flight: bool,
    /// only with `payloads=true`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub payload: Option<String>,
    /// only with `payloads=true`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = Encoding, required = false))]
    pub encoding: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueuedMessageList))]
pub struct QueuedMessageList {
    /// oldest first; for a connected client, the stored ones come before those that its node holds in memory
    pub messages: Vec<QueuedMessage>,
    /// the length of the whole queue
    pub total: usize,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Purged))]
pub struct Purged {
    /// the number of discarded messages
    pub purged: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueueUse))]
pub struct QueueUse {
    /// whether it holds the backend's input, which a full store never drops
    pub backend: bool,
    /// the user who has declared the queue; null for a group, for an import, and if it is not known
    #[salvo(schema(required))]
    pub creator: Option<String>,
    /// whether that user was untrusted then, or is disabled or deleted now
    pub lacks_trusted_creator: bool,
    /// up to 100 connections that consume from the queue, or members of the group
    pub consumers: Vec<QueueConsumer>,
    /// each way in which it can lose a message, as a sentence; empty if it drops none
    pub losses: Vec<String>,
    /// only for a declared group
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = crate::GroupDeclaration, required = false))]
    pub declaration: Option<crate::GroupDeclaration>,
    /// only for a work queue
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = crate::WorkQueue, required = false))]
    pub work: Option<crate::WorkQueue>,
    /// only for an HTTP group
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = HttpTarget, required = false))]
    pub http: Option<HttpTarget>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = HttpTarget))]
pub struct HttpTarget {
    /// the scheme, host and port of the backend's URL
    pub origin: String,
    /// the longest time for one request
    pub timeout_secs: u64,
    /// the median time of the last 20 requests; null before the first, and while the backend is unreachable
    #[salvo(schema(required))]
    pub latency_millis: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueueConsumer))]
pub struct QueueConsumer {
    pub clientid: String,
    pub username: String,
    /// null for a member that is offline
    #[salvo(schema(required))]
    pub node: Option<u64>,
}

impl QueuedMessageList {
    /// The response with the page that `wanted` has selected.
    pub fn new(page: QueuePage, wanted: QueueQuery) -> Self {
        let end = wanted.skip + page.messages.len();
        Self {
            messages: page.messages.into_iter().map(Into::into).collect(),
            total: page.total,
            next: (end < page.total).then(|| end.to_string()),
        }
    }
}

impl From<ciqadamq_core::QueuedMessage> for QueuedMessage {
    fn from(message: ciqadamq_core::QueuedMessage) -> Self {
        let (payload, encoding) = message.payload.map(encode_payload).unzip();
        Self {
            topic: message.topic,
            qos: message.qos,
            retain: message.retain,
            bytes: message.bytes,
            published_at: message.published_at,
            expires_at: message.expires_at,
            in_flight: message.is_in_flight,
            payload,
            encoding,
        }
    }
}

impl From<QueueDetails> for QueueUse {
    fn from(details: QueueDetails) -> Self {
        let QueueDetails {
            is_backend, creator, lacks_trusted_creator, consumers, losses, declaration, work, http, ..
        } = details;
        let consumers = consumers.into_iter().map(Into::into).collect();
        let declaration = declaration.map(Into::into);
        Self {
            backend: is_backend,
            creator,
            lacks_trusted_creator,
            consumers,
            losses,
            declaration,
            work: work.map(Into::into),
            http: http.map(Into::into),
        }
    }
}

impl From<ciqadamq_core::HttpTarget> for HttpTarget {
    fn from(target: ciqadamq_core::HttpTarget) -> Self {
        let latency_millis = target.latency.map(|latency| latency.as_millis().try_into().unwrap_or(u64::MAX));
        Self { origin: target.origin, timeout_secs: target.timeout.as_secs(), latency_millis }
    }
}

impl From<ciqadamq_core::QueueConsumer> for QueueConsumer {
    fn from(consumer: ciqadamq_core::QueueConsumer) -> Self {
        Self { clientid: consumer.client_id, username: consumer.username, node: consumer.node }
    }
}
