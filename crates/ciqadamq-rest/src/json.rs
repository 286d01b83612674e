//! Strict parsing of a JSON object. It refuses duplicate keys and unknown keys, and every error names its field. A field
//! with the value `null` counts as left out, because many serialisers write that for an unset option.
//!
//! serde's derive would take an array for a struct, and its messages quote the value they complain about, which may be a
//! password.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ciqadamq_api::json::{Json, Kind};
use zeroize::Zeroizing;

use crate::error::ApiError;

/// How much of an unknown key is quoted back.
const QUOTED_CHARS_MAX: usize = 64;
/// The most fields in one object. No route knows more than a dozen, but any further ones may be `null`.
const FIELDS_MAX: usize = 1000;

/// A string of an array, and its position there.
pub(crate) type Placed<'a> = (Cow<'a, str>, usize);

/// A body that has arrived. Passwords pass through it, so it is wiped when it is dropped.
pub(crate) struct JsonBody(pub(crate) Zeroizing<Vec<u8>>);

/// The fields of an object that were not taken yet. They stay in the body until a handler takes them.
pub(crate) struct Object<'a> {
    fields: BTreeMap<Cow<'a, str>, Json<'a>>,
    /// The prefix of field names in errors, such as `user.` for a nested object.
    path: String,
    /// The keys that the handler has requested.
    known: Vec<&'static str>,
}

impl JsonBody {
    /// Reads the whole body as one object.
    pub(crate) fn object(&self) -> Result<Object<'_>, ApiError> {
        parse_object(&self.0)
    }

    /// Frees a body that has no secret, without the time that wiping megabytes takes.
    pub(crate) fn discard(mut self) {
        drop(std::mem::take(&mut *self.0));
    }
}

pub(crate) fn parse_object(bytes: &[u8]) -> Result<Object<'_>, ApiError> {
    if bytes.starts_with(b"\xef\xbb\xbf") {
        return Err(ApiError::bad_request("the body begins with a byte order mark; send UTF-8 without one"));
    }
    let text = std::str::from_utf8(bytes)
        .map_err(|e| ApiError::bad_request(format!("the body is not UTF-8 at byte {}", e.valid_up_to())))?;
    if text.trim_ascii().is_empty() {
        return Err(ApiError::bad_request("the body is empty; send a JSON object"));
    }
    let body = Json::parse(text).map_err(|e| ApiError::bad_request(format!("the body is not valid JSON: {e}")))?;
    let no_object = || ApiError::bad_request(format!("a JSON object is expected, not {}", body.kind()));
    Object::new(body.fields().ok_or_else(no_object)?, String::new())
}

impl<'a> Object<'a> {
    fn new(given: impl Iterator<Item = (Cow<'a, str>, Json<'a>)>, path: String) -> Result<Self, ApiError> {
        let mut fields = BTreeMap::new();
        for (key, value) in given {
            if fields.contains_key(&key) {
                return Err(ApiError::field(quoted(&key), format!("`{}` appears twice", quoted(&key))));
            }
            if fields.len() == FIELDS_MAX {
                let path = format!("{path}{}", quoted(&key));
                return Err(ApiError::invalid(
                    path,
                    &format!("is beyond the {FIELDS_MAX} fields that an object may have"),
                ));
            }
            fields.insert(key, value);
        }
        Ok(Self { fields, path, known: Vec::new() })
    }

    fn nested(path: String, value: Json<'a>) -> Result<Self, ApiError> {
        match value.fields() {
            Some(fields) => Self::new(fields, path + "."),
            None => Err(wrong_type(path, "an object", value)),
        }
    }

    /// Whether the field was written as `null`, and not left out.
    pub(crate) fn is_null(&self, key: &str) -> bool {
        self.fields.get(key).is_some_and(|value| value.is_null())
    }

    pub(crate) fn is_boolean(&self, key: &str) -> bool {
        self.fields.get(key).is_some_and(|value| value.kind() == Kind::Boolean)
    }

    /// A `null` stays among the fields, for [`Self::is_null`].
    fn take(&mut self, key: &'static str) -> Option<Json<'a>> {
        self.known.push(key);
        if self.is_null(key) { None } else { self.fields.remove(key) }
    }

    fn take_as<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(Json<'a>) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let Some(value) = self.take(key) else { return Ok(None) };
        read(value).map(Some).ok_or_else(|| wrong_type(self.path_of(key), expected, value))
    }

    /// A string, if the key is there.
    pub(crate) fn string(&mut self, key: &'static str) -> Result<Option<String>, ApiError> {
        Ok(self.take_as(key, "a string", Json::as_str)?.map(Cow::into_owned))
    }

    /// A string that must be there.
    pub(crate) fn required_string(&mut self, key: &'static str) -> Result<String, ApiError> {
        self.required_text(key).map(Cow::into_owned)
    }

    /// Like [`Self::required_string`], without a copy.
    pub(crate) fn required_text(&mut self, key: &'static str) -> Result<Cow<'a, str>, ApiError> {
        self.take_as(key, "a string", Json::as_str)?.ok_or_else(|| self.missing(key))
    }

    /// A boolean, if the key is there.
    pub(crate) fn boolean(&mut self, key: &'static str) -> Result<Option<bool>, ApiError> {
        self.take_as(key, "true or false", Json::as_bool)
    }

    /// A whole number within bounds that must be there.
    pub(crate) fn required_number(&mut self, key: &'static str, min: u64, max: u64) -> Result<u64, ApiError> {
        self.number(key, min, max)?.ok_or_else(|| self.missing(key))
    }

    /// A whole number within limits, if the key is there.
    pub(crate) fn number(&mut self, key: &'static str, min: u64, max: u64) -> Result<Option<u64>, ApiError> {
        let Some(number) = self.take_as(key, "a number", Json::as_number)? else { return Ok(None) };
        let refuse = || ApiError::invalid(self.path_of(key), &format!("must be a whole number from {min} to {max}"));
        number.as_u64().filter(|number| (min..=max).contains(number)).map(Some).ok_or_else(refuse)
    }

    /// An array of 1 to `max` objects, if the key is there. Each is read when the iterator reaches it.
    pub(crate) fn objects(
        &mut self,
        key: &'static str,
        max: usize,
    ) -> Result<Option<impl Iterator<Item = Result<Self, ApiError>> + use<'a>>, ApiError> {
        let Some(value) = self.take(key) else { return Ok(None) };
        let path = self.path_of(key);
        let Some(items) = short_array(value, max).filter(|items| !items.is_empty()) else {
            return Err(ApiError::invalid(path, &format!("must be an array of 1 to {max} objects")));
        };
        Ok(Some(items.into_iter().enumerate().map(move |(index, item)| Self::nested(format!("{path}[{index}]"), item))))
    }

    /// An array of at most `max` strings that must be there.
    pub(crate) fn required_strings(&mut self, key: &'static str, max: usize) -> Result<Vec<String>, ApiError> {
        let value = self.take(key).ok_or_else(|| self.missing(key))?;
        let refuse = || ApiError::invalid(self.path_of(key), &format!("must be an array of at most {max} strings"));
        let items = short_array(value, max).ok_or_else(refuse)?.into_iter().enumerate();
        items.map(|(index, item)| self.item_text(key, index, item).map(Cow::into_owned)).collect()
    }

    /// The distinct strings of an array, each with its first position, if the key is there.
    ///
    /// The array may repeat its strings any number of times. The list ends after `max + 1` distinct ones, which is enough
    /// for the caller to refuse it.
    pub(crate) fn distinct_strings(
        &mut self,
        key: &'static str,
        max: usize,
    ) -> Result<Option<Vec<Placed<'a>>>, ApiError> {
        let Some(items) = self.take_as(key, "an array of strings", Json::items)? else { return Ok(None) };
        let mut positions = BTreeMap::new();
        for (index, item) in items.enumerate() {
            positions.entry(self.item_text(key, index, item)?).or_insert(index);
            if positions.len() > max {
                break;
            }
        }
        let mut strings = Vec::from_iter(positions);
        strings.sort_unstable_by_key(|(_, position)| *position);
        Ok(Some(strings))
    }

    /// An array of at most `max` arrays of two strings. It is empty if the key is not there.
    pub(crate) fn string_pairs(&mut self, key: &'static str, max: usize) -> Result<Vec<(String, String)>, ApiError> {
        let Some(value) = self.take(key) else { return Ok(Vec::new()) };
        let pair = |item: Json<'_>| serde_json::from_str::<(String, String)>(item.source()).ok();
        let pairs = short_array(value, max).and_then(|items| items.into_iter().map(pair).collect());
        let reason = || format!("must be an array of at most {max} arrays of two strings");
        pairs.ok_or_else(|| ApiError::invalid(self.path_of(key), &reason()))
    }

    /// An object, if the key is there.
    pub(crate) fn object(&mut self, key: &'static str) -> Result<Option<Self>, ApiError> {
        self.take(key).map(|value| Self::nested(self.path_of(key), value)).transpose()
    }

    /// An object that must be there.
    pub(crate) fn required_object(&mut self, key: &'static str) -> Result<Self, ApiError> {
        self.object(key)?.ok_or_else(|| self.missing(key))
    }

    /// The full name of a field of this object, for errors.
    pub(crate) fn path_of(&self, key: &str) -> String {
        format!("{}{key}", self.path)
    }

    /// Fails if the object has a field that the handler did not request.
    pub(crate) fn finish(self) -> Result<(), ApiError> {
        match self.fields.iter().find(|(_, value)| !value.is_null()) {
            None => Ok(()),
            Some((key, _)) => {
                let path = quoted(&self.path_of(key));
                let known = self.known.join(", ");
                Err(ApiError::field(path.clone(), format!("`{path}` is not a known field; valid fields are {known}")))
            }
        }
    }

    fn item_text(&self, key: &str, index: usize, item: Json<'a>) -> Result<Cow<'a, str>, ApiError> {
        item.as_str().ok_or_else(|| wrong_type(format!("{}[{index}]", self.path_of(key)), "a string", item))
    }

    fn missing(&self, key: &str) -> ApiError {
        let path = self.path_of(key);
        ApiError::field(path.clone(), format!("`{path}` is missing"))
    }
}

/// The items of an array that has at most `max`.
fn short_array(value: Json<'_>, max: usize) -> Option<Vec<Json<'_>>> {
    let items = Vec::from_iter(value.items()?.take(max + 1));
    (items.len() <= max).then_some(items)
}

fn wrong_type(path: String, expected: &str, actual: Json<'_>) -> ApiError {
    let error = format!("`{path}` must be {expected}, not {}", actual.kind());
    ApiError::field(path, error)
}

fn quoted(key: &str) -> String {
    key.chars().take(QUOTED_CHARS_MAX).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests;
