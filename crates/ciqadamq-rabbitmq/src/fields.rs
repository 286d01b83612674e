//! Reads RabbitMQ's JSON. Errors name the place, and never quote a value, which might be a password.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use ciqadamq_api::json::{Json, Kind};
use ciqadamq_core::{QUEUE_NAME_BYTES_MAX, ResourcePermissions, TopicPermissions, decode_text, swap_mqtt_exchange};
use serde_json::Value;
use thiserror::Error;

/// The most JSON values in a part without a fixed shape, such as a queue's arguments or a policy. It also limits a
/// user's tags.
const VALUES_MAX: usize = 4096;

/// What is wrong with a definitions file or a request body, and where.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct InputError(pub(crate) String);

pub(crate) type Input<T> = Result<T, InputError>;

/// Windows tools add a byte order mark, and PowerShell redirects output as UTF-16. UTF-8 is not copied.
pub(crate) fn decode(bytes: &[u8]) -> Input<Cow<'_, str>> {
    decode_text(bytes).map_err(|lossy| encoding_error(&lossy))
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
    pub(crate) json: Json<'a>,
    /// The name of the list that holds the object, and its index there. `None` at the top level.
    place: Option<(&'static str, usize)>,
}

impl<'a> Fields<'a> {
    /// Checks that the text is one JSON object.
    pub(crate) fn parse(text: &'a str) -> Input<Self> {
        match Json::parse(text) {
            Ok(json) if json.kind() == Kind::Object => Ok(Self::new(json)),
            Ok(_) => Err(InputError("the top level must be a JSON object".into())),
            Err(error) => Err(InputError(format!("not valid JSON in UTF-8: {error}"))),
        }
    }

    pub(crate) fn new(json: Json<'a>) -> Self {
        Self { json, place: None }
    }

    pub(crate) fn row(json: Json<'a>, list: &'static str, index: usize) -> Self {
        Self { json, place: Some((list, index)) }
    }

    /// The name of the list that holds the object.
    pub(crate) fn list(self) -> Option<&'static str> {
        self.place.map(|(list, _)| list)
    }

    /// A missing field is `null`.
    pub(crate) fn get(self, key: &str) -> Json<'a> {
        self.json.get(key)
    }

    pub(crate) fn error(self, key: &str, problem: impl Display) -> InputError {
        InputError(match self.place {
            Some((list, index)) => format!("{list}[{index}].{key}: {problem}"),
            None => format!("{key}: {problem}"),
        })
    }

    /// Whether both objects have the same fields, in any order.
    pub(crate) fn equals(self, other: Self) -> bool {
        let trees = || self.json.to_value(VALUES_MAX).zip(other.json.to_value(VALUES_MAX));
        self.json.source() == other.json.source() || trees().is_some_and(|(own, other)| own == other)
    }

    /// A field without a fixed shape.
    pub(crate) fn tree(self, key: &str) -> Input<Value> {
        self.get(key).to_value(VALUES_MAX).ok_or_else(|| self.too_large(key))
    }

    pub(crate) fn optional_text(self, key: &str) -> Input<Option<Cow<'a, str>>> {
        match self.get(key) {
            value if value.is_null() => Ok(None),
            value => value.as_str().map(Some).ok_or_else(|| self.error(key, "must be a string")),
        }
    }

    pub(crate) fn text(self, key: &str) -> Input<Cow<'a, str>> {
        self.optional_text(key)?.ok_or_else(|| self.error(key, "is missing"))
    }

    /// A queue name or a binding key.
    pub(crate) fn short_text(self, key: &str) -> Input<Cow<'a, str>> {
        let text = Some(self.text(key)?).filter(|text| text.len() <= QUEUE_NAME_BYTES_MAX);
        text.ok_or_else(|| self.error(key, format!("is longer than {QUEUE_NAME_BYTES_MAX} bytes")))
    }

    /// A boolean. rabbitmqadmin v1 sends it as a string.
    pub(crate) fn flag(self, key: &str) -> Input<Option<bool>> {
        let value = self.get(key);
        if value.is_null() {
            return Ok(None);
        }
        let flag = value.as_bool().or_else(|| value.as_str()?.parse().ok());
        flag.map(Some).ok_or_else(|| self.error(key, "must be true or false"))
    }

    pub(crate) fn texts(self, key: &str) -> Input<impl Iterator<Item = Cow<'a, str>> + use<'a>> {
        let items = self.get(key).items().filter(|items| items.clone().all(|item| item.kind() == Kind::String));
        Ok(items.ok_or_else(|| self.error(key, "must be a list of strings"))?.filter_map(Json::as_str))
    }

    /// A user's tags: a list, or one string with commas.
    pub(crate) fn tags(self) -> Input<Option<Vec<String>>> {
        let value = self.get("tags");
        let tags: Vec<String> = match value.as_str() {
            None if value.is_null() => return Ok(None),
            Some(text) => text.split(',').filter_map(tag).take(VALUES_MAX + 1).collect(),
            None => self.texts("tags")?.filter_map(|text| tag(&text)).take(VALUES_MAX + 1).collect(),
        };
        if tags.len() > VALUES_MAX { Err(self.too_large("tags")) } else { Ok(Some(tags)) }
    }

    /// A user's limits.
    pub(crate) fn limits(self) -> Input<Option<BTreeMap<String, i64>>> {
        let given = self.tree("limits")?;
        if given.is_null() {
            return Ok(None);
        }
        let limit = |(name, value): (&str, &Value)| Some((name.to_owned(), value.as_i64()?));
        let limits = entries(&given).and_then(|all| all.into_iter().map(limit).collect());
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
            exchange: swap_mqtt_exchange(&self.text("exchange")?).into(),
            write: regex(self, "write")?,
            read: regex(self, "read")?,
        })
    }

    pub(crate) fn regex(self, key: &str) -> Input<String> {
        let regex = self.text(key)?;
        ciqadamq_core::Pattern::new(&regex).map_err(|problem| self.error(key, format!("invalid regex: {problem}")))?;
        Ok(regex.into())
    }

    fn too_large(self, key: &str) -> InputError {
        self.error(key, format!("may have at most {VALUES_MAX} values"))
    }
}

fn tag(text: &str) -> Option<String> {
    Some(text.trim()).filter(|tag| !tag.is_empty()).map(String::from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_byte_of_another_encoding_is_refused_with_its_place() {
        let error = decode(b"{\r\n  \"name\": \"M\xfcller\"\r\n}").unwrap_err();
        assert_eq!(error.0, "not valid JSON in UTF-8: invalid byte at line 2 column 13; save the file as UTF-8");
    }
}
