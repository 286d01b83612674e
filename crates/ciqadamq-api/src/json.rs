//! Reads a JSON document in place.
//!
//! A `serde_json::Value` takes 20 to 80 times the size of its text, so a body of 4 MB could exhaust a node's memory.
//! A [`Json`] is only a slice of the text. Its reader takes one field or item at a time, and keeps what it needs.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Number, Value};

/// The text of one valid JSON value. It has no `Debug`, because the text may hold a password.
#[derive(Clone, Copy)]
pub struct Json<'a>(&'a str);

/// The type of a JSON value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl<'a> Json<'a> {
    pub const NULL: Self = Self("null");

    /// Checks the whole text, with the errors that a `Value` would give.
    pub fn parse(text: &'a str) -> serde_json::Result<Self> {
        serde_json::from_str::<Count>(text)?;
        Ok(Self(text.trim_ascii()))
    }

    /// Like [`Self::parse`], for values that follow each other, as in JSON Lines. Each comes with the offset of its end.
    pub fn parse_each(text: &'a str) -> impl Iterator<Item = serde_json::Result<(Self, usize)>> {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<Count>();
        std::iter::from_fn(move || {
            let start = values.byte_offset();
            let checked = values.next()?;
            let end = values.byte_offset();
            Some(checked.map(|_| (Self(text[start..end].trim_ascii()), end)))
        })
    }

    pub fn kind(self) -> Kind {
        match self.0.as_bytes().first() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b't' | b'f') => Kind::Boolean,
            Some(b'n') => Kind::Null,
            _ => Kind::Number,
        }
    }

    pub fn is_null(self) -> bool {
        self.kind() == Kind::Null
    }

    /// The value as it was written.
    pub fn source(self) -> &'a str {
        self.0
    }

    pub fn as_bool(self) -> Option<bool> {
        self.0.parse().ok()
    }

    pub fn as_number(self) -> Option<Number> {
        (self.kind() == Kind::Number).then(|| self.0.parse().ok())?
    }

    /// A string is copied only if it has an escape.
    pub fn as_str(self) -> Option<Cow<'a, str>> {
        let content = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if content.contains('\\') { serde_json::from_str(self.0).ok().map(Cow::Owned) } else { Some(content.into()) }
    }

    /// Whether the value is this string.
    pub fn is(self, text: &str) -> bool {
        self.as_str().is_some_and(|own| own == text)
    }

    /// The items of an array.
    pub fn items(self) -> Option<impl Iterator<Item = Self> + Clone> {
        self.0.strip_prefix('[').map(Members)
    }

    /// The fields of an object in their written order, including repeated keys.
    pub fn fields(self) -> Option<impl Iterator<Item = (Cow<'a, str>, Self)>> {
        let mut members = Members(self.0.strip_prefix('{')?);
        Some(std::iter::from_fn(move || Some((members.next()?.as_str()?, members.next()?))))
    }

    /// The last field with this key. Each call reads through the whole object.
    pub fn find(self, key: &str) -> Option<Self> {
        self.fields()?.filter(|(own, _)| own == key).last().map(|(_, value)| value)
    }

    /// Like [`Self::find`], with `null` for a missing field.
    pub fn get(self, key: &str) -> Self {
        self.find(key).unwrap_or(Self::NULL)
    }

    /// Builds a tree, for a part that has no fixed shape. `None` if it consists of more than `values_max` values, each
    /// of which can take 330 bytes.
    pub fn to_value(self, values_max: usize) -> Option<Value> {
        let Count(values) = serde_json::from_str(self.0).ok()?;
        (values <= values_max).then(|| serde_json::from_str(self.0).ok())?
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::String => "a string",
            Self::Array => "an array",
            Self::Object => "an object",
        })
    }
}

/// The unread part of an array or an object. An object yields its keys and its values in turn.
#[derive(Clone)]
struct Members<'a>(&'a str);

impl<'a> Iterator for Members<'a> {
    type Item = Json<'a>;

    fn next(&mut self) -> Option<Json<'a>> {
        let rest = self.0.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        if rest.starts_with([']', '}']) {
            return None;
        }
        // The text is valid, so this does not fail.
        let member = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(rest)).ok()?.get();
        self.0 = &rest[member.len()..];
        Some(Json(member))
    }
}

/// The number of values in a document. Unlike `IgnoredAny`, it makes the parser check numbers, escapes and the depth.
struct Count(usize);

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(1))
    }
}

impl<'de> Visitor<'de> for Count {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Self(values)) = items.next_element()? {
            self.0 += values;
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((Self(_), Self(values))) = fields.next_entry()? {
            self.0 += values;
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Builds the tree through the methods that readers use.
    fn walk(json: Json<'_>) -> Value {
        match json.kind() {
            Kind::Null => Value::Null,
            Kind::Boolean => json.as_bool().unwrap().into(),
            Kind::Number => json.as_number().unwrap().into(),
            Kind::String => json.as_str().unwrap().into(),
            Kind::Array => json.items().unwrap().map(walk).collect(),
            Kind::Object => json.fields().unwrap().map(|(key, _)| (key.clone(), walk(json.get(&key)))).collect(),
        }
    }

    #[test]
    fn a_document_reads_as_its_tree_does() {
        for text in [
            "null",
            " -1.5e3 ",
            "[]",
            "{ }",
            r#"[1,true,false,null,"",[[]],{"":{}},18446744073709551615]"#,
            "\r\n{\t\"a\" :\n[ 1 , \"],:}\" ] ,\"b\":\"\\\"\\\\\" }\n",
            r#"{"a":1,"\u0061":"\ud83d\ude00 é","b":{"a":2}}"#,
        ] {
            assert_eq!(walk(Json::parse(text).unwrap()), serde_json::from_str::<Value>(text).unwrap(), "{text}");
        }
    }

    #[test]
    fn an_invalid_document_has_the_error_of_its_tree() {
        for text in ["", "{", "[1,]", "{} {}", r#"["\ud800"]"#, "[1e999]", "{1:2}", &"[".repeat(200)] {
            let expected = serde_json::from_str::<Value>(text).unwrap_err();
            assert_eq!(Json::parse(text).err().unwrap().to_string(), expected.to_string());
        }
    }

    #[test]
    fn a_tree_is_built_only_up_to_its_limit() {
        let json = Json::parse(r#"{"a":[1,2],"b":null}"#).unwrap();
        assert_eq!(json.to_value(5), Some(walk(json)));
        assert_eq!(json.to_value(4), None);
    }
}
