//! The body of the request that an HTTP group sends to its backend.

use salvo::oapi::ToSchema;
use serde::Serialize;
use serde_json::Value;

use crate::{DeliveredEvent, DroppedEvent, Encoding, OfflineEvent, PresenceEvent, Properties};

/// One message or event. Its `id` equals the header `webhook-id`.
#[derive(Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
#[salvo(schema(name = HttpGroupRequest))]
pub enum HttpGroupRequest {
    /// A published message.
    Message {
        id: String,
        topic: String,
        /// the userid of the login that has sent it; null if it has none, as with the REST API
        #[salvo(schema(required))]
        sender: Option<String>,
        payload: String,
        /// of `payload`
        encoding: Encoding,
        #[salvo(schema(maximum = 2))]
        qos: u8,
        retain: bool,
        /// when it was published, as Unix time in milliseconds; null if that is unknown
        #[salvo(schema(required))]
        at: Option<i64>,
        properties: Properties,
    },
    /// A push event.
    Offline {
        id: String,
        topic: String,
        #[salvo(schema(value_type = OfflineEvent))]
        event: Value,
    },
    /// A receipt.
    Delivered {
        id: String,
        topic: String,
        #[salvo(schema(value_type = DeliveredEvent))]
        event: Value,
    },
    /// A change of presence.
    Presence {
        id: String,
        topic: String,
        #[salvo(schema(value_type = PresenceEvent))]
        event: Value,
    },
    /// A loss.
    Dropped {
        id: String,
        topic: String,
        #[salvo(schema(value_type = DroppedEvent))]
        event: Value,
    },
}
