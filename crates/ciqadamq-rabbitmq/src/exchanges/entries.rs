//! Exchanges and bindings in RabbitMQ's JSON, and in the requests of an import.

use std::collections::BTreeMap;

use ciqadamq_core::{
    ALTERNATE_EXCHANGE, Binding, Destination, ExchangeKind, ExchangeName, ExchangeSettings, HeaderValue, Headers,
    QUEUE_NAME_BYTES_MAX, QueueError,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fields::{Fields, Input, entries};

/// What a definitions document says about one exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExchangeEntry {
    pub(crate) name: String,
    kind: String,
    is_durable: bool,
    is_auto_delete: bool,
    pub(crate) is_internal: bool,
    pub(crate) alternate: Option<String>,
}

/// What a definitions document says about a binding that is not [plain](Binding::is_plain), or that leads to an
/// exchange.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BindingEntry {
    pub(crate) source: String,
    pub(crate) destination: String,
    pub(crate) is_to_exchange: bool,
    pub(crate) key: String,
    #[serde(default)]
    pub(crate) arguments: BTreeMap<String, Value>,
    #[serde(default)]
    pub(crate) is_source_in_file: bool,
    #[serde(default)]
    pub(crate) is_destination_in_file: bool,
}

impl ExchangeEntry {
    /// Fails if the exchange's type is unknown here, such as one that a RabbitMQ plugin provides.
    pub(crate) fn settings(&self) -> Result<ExchangeSettings, QueueError> {
        let mut settings = ExchangeSettings::new(ExchangeKind::named(&self.kind)?);
        settings.is_durable = self.is_durable;
        settings.is_auto_delete = self.is_auto_delete;
        settings.is_internal = self.is_internal;
        settings.alternate = self.alternate.as_deref().map(ExchangeName::new);
        Ok(settings)
    }
}

impl BindingEntry {
    pub(crate) fn destination(&self) -> Destination {
        if self.is_to_exchange {
            Destination::Exchange(ExchangeName::new(&self.destination))
        } else {
            Destination::Queue(self.destination.as_str().into())
        }
    }

    pub(crate) fn binding(&self) -> Binding {
        let arguments: Headers =
            self.arguments.iter().map(|(name, value)| (name.as_str().into(), HeaderValue::new(value))).collect();
        Binding { source: ExchangeName::new(&self.source), key: self.key.as_str().into(), arguments }
    }
}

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
    let given = entries(&row.value["arguments"]).ok_or_else(|| row.error("arguments", "must be an object"))?;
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
