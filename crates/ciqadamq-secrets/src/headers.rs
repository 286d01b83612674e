//! The extra headers of an HTTP group, as every source holds them: one `Name: value` in each line. No I/O.

use ciqadamq_core::Secret;
use reqwest::header::{HeaderName, HeaderValue};
use thiserror::Error;

use crate::error::ReadError;
use crate::value::{self, BadValue, VALUE_BYTES_MAX};

/// The start of every text in [`BadHeaders`].
pub(crate) const NOT_HEADERS: &str = "a valid list of headers";
/// Some environment files cannot hold a line break, so these two characters also end a line.
const ESCAPED_LINE_BREAK: &str = "\\n";

macro_rules! bad {
    ($($why:literal),*) => {
        BadHeaders(concat!("a valid list of headers, because ", $($why),*))
    };
}

macro_rules! reserved {
    ($($name:literal),* $(,)?) => {
        &[$(($name, bad!("only the broker may set ", $name))),*]
    };
}

/// The headers that the broker sends, and those that would change the connection or the form of a body.
const RESERVED: &[(&str, BadHeaders)] = reserved![
    "Accept",
    "Accept-Encoding",
    "Connection",
    "Content-Encoding",
    "Content-Length",
    "Content-Type",
    "Expect",
    "Host",
    "Keep-Alive",
    "TE",
    "Trailer",
    "Transfer-Encoding",
    "Upgrade",
    "User-Agent",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// What the configuration says about a group's headers.
#[derive(Debug, Clone, Default)]
pub enum ConfiguredHeaders {
    /// The group has none, and no source is asked for them.
    #[default]
    Off,
    /// The group sends nothing until the source has them.
    Required,
    /// The group sends these, unless the source has others. The text has passed [`check`].
    Fallback(Secret),
}

/// One valid header.
#[derive(Debug)]
pub struct Header {
    name: HeaderName,
    value: Secret,
}

/// Why a text is no list of headers. It quotes nothing, because even a name may be a misplaced secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("is not {0}")]
pub struct BadHeaders(&'static str);

impl ConfiguredHeaders {
    /// Whether the group must not send without headers.
    pub fn are_needed(&self) -> bool {
        !matches!(self, Self::Off)
    }

    /// The headers from the file or the environment.
    pub fn fallback(&self) -> Option<&Secret> {
        match self {
            Self::Fallback(text) => Some(text),
            Self::Off | Self::Required => None,
        }
    }
}

impl Header {
    /// Its name.
    pub fn name(&self) -> HeaderName {
        self.name.clone()
    }

    /// Its value, which the HTTP library leaves out of its debug output.
    pub fn value(&self) -> HeaderValue {
        let mut value = HeaderValue::from_bytes(self.value.expose()).expect("the value is printable ASCII");
        value.set_sensitive(true);
        value
    }

    fn new(name: &str, value: &str) -> Result<Self, BadHeaders> {
        let name = HeaderName::from_bytes(value::trim(name).as_bytes())
            .map_err(|_| bad!("a name is empty, or has a space, a quote or another invalid character"))?;
        if name.as_str().starts_with('#') {
            return Err(bad!("a name starts with #"));
        }
        if let Some((_, fault)) = RESERVED.iter().find(|(reserved, _)| reserved.eq_ignore_ascii_case(name.as_str())) {
            return Err(*fault);
        }
        let value = value::trim(value);
        if value.is_empty() || value.eq_ignore_ascii_case("Bearer") || value.eq_ignore_ascii_case("Basic") {
            return Err(bad!("a value or its token is empty"));
        }
        let is_printable = value.bytes().all(|byte| byte.is_ascii_graphic() || matches!(byte, b' ' | b'\t'));
        if !is_printable || value.contains(ESCAPED_LINE_BREAK) {
            return Err(bad!("a value has a line break or a character that is not printable ASCII"));
        }
        if value.split([' ', '\t']).skip(1).any(|word| word.starts_with('#')) {
            return Err(bad!("a comment follows a value, and needs a line of its own"));
        }
        if is_unfilled(value) {
            return Err(bad!("a value is an unfilled template"));
        }
        Ok(Self { name, value: Secret::new(value) })
    }
}

/// Validates the headers as a person has saved them. The result has only their lines, without comments.
pub fn check(raw: &[u8]) -> Result<Secret, BadHeaders> {
    Ok(join(&parse(&value::plausible_text(raw)?)?))
}

/// Like [`check`], for names with their values.
pub fn check_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Secret, BadHeaders> {
    let headers: Result<Vec<_>, _> = pairs.into_iter().map(|(name, value)| Header::new(name, value)).collect();
    check(join(&headers?).expose())
}

/// The headers of a text. There is at least one.
pub fn parse(text: &Secret) -> Result<Vec<Header>, BadHeaders> {
    let text = std::str::from_utf8(text.expose()).map_err(|_| BadValue::Text)?;
    let mut headers: Vec<Header> = Vec::new();
    for line in text.split(ESCAPED_LINE_BREAK).flat_map(value::content_lines) {
        let (name, value) = line.split_once(':').ok_or(bad!("a line does not have the form `Name: value`"))?;
        let header = Header::new(name, value)?;
        if headers.iter().any(|earlier| earlier.name == header.name) {
            return Err(bad!("two headers have the same name"));
        }
        headers.push(header);
    }
    if headers.is_empty() {
        return Err(BadValue::Empty.into());
    }
    Ok(headers)
}

fn join(headers: &[Header]) -> Secret {
    let parts = headers.iter().flat_map(|header| [header.name.as_str().as_bytes(), b":", header.value.expose(), b"\n"]);
    Secret::new(parts.collect::<Vec<_>>().concat())
}

/// A template may stand for the whole value, or for the token after a scheme such as `Bearer`.
fn is_unfilled(value: &str) -> bool {
    let token = value.split_once(' ').map_or(value, |(_, token)| token.trim_start());
    value::is_markup(value) || value::is_markup(token)
}

impl From<BadValue> for BadHeaders {
    fn from(fault: BadValue) -> Self {
        const _: () = assert!(VALUE_BYTES_MAX == 4096, "the text below names the limit");
        match fault {
            BadValue::Empty | BadValue::Nothing => bad!("it is empty"),
            BadValue::TooLong => bad!("it is longer than 4096 bytes"),
            BadValue::Markup | BadValue::Placeholder => bad!("it is markup or an unfilled template"),
            BadValue::Missing => bad!("the value field is missing"),
            BadValue::Type(_) => bad!("it is not a string"),
            BadValue::Text | BadValue::Characters | BadValue::TooShort(_) => bad!("it is not UTF-8"),
        }
    }
}

impl From<BadHeaders> for ReadError {
    fn from(BadHeaders(expected): BadHeaders) -> Self {
        Self::Nonsense(expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &[u8] = b"authorization:Bearer a:b\nx-id:7\n";

    #[test]
    fn the_ways_to_save_a_list_give_the_same_headers() {
        for raw in [
            "Authorization: Bearer a:b\nX-Id: 7",
            "\u{feff}Authorization: Bearer a:b\r\n\u{feff}X-Id: 7\r\n\r\n",
            "# the gateway\r  Authorization :\tBearer a:b\u{a0}\r\r#X-Id: 6\rX-Id:7 \r",
            r"Authorization: Bearer a:b\nX-Id: 7\n",
        ] {
            assert_eq!(check(raw.as_bytes()).unwrap().expose(), TWO, "{raw:?}");
        }
        assert_eq!(check_pairs([("Authorization", "Bearer a:b"), ("X-Id", "7")]).unwrap().expose(), TWO);
    }

    #[test]
    fn a_fault_has_the_remedy_for_headers_and_quotes_nothing() {
        for raw in ["", "hunter2", "hunter2 x: y", "Host: hunter2", "hunter2: a\nhunter2: b", "a: hunter2\u{7f}"] {
            let error = ReadError::from(check(raw.as_bytes()).unwrap_err());
            assert!(error.remedy().contains("Name: value"), "{raw:?}");
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{raw:?}");
        }
    }

    #[test]
    fn a_comment_after_a_value_is_not_sent_as_a_part_of_it() {
        for raw in ["X-Id: 7 # checked", "X-Id: 7\t#checked"] {
            assert!(check(raw.as_bytes()).unwrap_err().to_string().contains("comment"), "{raw:?}");
        }
        assert_eq!(check(b"X-Id: #7#8").unwrap().expose(), b"x-id:#7#8\n");
    }

    #[test]
    fn a_pair_cannot_add_or_hide_a_line() {
        for pair in [("a", "b\nc: d"), ("a", r"b\nc: d"), ("a: b", "c"), ("#a", "b")] {
            assert!(check_pairs([("x", "y"), pair]).is_err(), "{pair:?}");
        }
    }
}
