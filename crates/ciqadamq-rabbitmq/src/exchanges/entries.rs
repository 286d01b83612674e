//! Exchanges and bindings in RabbitMQ's JSON, and in the requests of an import.

use std::collections::BTreeMap;

pub(crate) use ciqadamq_api::import::{BindingEntry, ExchangeEntry};
use ciqadamq_core::{ALTERNATE_EXCHANGE, Binding, Destination, ExchangeName, ExchangeSettings, QUEUE_NAME_BYTES_MAX};
use serde_json::{Value, json};

use crate::fields::{Fields, Input, entries};

/// Reads a row of `exchanges`, or the body of a PUT.
pub(crate) fn read_exchange(name: &str, row: Fields<'_>) -> Input<ExchangeEntry> {
    let alternate = match read_arguments(row)?.remove(ALTERNATE_EXCHANGE) {
        None => None,
        Some(Value::String(name)) if name.len() <= QUEUE_NAME_BYTES_MAX => Some(name),
        Some(_) => return Err(row.error("arguments", format!("{ALTERNATE_EXCHANGE} must be a name"))),
    };
    Ok(ExchangeEntry {
        name: name.into(),
        kind: row.text("type")?.into(),
        is_durable: row.flag("durable")?.unwrap_or(true),
        is_auto_delete: row.flag("auto_delete")?.unwrap_or(false),
        is_internal: row.flag("internal")?.unwrap_or(false),
        alternate,
    })
}

pub(crate) fn read_arguments(row: Fields<'_>) -> Input<BTreeMap<String, Value>> {
    let arguments = row.tree("arguments")?;
    let given = entries(&arguments).ok_or_else(|| row.error("arguments", "must be an object"))?;
    Ok(given.into_iter().map(|(name, value)| (name.to_owned(), value.clone())).collect())
}

/// A row of `exchanges`, without its virtual host.
pub(crate) fn exchange_row(name: &ExchangeName, settings: &ExchangeSettings) -> Value {
    let alternate = settings.alternate.iter().map(|name| (ALTERNATE_EXCHANGE.to_owned(), name.as_str().into()));
    json!({
        "name": name.as_str(),
        "type": settings.kind.name(),
        "durable": settings.is_durable,
        "auto_delete": settings.is_auto_delete,
        "internal": settings.is_internal,
        "arguments": Value::Object(alternate.collect()),
    })
}

/// A row of `bindings`, without its virtual host.
pub(crate) fn binding_row(destination: &Destination, binding: &Binding) -> Value {
    json!({
        "source": binding.source.as_str(),
        "destination": destination.name(),
        "destination_type": destination.kind(),
        "routing_key": binding.key,
        "arguments": binding.arguments_json(),
    })
}
