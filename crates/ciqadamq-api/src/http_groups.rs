//! The bodies of the requests that an HTTP group sends to its backend, and of the response to a batch.

use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{DeliveredEvent, DroppedEvent, Encoding, OfflineEvent, PresenceEvent, Properties};

/// The request of a group with `batches = true`.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = HttpGroupBatch))]
pub struct HttpGroupBatch {
    #[serde(rename = "type")]
    pub kind: BatchType,
    /// from one queue, and at most one of each ordered lane; empty in a probe of the backend's health
    #[salvo(schema(max_items = 100))]
    pub items: Vec<HttpGroupRequest>,
}

/// Tells a batch from a single message or event.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[salvo(schema(name = BatchType))]
pub enum BatchType {
    Batch,
}

/// The backend's response to a batch.
#[derive(Deserialize, ToSchema)]
#[salvo(schema(name = HttpGroupResponse))]
pub struct HttpGroupResponse {
    /// the ids of the items that the backend has handled; the other items fail, and are retried
    pub done: Vec<String>,
}

/// One message or event. Outside a batch, its `id` equals the header `webhook-id`.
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
