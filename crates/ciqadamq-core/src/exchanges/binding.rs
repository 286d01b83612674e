//! Bindings, and the parts of a message that they look at.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ExchangeName;
use crate::{QUEUE_NAME_BYTES_MAX, QueueError};

/// The most bytes of a binding's arguments: their names, and their values as JSON.
pub(crate) const BINDING_ARGUMENTS_BYTES_MAX: usize = 1024;
const ARGUMENTS_MAX: usize = 32;
const MATCH_ARGUMENT: &str = "x-match";
const VOID: &str = "null";

/// The headers of a message, or the arguments of a binding.
pub type Headers = BTreeMap<Box<str>, HeaderValue>;

/// A value as JSON, so that integers of different widths are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HeaderValue(Box<str>);

/// Selects the messages of an exchange for a [`Destination`]. Bindings that differ in any field exist side by side.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Binding {
    /// The exchange.
    pub source: ExchangeName,
    /// The binding key.
    pub key: Box<str>,
    /// The arguments, which only a headers exchange uses.
    pub arguments: Headers,
}

/// What a binding leads to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Destination {
    /// The queue with this name.
    Queue(Box<str>),
    /// Another exchange.
    Exchange(ExchangeName),
}

/// The parts of a message that decide its route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The first exchange.
    pub exchange: ExchangeName,
    /// The routing key.
    pub key: Box<str>,
    /// The headers that bindings look at.
    pub headers: Headers,
}

/// The meaning of `x-match`.
struct Mode {
    needs_all: bool,
    /// Arguments that start with `x-` count too.
    includes_extensions: bool,
}

impl HeaderValue {
    /// A binding's value. `null` matches every value of its header.
    pub fn new(value: &Value) -> Self {
        Self(value.to_string().into())
    }

    /// A message's value. A value that is too long for any binding is replaced by `null`, which only shows that the
    /// header exists.
    pub fn of_message(value: &Value) -> Self {
        Some(Self::new(value)).filter(|own| own.0.len() <= BINDING_ARGUMENTS_BYTES_MAX).unwrap_or(Self(VOID.into()))
    }

    /// The value.
    pub fn to_json(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }
}

impl Binding {
    /// A binding to the MQTT exchange without arguments.
    pub fn to_mqtt(key: &str) -> Self {
        Self { source: ExchangeName::Mqtt, key: key.into(), arguments: Headers::new() }
    }

    /// Whether this is a binding to the MQTT exchange without arguments, as [`Self::to_mqtt`] makes it. Only such a
    /// binding exists before cluster version 4.
    pub fn is_plain(&self) -> bool {
        self.source == ExchangeName::Mqtt && self.arguments.is_empty()
    }

    /// Checks the source, the sizes and `x-match`.
    pub fn validate(&self) -> Result<(), QueueError> {
        let bytes: usize = self.arguments.iter().map(|(name, value)| name.len() + value.0.len()).sum();
        if self.source == ExchangeName::Default {
            return Err(QueueError::Denied("the default exchange takes no bindings".into()));
        }
        if self.key.len() > QUEUE_NAME_BYTES_MAX {
            return Err(QueueError::Invalid(format!("a binding key may have {QUEUE_NAME_BYTES_MAX} bytes")));
        }
        if self.arguments.len() > ARGUMENTS_MAX || bytes > BINDING_ARGUMENTS_BYTES_MAX {
            let limits = format!("{ARGUMENTS_MAX} arguments of {BINDING_ARGUMENTS_BYTES_MAX} bytes in all");
            return Err(QueueError::Invalid(format!("a binding may have {limits}")));
        }
        let invalid = || QueueError::Invalid("x-match must be all, any, all-with-x or any-with-x".into());
        self.mode().map(drop).ok_or_else(invalid)
    }

    /// The arguments as a JSON object.
    pub fn arguments_json(&self) -> Value {
        self.arguments.iter().map(|(name, value)| (&**name, value.to_json())).collect()
    }

    /// Whether a headers exchange passes a message with these headers.
    pub fn matches_headers(&self, headers: &Headers) -> bool {
        let Some(mode) = self.mode() else { return false };
        let counts = |name: &str| name != MATCH_ARGUMENT && (mode.includes_extensions || !name.starts_with("x-"));
        let wanted = self.arguments.iter().filter(|(name, _)| counts(name));
        let mut verdicts =
            wanted.map(|(name, value)| headers.get(name).is_some_and(|found| found == value || *value.0 == *VOID));
        if mode.needs_all { verdicts.all(|is_met| is_met) } else { verdicts.any(|is_met| is_met) }
    }

    fn mode(&self) -> Option<Mode> {
        let (needs_all, includes_extensions) = match self.arguments.get(MATCH_ARGUMENT).map(|value| &*value.0) {
            None | Some(r#""all""#) => (true, false),
            Some(r#""any""#) => (false, false),
            Some(r#""all-with-x""#) => (true, true),
            Some(r#""any-with-x""#) => (false, true),
            Some(_) => return None,
        };
        Some(Mode { needs_all, includes_extensions })
    }
}

impl Destination {
    /// The name that clients use.
    pub fn name(&self) -> &str {
        match self {
            Self::Queue(name) => name,
            Self::Exchange(name) => name.as_str(),
        }
    }

    /// `queue` or `exchange`.
    pub fn kind(&self) -> &'static str {
        if matches!(self, Self::Queue(_)) { "queue" } else { "exchange" }
    }
}

impl Address {
    /// An address without headers.
    pub fn new(exchange: ExchangeName, key: &str) -> Self {
        Self { exchange, key: key.into(), headers: Headers::new() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn headers(object: &Value) -> Headers {
        let entries = object.as_object().unwrap().iter();
        entries.map(|(name, value)| (name.as_str().into(), HeaderValue::new(value))).collect()
    }

    fn binding(arguments: &Value) -> Binding {
        Binding { arguments: headers(arguments), ..Binding::to_mqtt("") }
    }

    #[test]
    fn arguments_match_headers_as_x_match_says() {
        let message = headers(&json!({"a": 1, "b": "two", "x-c": true}));
        for (arguments, matches) in [
            (json!({}), true),
            (json!({"x-match": "any"}), false),
            (json!({"a": 1, "b": "two"}), true),
            (json!({"a": 1, "b": "three"}), false),
            (json!({"a": "1"}), false),
            (json!({"a": null}), true),
            (json!({"d": null}), false),
            (json!({"x-match": "any", "a": 1, "b": "three"}), true),
            (json!({"x-match": "all", "x-c": false}), true),
            (json!({"x-match": "any", "x-c": true}), false),
            (json!({"x-match": "all-with-x", "x-c": false}), false),
            (json!({"x-match": "any-with-x", "x-c": true}), true),
        ] {
            assert_eq!(binding(&arguments).matches_headers(&message), matches, "{arguments}");
        }
    }

    #[test]
    fn an_unknown_mode_and_large_arguments_are_invalid() {
        let many: Value = (0..=ARGUMENTS_MAX).map(|number| (number.to_string(), 0)).collect();
        for arguments in [json!({"x-match": "some"}), json!({"a": "a".repeat(BINDING_ARGUMENTS_BYTES_MAX)}), many] {
            assert!(matches!(binding(&arguments).validate(), Err(QueueError::Invalid(_))), "{arguments}");
        }
    }
}
