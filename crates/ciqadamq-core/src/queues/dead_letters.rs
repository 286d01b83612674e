//! Dead-lettering: where a queue sends the messages that it gives up, and the history that such a message carries.
//!
//! The order of fields and variants is part of the formats of the session log and of backups.

use serde::{Deserialize, Serialize};

use super::options::PRIORITY_ARGUMENT;
use super::{QueueArgument, QueueError, QueueOptions, QueueRequest, QueueSettings, StoredMessage};
use crate::{Address, ExchangeName, QUEUE_NAME_BYTES_MAX, names_event};

const EXCHANGE_ARGUMENT: &str = "x-dead-letter-exchange";
const KEY_ARGUMENT: &str = "x-dead-letter-routing-key";

/// The complete declaration of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueDeclaration {
    /// The flags and the limits.
    pub settings: QueueSettings,
    /// Needs cluster version 4.
    pub dead_lettering: Option<DeadLettering>,
    /// Needs cluster version 5, which encodes it apart from the other fields.
    #[serde(skip)]
    pub options: QueueOptions,
}

/// Where a queue sends rejected, expired and overflowing messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLettering {
    /// `x-dead-letter-exchange`. It need not exist.
    pub exchange: ExchangeName,
    /// `x-dead-letter-routing-key`. Without it, a message keeps its key.
    pub key: Option<Box<str>>,
}

/// Why a queue gave up a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeathReason {
    /// A consumer rejected it without requeueing.
    Rejected,
    /// Its time ran out.
    Expired,
    /// The queue was over its length limit.
    Overflowed,
    /// It came back more often than `x-delivery-limit` allows.
    DeliveryLimit,
}

/// An entry of `x-death`: all the times that one queue gave up a message for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Death {
    /// The queue.
    pub queue: Box<str>,
    /// The reason.
    pub reason: DeathReason,
    /// How often it happened.
    pub count: u64,
    /// When it first happened, in Unix milliseconds.
    pub at: i64,
    /// The exchange that the message had been sent to then.
    pub exchange: ExchangeName,
    /// Its routing key then.
    pub key: Box<str>,
    /// The message had no earlier death.
    pub is_first: bool,
}

/// How a message has reached its queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The message left the MQTT exchange, and then passed another exchange, whose bindings the ACL has not checked.
    pub is_relayed: bool,
    /// For a dead letter: the exchange and the routing key that its last queue sent it to.
    pub readdressed: Option<(ExchangeName, Box<str>)>,
    /// The entries of `x-death`, the latest first.
    pub deaths: Vec<Death>,
    /// The key with which it last entered the MQTT exchange as a dead letter. A reader needs the right to this key, in
    /// place of the one that it was published with.
    pub mqtt_key: Option<Box<str>>,
}

/// Reads the part of a stored message that only the AMQP plugin understands. `M` is the engine's type of an MQTT message.
pub trait AnnexReader<M>: Send + Sync {
    /// The address to which the message was published, with all its headers, and the message's priority.
    fn origin(&self, message: &StoredMessage<M>) -> (Address, u8);

    /// The message's dead letter as MQTT subscribers get it. `None` if this routing key is not a valid topic.
    fn to_mqtt(&self, message: StoredMessage<M>, key: &str) -> Option<M>;

    /// The annex of a message with a list, as if it had been published with this user's routing key.
    fn annex_of_user(&self, annex: &[u8], userid: &str) -> Vec<u8>;
}

impl QueueDeclaration {
    /// Reads queue arguments. Unknown arguments are ignored, as are those that have no effect in this broker.
    pub fn from_arguments<'a>(
        arguments: impl IntoIterator<Item = (&'a str, QueueArgument<'a>)>,
    ) -> Result<Self, QueueError> {
        let mut settings = QueueSettings::default();
        let mut options = QueueOptions::default();
        let mut exchange = None;
        let mut key = None;
        for (name, value) in arguments {
            options.set_argument(name, value)?;
            match (name, value) {
                (PRIORITY_ARGUMENT, _) => {}
                (EXCHANGE_ARGUMENT, _) => exchange = Some(ExchangeName::new(short_text(name, value)?)),
                (KEY_ARGUMENT, _) => key = Some(short_text(name, value)?.into()),
                ("x-overflow", QueueArgument::Text("reject-publish-dlx")) => {
                    return Err(QueueError::Unsupported("queues with x-overflow = reject-publish-dlx"));
                }
                _ => settings.set_argument(name, value)?,
            }
        }
        let dead_lettering = match exchange {
            Some(exchange) => Some(DeadLettering { exchange, key }),
            None if key.is_some() => {
                return Err(QueueError::Invalid(format!("the argument '{KEY_ARGUMENT}' needs '{EXCHANGE_ARGUMENT}'")));
            }
            None => None,
        };
        Ok(Self { settings, dead_lettering, options })
    }

    /// Joins the two parts.
    pub fn new(settings: QueueSettings, dead_lettering: Option<DeadLettering>) -> Self {
        Self { settings, dead_lettering, options: QueueOptions::default() }
    }

    /// Replaces its options.
    #[must_use]
    pub fn with_options(self, options: QueueOptions) -> Self {
        Self { options, ..self }
    }

    /// The request of the lowest cluster version that declares this.
    pub fn into_request(self) -> QueueRequest {
        let is_for_mqtt = self.dead_lettering.as_ref().is_some_and(|target| target.exchange == ExchangeName::Mqtt);
        if self.options != QueueOptions::default() || is_for_mqtt {
            return QueueRequest::DeclareFully(self.settings, self.dead_lettering.map(Box::new), self.options);
        }
        match self.dead_lettering {
            Some(_) => QueueRequest::DeclareWith(Box::new(self)),
            None => QueueRequest::Declare(self.settings),
        }
    }

    /// The arguments that declare this.
    pub fn arguments(&self) -> Vec<(&'static str, QueueArgument<'_>)> {
        let mut arguments = self.settings.arguments();
        arguments.extend(self.options.arguments());
        if let Some(DeadLettering { exchange, key }) = &self.dead_lettering {
            arguments.push((EXCHANGE_ARGUMENT, QueueArgument::Text(exchange.as_str())));
            arguments.extend(key.as_deref().map(|key| (KEY_ARGUMENT, QueueArgument::Text(key))));
        }
        arguments
    }

    /// The dead-letter routing key, if it would make dead letters look like events. Only a superuser may declare that.
    pub fn event_key(&self) -> Option<&str> {
        self.dead_lettering.as_ref()?.key.as_deref().filter(|key| names_event(key))
    }

    /// The name of the first flag or argument that has another value in `other`.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        if self.options.priority_max != other.options.priority_max {
            return Some(PRIORITY_ARGUMENT);
        }
        self.settings.difference(&other.settings).or(match (&self.dead_lettering, &other.dead_lettering) {
            (own, other) if own == other => None,
            (Some(own), Some(other)) if own.exchange == other.exchange => Some(KEY_ARGUMENT),
            _ => Some(EXCHANGE_ARGUMENT),
        })
    }
}

impl DeathReason {
    /// Its name in `x-death`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::Overflowed => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
        }
    }
}

fn short_text<'a>(name: &str, value: QueueArgument<'a>) -> Result<&'a str, QueueError> {
    match value {
        QueueArgument::Text(text) if text.len() <= QUEUE_NAME_BYTES_MAX && !text.contains('\0') => Ok(text),
        _ => Err(QueueError::Invalid(format!(
            "the argument '{name}' must be a string of at most {QUEUE_NAME_BYTES_MAX} bytes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::QueueArgument::{Number, Text};
    use super::*;

    #[test]
    fn dead_letter_arguments_are_kept_reported_and_compared() {
        let arguments = [(KEY_ARGUMENT, Text("dead")), (EXCHANGE_ARGUMENT, Text(""))];
        let declaration = QueueDeclaration::from_arguments(arguments).unwrap();
        assert!(arguments.iter().all(|argument| declaration.arguments().contains(argument)));
        let without_key = QueueDeclaration::from_arguments([arguments[1]]).unwrap();
        assert_eq!(declaration.difference(&without_key), Some(KEY_ARGUMENT));
        assert_eq!(declaration.difference(&QueueDeclaration::default()), Some(EXCHANGE_ARGUMENT));
        for invalid in [arguments[0], (EXCHANGE_ARGUMENT, Number(1))] {
            assert!(matches!(QueueDeclaration::from_arguments([invalid]), Err(QueueError::Invalid(_))));
        }
    }
}
