//! The names of exchanges.
//!
//! Nothing stored contains the configured name of the MQTT exchange, so applying a log does not depend on it.

use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::{ExchangeKind, ExchangeSettings};
use crate::{MQTT_EXCHANGE, QUEUE_NAME_BYTES_MAX, QueueError};

/// RabbitMQ's name for the default exchange in permissions and in paths.
const DEFAULT_RESOURCE: &str = "amq.default";
const RESERVED_PREFIX: &str = "amq.";
/// `amq.topic` is one of these only while the MQTT exchange has another name.
const BUILT_IN: [(&str, ExchangeKind); 5] = [
    ("amq.direct", ExchangeKind::Direct),
    ("amq.fanout", ExchangeKind::Fanout),
    ("amq.headers", ExchangeKind::Headers),
    ("amq.match", ExchangeKind::Headers),
    (MQTT_EXCHANGE, ExchangeKind::Topic),
];

static CONFIGURED: OnceLock<Box<str>> = OnceLock::new();

/// Identifies an exchange.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExchangeName {
    /// The default exchange, whose routing keys are the names of queues.
    Default,
    /// The topic exchange that MQTT clients use.
    Mqtt,
    /// Any other exchange.
    Named(Box<str>),
}

/// Whether the MQTT exchange can have this name.
pub fn check_mqtt_exchange(name: &str) -> Result<(), QueueError> {
    let is_free = name == MQTT_EXCHANGE || !name.starts_with(RESERVED_PREFIX);
    if is_free && (1..=QUEUE_NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0') {
        return Ok(());
    }
    Err(QueueError::Invalid(format!(
        "must be {MQTT_EXCHANGE}, or a name of 1 to {QUEUE_NAME_BYTES_MAX} bytes that does not start with {RESERVED_PREFIX}"
    )))
}

/// Names the MQTT exchange for this process. Only the first call has an effect, and it must precede every login.
pub fn set_mqtt_exchange(name: &str) {
    CONFIGURED.get_or_init(|| name.into());
}

/// The name of the MQTT exchange. The default is [`MQTT_EXCHANGE`].
pub fn mqtt_exchange() -> &'static str {
    CONFIGURED.get().map_or(MQTT_EXCHANGE, |name| name)
}

/// Converts between an exchange's name and the name of its row in [`crate::Profile::topics`], in either direction.
pub fn swap_mqtt_exchange(name: &str) -> &str {
    match name {
        MQTT_EXCHANGE => mqtt_exchange(),
        _ if name == mqtt_exchange() => MQTT_EXCHANGE,
        _ => name,
    }
}

impl ExchangeName {
    /// The exchange that a client means by this name.
    pub fn new(name: &str) -> Self {
        match name {
            "" => Self::Default,
            _ if name == mqtt_exchange() => Self::Mqtt,
            _ => Self::Named(name.into()),
        }
    }

    /// The inverse of [`Self::resource`].
    pub fn from_resource(name: &str) -> Self {
        if name == DEFAULT_RESOURCE { Self::Default } else { Self::new(name) }
    }

    /// The exchanges that exist without a declaration.
    pub fn all_built_in() -> impl Iterator<Item = Self> {
        [Self::Default, Self::Mqtt].into_iter().chain(BUILT_IN.map(|(name, _)| Self::Named(name.into())))
    }

    /// The name that clients use.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Default => "",
            Self::Mqtt => mqtt_exchange(),
            Self::Named(name) => name,
        }
    }

    /// The name in permissions and in paths, which is never empty.
    pub fn resource(&self) -> &str {
        if *self == Self::Default { DEFAULT_RESOURCE } else { self.as_str() }
    }

    /// The settings of an exchange that exists without a declaration.
    pub fn built_in(&self) -> Option<ExchangeSettings> {
        let kind = match self {
            Self::Default => ExchangeKind::Direct,
            Self::Mqtt => ExchangeKind::Topic,
            Self::Named(name) => BUILT_IN.into_iter().find(|(known, _)| **known == **name)?.1,
        };
        Some(ExchangeSettings::new(kind))
    }

    /// Whether clients can neither create nor delete it.
    pub fn is_reserved(&self) -> bool {
        !matches!(self, Self::Named(name) if !name.starts_with(RESERVED_PREFIX))
    }
}
