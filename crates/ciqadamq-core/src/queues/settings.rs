//! The settings of a queue, and RabbitMQ's queue arguments for them.

use serde::{Deserialize, Serialize};

use super::QueueError;

/// What a queue is declared with. The order of the fields is part of the formats of the session log and of backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSettings {
    /// The flag is only compared with later declarations. Every queue is replicated and stored.
    pub is_durable: bool,
    /// Only the declaring connection may use it, and it ends with that connection.
    pub is_exclusive: bool,
    /// The queue is deleted when its last consumer leaves.
    pub is_auto_delete: bool,
    /// `x-queue-type` is `quorum`. The flag is only compared with later declarations.
    pub is_quorum: bool,
    /// `x-message-ttl`
    pub message_ttl_millis: Option<u64>,
    /// `x-max-length`
    pub messages_max: Option<u64>,
    /// `x-max-length-bytes`
    pub bytes_max: Option<u64>,
    /// `x-overflow` is `reject-publish`. Otherwise a full queue drops its oldest message.
    pub rejects_publish: bool,
    /// `x-expires`: the queue is deleted when it has been unused for this long.
    pub expires_millis: Option<u64>,
    /// `x-delivery-limit`: a message that has come back more often than this is dropped.
    pub delivery_limit: Option<u64>,
}

/// The value of a queue argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueArgument<'a> {
    /// An integer.
    Number(i64),
    /// A string.
    Text(&'a str),
    /// A boolean.
    Flag(bool),
    /// Any other type.
    Other,
}

impl QueueSettings {
    /// Applies one queue argument. Unknown arguments are ignored, as are those that have no effect in this broker.
    ///
    /// It refuses the arguments for dead-lettering and priorities, which [`super::QueueDeclaration`] takes.
    pub fn set_argument(&mut self, name: &str, value: QueueArgument<'_>) -> Result<(), QueueError> {
        use QueueArgument::{Flag, Number, Text};
        let invalid = |expected: &str| QueueError::Invalid(format!("the argument '{name}' must be {expected}"));
        let number = |min: i64| match value {
            Number(number) if number >= min => Ok(Some(number.unsigned_abs())),
            _ => Err(invalid(&format!("an integer of at least {min}"))),
        };
        match (name, value) {
            ("x-message-ttl", _) => self.message_ttl_millis = number(0)?,
            ("x-max-length", _) => self.messages_max = number(0)?,
            ("x-max-length-bytes", _) => self.bytes_max = number(0)?,
            ("x-expires", _) => self.expires_millis = number(1)?,
            ("x-delivery-limit", Number(..0)) => self.delivery_limit = None,
            ("x-delivery-limit", _) => self.delivery_limit = number(0)?,
            ("x-queue-type", Text(kind @ ("classic" | "quorum"))) => self.is_quorum = kind == "quorum",
            ("x-queue-type", Text("stream")) => return Err(QueueError::Unsupported("streams")),
            ("x-queue-type", _) => return Err(invalid("classic or quorum")),
            ("x-overflow", Text(kind @ ("drop-head" | "reject-publish"))) => self.rejects_publish = kind != "drop-head",
            ("x-overflow", Text("reject-publish-dlx"))
            | ("x-dead-letter-exchange" | "x-dead-letter-routing-key", _) => {
                return Err(QueueError::Unsupported("dead-letter exchanges"));
            }
            ("x-overflow", _) => return Err(invalid("drop-head or reject-publish")),
            ("x-max-priority", Number(0)) | ("x-single-active-consumer", Flag(false)) => {}
            ("x-max-priority", _) => return Err(QueueError::Unsupported("priority queues")),
            ("x-single-active-consumer", _) => return Err(QueueError::Unsupported("single active consumers")),
            _ => {}
        }
        Ok(())
    }

    /// Completes a declaration without `x-queue-type` where the default type is `quorum`.
    ///
    /// As in RabbitMQ, a queue that is temporary in any way is classic. An existing classic queue stays so too.
    pub fn default_to_quorum(&mut self, existing: Option<&Self>) {
        let is_lasting = self.is_durable && !self.is_exclusive && !self.is_auto_delete;
        self.is_quorum = is_lasting && existing.is_none_or(|existing| existing.is_quorum);
    }

    /// The arguments that declare these settings.
    pub fn arguments(&self) -> Vec<(&'static str, QueueArgument<'static>)> {
        let mut arguments = vec![("x-queue-type", QueueArgument::Text(self.kind()))];
        arguments.extend(self.rejects_publish.then_some(("x-overflow", QueueArgument::Text("reject-publish"))));
        for (name, number) in self.numbers() {
            arguments.extend(number.map(|number| (name, QueueArgument::Number(number.try_into().unwrap_or(i64::MAX)))));
        }
        arguments
    }

    /// `classic` or `quorum`.
    pub fn kind(&self) -> &'static str {
        if self.is_quorum { "quorum" } else { "classic" }
    }

    /// The name of the first flag or argument that has another value in `other`.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        let flags = [
            ("durable", self.is_durable != other.is_durable),
            ("exclusive", self.is_exclusive != other.is_exclusive),
            ("auto_delete", self.is_auto_delete != other.is_auto_delete),
            ("x-queue-type", self.is_quorum != other.is_quorum),
            ("x-overflow", self.rejects_publish != other.rejects_publish),
        ];
        let numbers = self.numbers().into_iter().zip(other.numbers()).map(|(own, other)| (own.0, own != other));
        flags.into_iter().chain(numbers).find(|(_, differs)| *differs).map(|(name, _)| name)
    }

    fn numbers(&self) -> [(&'static str, Option<u64>); 5] {
        [
            ("x-message-ttl", self.message_ttl_millis),
            ("x-max-length", self.messages_max),
            ("x-max-length-bytes", self.bytes_max),
            ("x-expires", self.expires_millis),
            ("x-delivery-limit", self.delivery_limit),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_argument_is_kept_reported_and_compared() {
        for (name, value) in [
            ("x-queue-type", QueueArgument::Text("quorum")),
            ("x-overflow", QueueArgument::Text("reject-publish")),
            ("x-message-ttl", QueueArgument::Number(0)),
            ("x-max-length", QueueArgument::Number(5)),
            ("x-max-length-bytes", QueueArgument::Number(6)),
            ("x-expires", QueueArgument::Number(7)),
            ("x-delivery-limit", QueueArgument::Number(8)),
        ] {
            let mut settings = QueueSettings::default();
            assert_eq!(settings.set_argument(name, value), Ok(()));
            assert!(settings.arguments().contains(&(name, value)), "{name}");
            assert_eq!(settings.difference(&QueueSettings::default()), Some(name));
            let invalid = if name == "x-delivery-limit" { QueueArgument::Other } else { QueueArgument::Number(-2) };
            assert!(matches!(settings.set_argument(name, invalid), Err(QueueError::Invalid(_))));
        }
    }

    #[test]
    fn an_argument_that_would_change_deliveries_is_refused_by_name() {
        let mut settings = QueueSettings::default();
        assert_eq!(settings.set_argument("x-queue-mode", QueueArgument::Text("lazy")), Ok(()));
        let refusal = settings.set_argument("x-dead-letter-exchange", QueueArgument::Text(""));
        assert_eq!(refusal, Err(QueueError::Unsupported("dead-letter exchanges")));
        assert_eq!(settings, QueueSettings::default());
    }
}
