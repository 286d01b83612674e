//! Changes an imported policy that has keys which this broker cannot apply with RabbitMQ's meaning.
//!
//! The policy is still imported, because otherwise one with a lower priority would apply to its queues. It is changed
//! so that it discards no message that RabbitMQ would keep.

use ciqadamq_core::{PolicyDefinition, PolicyValue, excerpt};
use serde_json::Value;

/// The keys by which a policy discards messages, apart from `delivery-limit`.
const LIMITS: [&str; 4] = ["message-ttl", "max-length", "max-length-bytes", "expires"];

/// Adapts `definition`, and returns a sentence for each change. `unsupported` holds the keys that were left out of
/// `definition`, with their values.
pub(super) fn adapt(definition: &mut PolicyDefinition, unsupported: &[(String, Value)]) -> Vec<String> {
    let mut notes = Vec::new();
    let mut mirroring = Vec::new();
    let mut unknown = Vec::new();
    for (key, value) in unsupported {
        match key.as_str() {
            "overflow" => {
                definition.insert(key.as_str().into(), PolicyValue::Text("reject-publish".into()));
                notes.push(format!(
                    "has overflow \"reject-publish\" in place of {value}. A full queue of either type refuses new \
                     messages, and does not dead-letter them, so its publishers must send them again."
                ));
            }
            "federation-upstream" | "federation-upstream-set" => {
                notes.push(format!("loses {key:?}, so no messages arrive from other brokers. Its other keys apply."));
            }
            _ if key.starts_with("ha-") => mirroring.push(excerpt(key)),
            _ => unknown.push(excerpt(key)),
        }
    }
    if !mirroring.is_empty() {
        restrict(definition, "queue-mode", PolicyValue::Text("default".into()));
        notes.push(format!(
            "loses {mirroring:?}, because every queue is replicated. As in RabbitMQ 3, it does not apply to quorum \
             queues; the key \"queue-mode\" says so."
        ));
    }
    if !unknown.is_empty() {
        let mut note = format!("loses {unknown:?}: the key or its value is not supported.");
        let removed = remove_limits(definition);
        if !removed.is_empty() {
            note += &format!(" It also loses {removed:?}, so its queues can grow until you set the policy again.");
        }
        // Without the policy's routing key, dead letters would keep their original keys and could reach the wrong
        // consumers.
        if unknown.contains(&"dead-letter-routing-key") && definition.remove("dead-letter-exchange").is_some() {
            note += " It also loses its dead-letter exchange, so rejected messages are discarded.";
        }
        notes.push(note);
    }
    notes
}

/// RabbitMQ 3 applies no policy with `queue-leader-locator` to a classic queue, and RabbitMQ 4 does.
pub(super) fn adapt_to_version_3(definition: &mut PolicyDefinition) -> Option<String> {
    definition.contains_key("queue-leader-locator").then(|| {
        restrict(definition, "max-in-memory-length", PolicyValue::Number(0));
        "has \"queue-leader-locator\". As in RabbitMQ 3, it does not apply to classic queues; the key \
         \"max-in-memory-length\" says so."
            .into()
    })
}

/// Restricts a policy to one type of queue, by adding a key that only that type accepts and that has no other effect.
/// Neither broker then applies the policy to another type. A narrower `apply-to` would not do, because the policy would
/// then stop applying to its exchanges.
fn restrict(definition: &mut PolicyDefinition, key: &str, value: PolicyValue) {
    definition.entry(key.into()).or_insert(value);
}

/// Removes the limits, and returns their keys. In RabbitMQ, an unknown key may exclude some queues from the policy, and
/// the import cannot tell which, so the limits could discard messages that RabbitMQ keeps.
fn remove_limits(definition: &mut PolicyDefinition) -> Vec<&'static str> {
    let mut removed: Vec<_> = LIMITS.into_iter().filter(|key| definition.remove(*key).is_some()).collect();
    // Set -1, which means no limit. Removing the key would make the default limit apply.
    if let Some(limit @ PolicyValue::Number(0..)) = definition.get_mut("delivery-limit") {
        *limit = PolicyValue::Number(-1);
        removed.push("delivery-limit");
    }
    removed
}
