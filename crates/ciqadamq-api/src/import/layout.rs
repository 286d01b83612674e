//! What a definitions document says about one queue, exchange, binding or policy.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::{
    Binding, DeadLettering, Destination, ExchangeKind, ExchangeName, ExchangeSettings, HeaderValue, Headers,
    QueueArgument, QueueDeclaration, QueueError, QueueOptions, QueueSettings,
};
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

use super::core_schemas;

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportQueue))]
pub struct QueueEntry {
    /// 1 to 255 bytes
    pub name: String,
    #[salvo(schema(value_type = core_schemas::QueueSettings, required = false))]
    pub settings: Option<QueueSettings>,
    /// `x-dead-letter-exchange`
    pub dead_letter_exchange: Option<String>,
    /// `x-dead-letter-routing-key`
    pub dead_letter_key: Option<String>,
    #[serde(default)]
    #[salvo(schema(value_type = core_schemas::QueueOptions))]
    pub options: QueueOptions,
    /// binding keys for the MQTT exchange
    #[salvo(schema(value_type = Vec<String>, max_items = 64))]
    pub bindings: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportExchange))]
pub struct ExchangeEntry {
    /// 1 to 255 bytes
    pub name: String,
    /// `direct`, `fanout`, `topic` or `headers`
    pub kind: String,
    pub is_durable: bool,
    pub is_auto_delete: bool,
    pub is_internal: bool,
    /// `alternate-exchange`
    pub alternate: Option<String>,
}

// A plain binding from the MQTT exchange to a queue is in that queue's `bindings` instead.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportBinding))]
pub struct BindingEntry {
    /// the exchange that it leads from
    pub source: String,
    pub destination: String,
    /// the destination is an exchange and not a queue
    pub is_to_exchange: bool,
    pub key: String,
    #[serde(default)]
    pub arguments: BTreeMap<String, serde_json::Value>,
    /// a dry run takes the source to exist
    #[serde(default)]
    pub is_source_in_file: bool,
    /// the same for the destination
    #[serde(default)]
    pub is_destination_in_file: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportPolicy))]
pub struct PolicyEntry {
    /// 1 to 255 bytes
    pub name: String,
    pub is_operator: bool,
    /// `pattern`, `apply-to`, `priority` and `definition`, as in RabbitMQ's management API
    pub body: serde_json::Value,
}

impl QueueEntry {
    /// A queue that only bindings name.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            settings: None,
            dead_letter_exchange: None,
            dead_letter_key: None,
            options: QueueOptions::default(),
            bindings: BTreeSet::new(),
        }
    }

    /// Sets the settings, options and dead-letter target.
    pub fn set_declaration(&mut self, declaration: QueueDeclaration) {
        self.settings = Some(declaration.settings);
        self.options = declaration.options;
        if let Some(DeadLettering { exchange, key }) = declaration.dead_lettering {
            self.dead_letter_exchange = Some(exchange.as_str().into());
            self.dead_letter_key = key.map(Into::into);
        }
    }

    /// `None` if only bindings name the queue.
    pub fn declaration(&self) -> Result<Option<QueueDeclaration>, QueueError> {
        let Some(settings) = &self.settings else { return Ok(None) };
        let texts = [
            ("x-dead-letter-exchange", &self.dead_letter_exchange),
            ("x-dead-letter-routing-key", &self.dead_letter_key),
        ];
        let arguments =
            texts.into_iter().filter_map(|(name, text)| Some((name, QueueArgument::Text(text.as_deref()?))));
        let target = QueueDeclaration::from_arguments(arguments)?.dead_lettering;
        Ok(Some(QueueDeclaration::new(settings.clone(), target).with_options(self.options)))
    }
}

impl ExchangeEntry {
    /// Fails if the exchange's type is unknown here, such as one that a RabbitMQ plugin provides.
    pub fn settings(&self) -> Result<ExchangeSettings, QueueError> {
        let mut settings = ExchangeSettings::new(ExchangeKind::named(&self.kind)?);
        settings.is_durable = self.is_durable;
        settings.is_auto_delete = self.is_auto_delete;
        settings.is_internal = self.is_internal;
        settings.alternate = self.alternate.as_deref().map(ExchangeName::new);
        Ok(settings)
    }
}

impl BindingEntry {
    /// The queue or exchange that it leads to.
    pub fn destination(&self) -> Destination {
        if self.is_to_exchange {
            Destination::Exchange(ExchangeName::new(&self.destination))
        } else {
            Destination::Queue(self.destination.as_str().into())
        }
    }

    /// Its source, key and arguments.
    pub fn binding(&self) -> Binding {
        let arguments: Headers =
            self.arguments.iter().map(|(name, value)| (name.as_str().into(), HeaderValue::new(value))).collect();
        Binding { source: ExchangeName::new(&self.source), key: self.key.as_str().into(), arguments }
    }
}
