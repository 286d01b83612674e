//! The queues, exchanges and bindings of AMQP clients.

use std::collections::BTreeMap;

use ciqadamq_core::{Destination, ExchangeName, ExchangeStatus, QueueDeclaration, QueueStatus};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::QueueUse;

/// A queue with the limits that are in force, from its arguments and its policies.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Queue))]
pub struct Queue {
    pub name: String,
    /// messages that wait for a consumer
    pub ready: u64,
    /// their stored size
    pub ready_bytes: u64,
    /// messages that consumers have and have not acknowledged
    pub unacknowledged: u64,
    /// consumers on all nodes
    pub consumers: u32,
    /// the number of its bindings
    pub bindings: usize,
    /// `x-queue-type`: `classic` or `quorum`; both are replicated and stored
    pub kind: String,
    /// as declared; every queue is stored
    pub durable: bool,
    /// it belongs to one connection, and ends with it
    pub exclusive: bool,
    /// it ends with its last consumer
    pub auto_delete: bool,
    /// `x-message-ttl`
    #[salvo(schema(required))]
    pub message_ttl_millis: Option<u64>,
    /// `x-max-length`
    #[salvo(schema(required))]
    pub messages_max: Option<u64>,
    /// `x-max-length-bytes`
    #[salvo(schema(required))]
    pub bytes_max: Option<u64>,
    /// a full queue refuses a new message instead of dropping the oldest
    pub rejects_publish: bool,
    /// `x-expires`
    #[salvo(schema(required))]
    pub expires_millis: Option<u64>,
    /// `x-delivery-limit`
    #[salvo(schema(required))]
    pub delivery_limit: Option<u64>,
    /// `x-dead-letter-exchange`; `amq.default` for the default exchange
    #[salvo(schema(required))]
    pub dead_letter_exchange: Option<String>,
    /// `x-dead-letter-routing-key`
    #[salvo(schema(required))]
    pub dead_letter_key: Option<String>,
    /// the name of the policy that applies to it
    #[salvo(schema(required))]
    pub policy: Option<String>,
    /// the same for an operator policy
    #[salvo(schema(required))]
    pub operator_policy: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueueList))]
pub struct QueueList {
    /// sorted by name
    pub queues: Vec<Queue>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = QueueDetails))]
pub struct QueueDetails {
    pub queue: Queue,
    /// null while the node is starting
    #[salvo(schema(required))]
    pub details: Option<QueueUse>,
    /// the keys of its bindings to the MQTT exchange that have no arguments
    pub binding_keys: Vec<String>,
    pub other_bindings: Vec<Binding>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Exchange))]
pub struct Exchange {
    /// `amq.default` for the default exchange
    pub name: String,
    /// `direct`, `fanout`, `topic` or `headers`
    pub kind: String,
    /// MQTT clients publish to it and subscribe to it
    pub mqtt: bool,
    /// it exists without a declaration, and cannot be deleted
    pub built_in: bool,
    /// as declared; every exchange is stored
    pub durable: bool,
    /// it ends with the last binding that leads from it
    pub auto_delete: bool,
    /// clients cannot publish to it
    pub internal: bool,
    /// gets the messages that match none of its bindings
    #[salvo(schema(required))]
    pub alternate_exchange: Option<String>,
    /// the number of bindings that lead from it
    pub bindings: usize,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = Binding))]
pub struct Binding {
    /// the exchange that it leads from
    pub source: String,
    pub destination: String,
    /// `queue` or `exchange`
    pub destination_kind: String,
    pub key: String,
    /// a headers exchange compares them with a message's headers
    pub arguments: BTreeMap<String, Value>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ExchangeList))]
pub struct ExchangeList {
    /// the default exchange, and then the others by name
    pub exchanges: Vec<Exchange>,
    /// the value of `after` for the next page, if there is one
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(value_type = String, required = false))]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ExchangeDetails))]
pub struct ExchangeDetails {
    pub exchange: Exchange,
    /// the first 1,000 bindings that lead from it
    pub outgoing: Vec<Binding>,
    /// the bindings that lead to it
    pub incoming: Vec<Binding>,
}

impl From<QueueStatus> for Queue {
    fn from(queue: QueueStatus) -> Self {
        let declared = queue.declaration();
        let QueueDeclaration { settings, dead_lettering, .. } = queue.effective.unwrap_or(declared);
        Self {
            name: queue.name,
            ready: queue.ready,
            ready_bytes: queue.ready_bytes,
            unacknowledged: queue.unacknowledged,
            consumers: queue.consumers,
            bindings: queue.bindings,
            kind: settings.kind().into(),
            durable: settings.is_durable,
            exclusive: settings.is_exclusive,
            auto_delete: settings.is_auto_delete,
            message_ttl_millis: settings.message_ttl_millis,
            messages_max: settings.messages_max,
            bytes_max: settings.bytes_max,
            rejects_publish: settings.rejects_publish,
            expires_millis: settings.expires_millis,
            delivery_limit: settings.delivery_limit,
            dead_letter_exchange: dead_lettering.as_ref().map(|target| target.exchange.resource().into()),
            dead_letter_key: dead_lettering.and_then(|target| target.key).map(Into::into),
            policy: queue.policies.policy.map(Into::into),
            operator_policy: queue.policies.operator_policy.map(Into::into),
        }
    }
}

impl From<ExchangeStatus> for Exchange {
    fn from(ExchangeStatus { name, settings, bindings, .. }: ExchangeStatus) -> Self {
        Self {
            name: name.resource().into(),
            kind: settings.kind.name().into(),
            mqtt: name == ExchangeName::Mqtt,
            built_in: name.is_reserved(),
            durable: settings.is_durable,
            auto_delete: settings.is_auto_delete,
            internal: settings.is_internal,
            alternate_exchange: settings.alternate.map(|name| name.resource().into()),
            bindings,
        }
    }
}

impl Binding {
    /// A binding that leads to `destination`.
    pub fn new(destination: &Destination, binding: &ciqadamq_core::Binding) -> Self {
        Self {
            source: binding.source.resource().into(),
            destination: destination.name().into(),
            destination_kind: destination.kind().into(),
            key: binding.key.to_string(),
            arguments: binding.arguments.iter().map(|(name, value)| (name.to_string(), value.to_json())).collect(),
        }
    }
}
