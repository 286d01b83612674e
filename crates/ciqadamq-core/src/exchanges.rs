//! Exchanges, which route AMQP messages to queues and to other exchanges.
//!
//! The order of fields and variants in this module is part of the formats of the session log and of backups.

mod binding;
mod name;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

pub use self::binding::{Address, Binding, Destination, HeaderValue, Headers};
pub use self::name::{ExchangeName, check_mqtt_exchange, mqtt_exchange, set_mqtt_exchange, swap_mqtt_exchange};
use crate::{Page, QueueError};

/// The argument that names [`ExchangeSettings::alternate`].
pub const ALTERNATE_EXCHANGE: &str = "alternate-exchange";

/// Lists and changes exchanges for an administrator. Lists come from this node's replica.
#[async_trait]
pub trait Exchanges: Send + Sync {
    /// The exchanges whose names sort after this one, the built-in ones included. `None` lists all.
    fn list_exchanges(&self, after: Option<&str>, limit: usize) -> Page<ExchangeStatus>;

    /// One exchange.
    fn exchange(&self, name: &ExchangeName) -> Option<ExchangeSettings>;

    /// The bindings that lead from an exchange, in order. The default exchange has none.
    fn bindings_from(&self, source: &ExchangeName) -> Vec<(Destination, Binding)>;

    /// The bindings that lead to a queue or an exchange, in order.
    fn bindings_to(&self, destination: &Destination) -> Vec<Binding>;

    /// Removes the names of the headers that no binding looks at.
    fn retain_routing_headers(&self, names: &mut Vec<&str>);

    /// Whether a message would arrive at the MQTT exchange.
    fn leads_to_mqtt(&self, address: &Address) -> bool;

    /// Returns when the change is durable and in effect on every node. Needs cluster version 4.
    ///
    /// A new exchange or binding counts against the account of the user `on_behalf_of`.
    async fn change_exchange(
        &self,
        on_behalf_of: Option<&str>,
        name: &ExchangeName,
        request: ExchangeRequest,
    ) -> Result<(), QueueError>;
}

/// A change to one exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExchangeRequest {
    /// Creates the exchange, or checks that it has these settings.
    Declare(ExchangeSettings),
    /// Deletes the exchange with the bindings from and to it.
    Delete {
        /// Refuse if a binding leads from it.
        if_unused: bool,
    },
    /// Adds a binding that leads to the exchange.
    Bind(Binding),
    /// Removes a binding that leads to the exchange.
    Unbind(Binding),
}

/// What an exchange is declared with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeSettings {
    /// How it matches its bindings.
    pub kind: ExchangeKind,
    /// The flag is only compared with later declarations. Every exchange is replicated and stored.
    pub is_durable: bool,
    /// The exchange is deleted when the last binding that leads from it is removed.
    pub is_auto_delete: bool,
    /// Clients cannot publish to it.
    pub is_internal: bool,
    /// The exchange that gets the messages that match none of this one's bindings.
    pub alternate: Option<ExchangeName>,
}

/// How an exchange matches its bindings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExchangeKind {
    /// The binding key equals the routing key.
    Direct,
    /// Every binding matches.
    Fanout,
    /// In the binding key, `*` matches one word and `#` any number of words.
    Topic,
    /// The binding's arguments match the message's headers.
    Headers,
}

/// An exchange and the number of its bindings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExchangeStatus {
    /// Its name.
    pub name: ExchangeName,
    /// What it was declared with.
    pub settings: ExchangeSettings,
    /// The bindings that lead from it.
    pub bindings: usize,
}

impl ExchangeSettings {
    /// A durable exchange without other flags.
    pub fn new(kind: ExchangeKind) -> Self {
        Self { kind, is_durable: true, is_auto_delete: false, is_internal: false, alternate: None }
    }

    /// The name of the first flag or argument that has another value in `other`.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        let fields = [
            ("type", self.kind != other.kind),
            ("durable", self.is_durable != other.is_durable),
            ("auto_delete", self.is_auto_delete != other.is_auto_delete),
            ("internal", self.is_internal != other.is_internal),
            (ALTERNATE_EXCHANGE, self.alternate != other.alternate),
        ];
        fields.into_iter().find(|(_, differs)| *differs).map(|(name, _)| name)
    }
}

impl ExchangeKind {
    /// The kind that has this name in AMQP.
    pub fn named(name: &str) -> Result<Self, QueueError> {
        let known = [Self::Direct, Self::Fanout, Self::Topic, Self::Headers];
        let found = known.into_iter().find(|kind| kind.name() == name);
        found.ok_or(QueueError::Unsupported("exchange types other than direct, fanout, topic and headers"))
    }

    /// Its name in AMQP.
    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
        }
    }
}

impl ExchangeStatus {
    /// Creates the status from its fields.
    pub fn new(name: ExchangeName, settings: ExchangeSettings, bindings: usize) -> Self {
        Self { name, settings, bindings }
    }
}
