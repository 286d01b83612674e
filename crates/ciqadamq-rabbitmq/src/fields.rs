//! Reads RabbitMQ's JSON. Errors name the place, and never quote a value, which might be a password.

use std::collections::BTreeMap;
use std::fmt::Display;

use ciqadamq_core::{QUEUE_NAME_BYTES_MAX, ResourcePermissions, TopicPermissions, decode_text, swap_mqtt_exchange};
use serde_json::Value;
use thiserror::Error;

/// What is wrong with a definitions file or a request body, and where.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct InputError(pub(crate) String);

pub(crate) type Input<T> = Result<T, InputError>;

/// Parses one JSON object. Windows tools add a byte order mark, and PowerShell redirects output as UTF-16.
pub(crate) fn parse(bytes: &[u8]) -> Input<Value> {
    let text = decode_text(bytes).map_err(|lossy| encoding_error(&lossy))?;
    match serde_json::from_str(&text) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err(InputError("the top level must be a JSON object".into())),
        Err(error) => Err(InputError(format!("not valid JSON in UTF-8: {error}"))),
    }
}

/// Names the place of the first replacement character.
fn encoding_error(lossy: &str) -> InputError {
    let before = lossy.split_once(char::REPLACEMENT_CHARACTER).map_or(lossy, |(before, _)| before);
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|&character| character != '\n').count() + 1;
    InputError(format!("not valid JSON in UTF-8: invalid byte at line {line} column {column}; save the file as UTF-8"))
}

/// The entries of a map, which Erlang writes as an object or as a list of pairs. A missing map is empty.
pub(crate) fn entries(map: &Value) -> Option<Vec<(&str, &Value)>> {
    match map {
        Value::Null => Some(Vec::new()),
        Value::Object(map) => Some(map.iter().map(|(name, value)| (name.as_str(), value)).collect()),
        Value::Array(pairs) => pairs.iter().map(|pair| Some((pair[0].as_str()?, &pair[1]))).collect(),
        _ => None,
    }
}

/// A JSON object and its position in the document. Unknown fields are ignored, as RabbitMQ ignores them.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a> {
    pub(crate) value: &'a Value,
    /// The name of the list that holds the object, and its index there. `None` at the top level.
    place: Option<(&'static str, usize)>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(value: &'a Value) -> Self {
        Self { value, place: None }
    }

    pub(crate) fn error(self, key: &str, problem: impl Display) -> InputError {
        InputError(match self.place {
            Some((list, index)) => format!("{list}[{index}].{key}: {problem}"),
            None => format!("{key}: {problem}"),
        })
    }

    pub(crate) fn optional_text(self, key: &str) -> Input<Option<&'a str>> {
        match &self.value[key] {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text)),
            _ => Err(self.error(key, "must be a string")),
        }
    }

    pub(crate) fn text(self, key: &str) -> Input<&'a str> {
        self.optional_text(key)?.ok_or_else(|| self.error(key, "is missing"))
    }

    /// A queue name or a binding key.
    pub(crate) fn short_text(self, key: &str) -> Input<&'a str> {
        let text = Some(self.text(key)?).filter(|text| text.len() <= QUEUE_NAME_BYTES_MAX);
        text.ok_or_else(|| self.error(key, format!("is longer than {QUEUE_NAME_BYTES_MAX} bytes")))
    }

    /// A boolean. rabbitmqadmin v1 sends it as a string.
    pub(crate) fn flag(self, key: &str) -> Input<Option<bool>> {
        let flag = match &self.value[key] {
            Value::Null => return Ok(None),
            Value::String(text) => text.parse().ok(),
            other => other.as_bool(),
        };
        flag.map(Some).ok_or_else(|| self.error(key, "must be true or false"))
    }

    pub(crate) fn texts(self, key: &str) -> Input<Vec<&'a str>> {
        let texts = self.value[key].as_array().and_then(|list| list.iter().map(Value::as_str).collect());
        texts.ok_or_else(|| self.error(key, "must be a list of strings"))
    }

    /// A list of objects. A missing list is empty.
    pub(crate) fn rows(self, key: &'static str) -> Input<Vec<Self>> {
        let row = |(index, value): (usize, &'a Value)| match value {
            Value::Object(_) => Ok(Self { value, place: Some((key, index)) }),
            _ => Err(InputError(format!("{key}[{index}]: must be an object"))),
        };
        match &self.value[key] {
            Value::Null => Ok(Vec::new()),
            Value::Array(rows) => rows.iter().enumerate().map(row).collect(),
            _ => Err(self.error(key, "must be a list")),
        }
    }

    /// A user's tags: a list, or one string with commas.
    pub(crate) fn tags(self) -> Input<Option<Vec<String>>> {
        let tags = match &self.value["tags"] {
            Value::Null => return Ok(None),
            Value::String(text) => text.split(',').collect(),
            _ => self.texts("tags")?,
        };
        Ok(Some(tags.into_iter().map(str::trim).filter(|tag| !tag.is_empty()).map(String::from).collect()))
    }

    /// A user's limits. Erlang writes a map as an object or as a list of pairs.
    pub(crate) fn limits(self) -> Input<Option<BTreeMap<String, i64>>> {
        let limit = |name: Option<&str>, value: &Value| Some((name?.to_owned(), value.as_i64()?));
        let limits = match &self.value["limits"] {
            Value::Null => return Ok(None),
            Value::Object(map) => map.iter().map(|(name, value)| limit(Some(name), value)).collect(),
            Value::Array(pairs) => pairs.iter().map(|pair| limit(pair[0].as_str(), &pair[1])).collect(),
            _ => None,
        };
        limits.map(Some).ok_or_else(|| self.error("limits", "must be an object with whole numbers"))
    }

    /// A `permissions` row. `regex` reads one field.
    pub(crate) fn resources(self, mut regex: impl FnMut(Self, &str) -> Input<String>) -> Input<ResourcePermissions> {
        Ok(ResourcePermissions {
            configure: regex(self, "configure")?,
            write: regex(self, "write")?,
            read: regex(self, "read")?,
        })
    }

    /// A `topic_permissions` row.
    pub(crate) fn topics(self, mut regex: impl FnMut(Self, &str) -> Input<String>) -> Input<TopicPermissions> {
        Ok(TopicPermissions {
            exchange: swap_mqtt_exchange(self.text("exchange")?).into(),
            write: regex(self, "write")?,
            read: regex(self, "read")?,
        })
    }

    pub(crate) fn regex(self, key: &str) -> Input<String> {
        let regex = self.text(key)?;
        ciqadamq_core::Pattern::new(regex).map_err(|problem| self.error(key, format!("invalid regex: {problem}")))?;
        Ok(regex.into())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_byte_of_another_encoding_is_refused_with_its_place() {
        let error = parse(b"{\r\n  \"name\": \"M\xfcller\"\r\n}").unwrap_err();
        assert_eq!(error.0, "not valid JSON in UTF-8: invalid byte at line 2 column 13; save the file as UTF-8");
    }
}
