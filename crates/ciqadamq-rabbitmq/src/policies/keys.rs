//! The keys of a policy's definition, and their values.

use ciqadamq_core::{
    ALTERNATE_EXCHANGE, ExchangeName, PolicyDefinition, PolicyValue, QUEUE_NAME_BYTES_MAX, QueueArgument, names_event,
};
use serde_json::Value;

use crate::queues::argument;

/// The keys that say how RabbitMQ stores a queue or a stream. The broker keeps them, but does not change its storage
/// for them.
const STORAGE_KEYS: [&str; 11] = [
    "initial-cluster-size",
    "max-age",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "queue-leader-locator",
    "queue-master-locator",
    "queue-mode",
    "queue-version",
    "stream-filter-size-bytes",
    "stream-max-segment-size-bytes",
    "target-group-size",
];

/// Why a key is refused.
pub(super) enum KeyError {
    Unsupported,
    /// What the value must be.
    Expected(&'static str),
}

pub(super) fn read_value(key: &str, value: &Value, is_operator: bool) -> Result<PolicyValue, KeyError> {
    use KeyError::{Expected, Unsupported};
    use QueueArgument::{Number, Text};

    let is_routing = key.starts_with("dead-letter-") || key == ALTERNATE_EXCHANGE;
    let value = match argument(value) {
        Text(text) if text.len() > QUEUE_NAME_BYTES_MAX || text.contains('\0') => QueueArgument::Other,
        other => other,
    };
    match (key, value) {
        _ if is_operator && is_routing => Err(Unsupported),
        ("message-ttl" | "max-length" | "max-length-bytes" | "consumer-timeout", Number(number @ 0..))
        | ("expires", Number(number @ 1..))
        | ("delivery-limit", Number(number)) => Ok(PolicyValue::Number(number)),
        ("message-ttl" | "max-length" | "max-length-bytes" | "consumer-timeout", _) => {
            Err(Expected("an integer of at least 0"))
        }
        ("expires", _) => Err(Expected("an integer of at least 1")),
        ("delivery-limit", _) => Err(Expected("an integer")),
        ("overflow", Text("reject-publish-dlx")) => Err(Unsupported),
        ("dead-letter-routing-key", Text(text)) if names_event(text) => Err(Unsupported),
        ("overflow", Text(text @ ("drop-head" | "reject-publish")))
        | ("dead-letter-strategy", Text(text @ ("at-least-once" | "at-most-once")))
        | ("dead-letter-routing-key", Text(text)) => Ok(PolicyValue::Text(text.into())),
        ("overflow", _) => Err(Expected("drop-head or reject-publish")),
        ("dead-letter-strategy", _) => Err(Expected("at-least-once or at-most-once")),
        ("dead-letter-exchange" | ALTERNATE_EXCHANGE, Text(name)) => Ok(PolicyValue::Exchange(ExchangeName::new(name))),
        ("dead-letter-exchange" | "dead-letter-routing-key" | ALTERNATE_EXCHANGE, _) => {
            Err(Expected("a string of at most 255 bytes"))
        }
        (_, Number(number)) if STORAGE_KEYS.contains(&key) => Ok(PolicyValue::Number(number)),
        (_, Text(text)) if STORAGE_KEYS.contains(&key) => Ok(PolicyValue::Text(text.into())),
        _ => Err(Unsupported),
    }
}

pub(crate) fn definition_json(definition: &PolicyDefinition) -> Value {
    let json = |value: &PolicyValue| match value {
        PolicyValue::Number(number) => Value::from(*number),
        PolicyValue::Text(text) => Value::from(&**text),
        PolicyValue::Exchange(name) => Value::from(name.as_str()),
    };
    definition.iter().map(|(key, value)| (&**key, json(value))).collect()
}
