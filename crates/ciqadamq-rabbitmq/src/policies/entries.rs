//! Policies in RabbitMQ's JSON, and in the requests of an import.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) use ciqadamq_api::import::PolicyEntry;
use ciqadamq_core::{
    ALTERNATE_EXCHANGE, Pattern, PolicyDefinition, PolicyName, PolicyScope, PolicyValue, QUEUE_NAME_BYTES_MAX,
    QueueArgument, QueuePolicy, excerpt, mqtt_exchange,
};
use serde_json::{Value, json};

use super::adaptation::{adapt, adapt_to_version_3};
use super::keys::{KeyError, definition_json, read_value};
use crate::definitions::Document;
use crate::fields::{Fields, Input, entries};
use crate::queues::{SESSION_QUEUE, argument};

/// An operator policy is a row of `parameters` with this component.
pub(crate) const OPERATOR_COMPONENT: &str = "operator_policy";

const SCOPES: [(&str, PolicyScope); 6] = [
    ("all", PolicyScope::All),
    ("exchanges", PolicyScope::Exchanges),
    ("queues", PolicyScope::Queues),
    ("classic_queues", PolicyScope::ClassicQueues),
    ("quorum_queues", PolicyScope::QuorumQueues),
    ("streams", PolicyScope::Streams),
];

/// Each row has a policy key, the `[mqtt]` setting that does the same for sessions, and the divisor that converts the
/// value.
const SESSION_KEYS: [(&str, &str, u64); 3] = [
    ("message-ttl", "message_expiry_secs", 1000),
    ("expires", "session_expiry_secs", 1000),
    ("max-length", "max_mqueue_len", 1),
];

/// A checked policy.
pub(crate) struct Reading {
    pub(crate) policy: QueuePolicy,
    /// The unsupported keys that were left out of `policy`, and their values.
    unsupported: Vec<(String, Value)>,
    pattern: Pattern,
}

/// The policies of a document, and a sentence for each part that will have no effect.
///
/// The highest priority comes first. Otherwise a lower policy would briefly apply to a queue, until the higher one is
/// stored.
pub(crate) fn read_policies(document: &Document<'_>, vhost: &str) -> Input<(Vec<PolicyEntry>, Vec<String>)> {
    let names = document.rows_of("queues", vhost).filter_map(|row| row.get("name").as_str());
    let sessions: BTreeSet<Cow<'_, str>> = names.filter(|name| name.starts_with(SESSION_QUEUE)).collect();
    let ordinary = document.rows_of("policies", vhost).map(|row| (row, false));
    let parameters = document.rows_of("parameters", vhost);
    let of_operator = parameters.filter(|row| row.get("component").is(OPERATOR_COMPONENT)).map(|row| (row, true));

    let mut policies: BTreeMap<PolicyName, QueuePolicy> = BTreeMap::new();
    let mut notes: Vec<String> = Vec::new();
    for (row, is_operator) in ordinary.chain(of_operator) {
        let id = PolicyName { is_operator, name: row.text("name")?.into() };
        let body = if is_operator { row.tree("value")? } else { policy_fields(row)? };
        let mut reading = read_policy(&id, row, &body)?;
        let mut changes = adapt(&mut reading.policy.definition, &reading.unsupported);
        if document.is_version_3() {
            changes.extend(adapt_to_version_3(&mut reading.policy.definition));
        }
        notes.extend(changes.iter().map(|change| format!("Policy {:?} {change}", id.name)));
        notes.extend(reading.notes(&id.name, &sessions));
        if policies.insert(id, reading.policy.clone()).is_some_and(|earlier| earlier != reading.policy) {
            return Err(row.error("name", "an earlier row for this policy differs; remove one"));
        }
    }
    let mut sorted: Vec<(PolicyName, QueuePolicy)> = policies.into_iter().collect();
    sorted.sort_by_key(|(id, policy)| (id.is_operator, Reverse(policy.priority)));
    let entries = sorted.into_iter().map(|(id, policy)| PolicyEntry {
        name: id.name.into(),
        is_operator: id.is_operator,
        body: policy_body(&policy),
    });
    Ok((entries.collect(), notes))
}

/// The fields of a row or a request that make up its policy.
pub(crate) fn policy_fields(row: Fields<'_>) -> Input<Value> {
    ["pattern", "apply-to", "priority", "definition"].into_iter().map(|key| Ok((key, row.tree(key)?))).collect()
}

/// Reads and checks the policy in `body`. Errors name the position of `row`.
pub(crate) fn read_policy(id: &PolicyName, row: Fields<'_>, body: &Value) -> Input<Reading> {
    if !(1..=QUEUE_NAME_BYTES_MAX).contains(&id.name.len()) {
        return Err(row.error("name", format!("must have 1 to {QUEUE_NAME_BYTES_MAX} bytes")));
    }
    let fields: BTreeMap<&str, &Value> = entries(body).unwrap_or_default().into_iter().collect();
    let field = |key: &str| fields.get(key).copied().filter(|value| !value.is_null());
    let regex = field("pattern").and_then(Value::as_str).ok_or_else(|| row.error("pattern", "must be a string"))?;
    let pattern = Pattern::new(regex).map_err(|problem| row.error("pattern", format!("invalid regex: {problem}")))?;
    let scope = SCOPES.into_iter().find(|(name, _)| field("apply-to").is_none_or(|given| given == name));
    let (_, scope) =
        scope.ok_or_else(|| row.error("apply-to", format!("must be one of {:?}", SCOPES.map(|one| one.0))))?;
    let priority: i64 = match field("priority").map(argument) {
        None => 0,
        Some(QueueArgument::Number(number)) => number,
        Some(_) => return Err(row.error("priority", "must be an integer")),
    };

    let mut definition = PolicyDefinition::new();
    let mut unsupported = Vec::new();
    for (key, value) in
        field("definition").and_then(entries).ok_or_else(|| row.error("definition", "must be an object"))?
    {
        match read_value(key, value, id.is_operator) {
            Ok(value) => drop(definition.insert(key.into(), value)),
            Err(KeyError::Unsupported) => unsupported.push((key.to_owned(), value.clone())),
            Err(KeyError::Expected(kind)) => return Err(row.error("definition", format!("{key} must be {kind}"))),
        }
    }
    Ok(Reading { policy: QueuePolicy { pattern: regex.into(), scope, priority, definition }, unsupported, pattern })
}

/// A policy without its name and its virtual host.
pub(crate) fn policy_body(policy: &QueuePolicy) -> Value {
    let scope = SCOPES.into_iter().find(|(_, scope)| *scope == policy.scope).map(|(name, _)| name);
    json!({
        "pattern": policy.pattern,
        "apply-to": scope,
        "definition": definition_json(&policy.definition),
        "priority": policy.priority,
    })
}

impl Reading {
    pub(crate) fn unsupported_keys(&self) -> Vec<&str> {
        self.unsupported.iter().map(|(key, _)| excerpt(key)).collect()
    }

    /// Returns a note for each effect that the policy has in RabbitMQ but not here. `sessions` holds the names of
    /// RabbitMQ's queues for MQTT sessions.
    pub(crate) fn notes(&self, name: &str, sessions: &BTreeSet<Cow<'_, str>>) -> Vec<String> {
        let QueuePolicy { scope, definition, .. } = &self.policy;
        let mut notes: Vec<String> = Vec::new();
        let is_for_exchanges = matches!(scope, PolicyScope::All | PolicyScope::Exchanges);
        if is_for_exchanges && definition.contains_key(ALTERNATE_EXCHANGE) && self.pattern.is_match(mqtt_exchange()) {
            notes
                .push(format!("Policy {name:?} does not apply to the MQTT exchange, which has no alternate exchange."));
        }
        let any = format!("{SESSION_QUEUE}qos1");
        let is_for_queues = !matches!(scope, PolicyScope::Exchanges | PolicyScope::Streams);
        if is_for_queues && sessions.iter().map(|name| &**name).chain([&*any]).any(|queue| self.pattern.is_match(queue))
        {
            let mut note = format!("Policy {name:?} does not apply to MQTT sessions.");
            for (key, ours, unit) in SESSION_KEYS {
                if let Some(PolicyValue::Number(value)) = definition.get(key) {
                    let value = value.unsigned_abs().div_ceil(unit).max(1);
                    note += &format!(" Its {key} corresponds to mqtt.{ours} = {value}.");
                }
            }
            notes.push(note);
        }
        notes
    }
}
