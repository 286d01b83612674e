//! The schemas of the four events. `ciqadamq-codec` writes their JSON, and an end-to-end test compares the two.

use salvo::oapi::ToSchema;
use serde::Serialize;

use crate::Encoding;

/// `$events/offline/USERID`: no device has acknowledged a message.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = OfflineEvent))]
pub struct OfflineEvent {
    #[serde(flatten)]
    pub subject: EventSubject,
    /// `offline`, `disconnected`, `timeout` or `no_session`
    pub reason: String,
    /// when the message expires, as Unix time in milliseconds; null for never
    #[salvo(schema(required))]
    pub expires_at: Option<i64>,
    /// as much of the payload as `events.max_bytes` allows
    pub payload: String,
    pub payload_encoding: Encoding,
    /// the size of the whole payload
    pub payload_bytes: u64,
    /// whether the payload is cut, or a property is left out
    pub truncated: bool,
}

/// `$events/delivered/USERID`: a first device has acknowledged a message.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = DeliveredEvent))]
pub struct DeliveredEvent {
    #[serde(flatten)]
    pub subject: EventSubject,
    /// present if a property is left out
    #[salvo(schema(nullable = false))]
    pub truncated: Option<bool>,
}

/// The message that an event is about, and its recipient.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = EventSubject))]
pub struct EventSubject {
    /// the recipient
    pub userid: String,
    /// the device; absent if the event stands for all devices of the user
    #[salvo(schema(nullable = false))]
    pub clientid: Option<String>,
    pub topic: String,
    pub qos: u8,
    /// when the event happened, as Unix time in milliseconds
    pub at: i64,
    #[salvo(schema(nullable = false))]
    pub content_type: Option<String>,
    #[salvo(schema(nullable = false))]
    pub response_topic: Option<String>,
    #[salvo(schema(nullable = false))]
    pub correlation_data: Option<String>,
    #[salvo(schema(nullable = false))]
    pub correlation_data_encoding: Option<Encoding>,
    /// each as an array of its name and its value
    #[salvo(schema(nullable = false))]
    pub user_properties: Option<Vec<Vec<String>>>,
}

/// `$events/presence/USERID`: the user's first device has connected, or the last one has left.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = PresenceEvent))]
pub struct PresenceEvent {
    pub userid: String,
    pub online: bool,
    /// Unix time in milliseconds
    pub at: i64,
}

/// `$events/dropped/USERID`: a session has lost its first message since it last connected.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = DroppedEvent))]
pub struct DroppedEvent {
    pub userid: String,
    pub clientid: String,
    /// `queue_full`, `store_full`, `expired`, `session_expired` or `too_large`
    pub reason: String,
    /// Unix time in milliseconds
    pub at: i64,
}
