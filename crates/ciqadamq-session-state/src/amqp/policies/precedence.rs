//! Decides which value applies if an argument, a policy and an operator policy set the same thing. The rules are
//! RabbitMQ's.

use ciqadamq_core::{DeadLettering, ExchangeName, PolicyDefinition, PolicyValue, QueueDeclaration};

/// Adds an operator policy. Of two limits the lower one counts, and a negative one means no limit.
pub(crate) fn merge(definition: &mut PolicyDefinition, added: &PolicyDefinition) {
    for (key, value) in added {
        let is_looser = limit(definition, key).is_some_and(|own| limit(added, key).is_none_or(|other| other > own));
        if !is_looser {
            definition.insert(key.clone(), value.clone());
        }
    }
}

/// Applies a policy to a declaration. Of two limits the lower one counts. For other settings the queue's argument
/// counts, apart from the overflow of a quorum queue.
pub(super) fn apply(definition: &PolicyDefinition, mut queue: QueueDeclaration) -> QueueDeclaration {
    let QueueDeclaration { settings, options, dead_lettering, .. } = &mut queue;
    for (key, own) in [
        ("message-ttl", &mut settings.message_ttl_millis),
        ("max-length", &mut settings.messages_max),
        ("max-length-bytes", &mut settings.bytes_max),
        ("expires", &mut settings.expires_millis),
        ("delivery-limit", &mut settings.delivery_limit),
        ("consumer-timeout", &mut options.consumer_timeout_millis),
    ] {
        *own = own.iter().copied().chain(limit(definition, key)).min();
    }
    options.has_no_delivery_limit |= matches!(definition.get("delivery-limit"), Some(PolicyValue::Number(..0)));

    let has_own_overflow = settings.rejects_publish || options.drops_head;
    if let Some(overflow) = text(definition, "overflow").filter(|_| settings.is_quorum || !has_own_overflow) {
        settings.rejects_publish = overflow == "reject-publish";
    }
    if let Some(strategy) = text(definition, "dead-letter-strategy") {
        options.is_at_least_once.get_or_insert(strategy == "at-least-once");
    }
    if let Some(exchange) = exchange(definition, "dead-letter-exchange") {
        dead_lettering.get_or_insert(DeadLettering { exchange, key: None });
    }
    if let Some((target, key)) = dead_lettering.as_mut().zip(text(definition, "dead-letter-routing-key")) {
        target.key.get_or_insert_with(|| key.into());
    }
    queue
}

pub(super) fn exchange(definition: &PolicyDefinition, key: &str) -> Option<ExchangeName> {
    if let PolicyValue::Exchange(name) = definition.get(key)? { Some(name.clone()) } else { None }
}

fn limit(definition: &PolicyDefinition, key: &str) -> Option<u64> {
    if let PolicyValue::Number(number) = definition.get(key)? { u64::try_from(*number).ok() } else { None }
}

fn text<'a>(definition: &'a PolicyDefinition, key: &str) -> Option<&'a str> {
    if let PolicyValue::Text(text) = definition.get(key)? { Some(text) } else { None }
}
