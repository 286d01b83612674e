//! Validates a secret's value, in the same way for every source. No I/O.
//!
//! A vault, a proxy or a template without its data can return anything. Implausible values are refused here, so that
//! they never replace a good value or grant access.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ciqadamq_core::{Secret, SecretName, file_text};
use thiserror::Error;

/// Longest value in bytes.
pub const VALUE_BYTES_MAX: usize = 4096;
/// Shortest pepper in bytes.
pub const PEPPER_BYTES_MIN: usize = 16;
/// Shortest token in bytes.
pub const TOKEN_BYTES_MIN: usize = 16;

/// A webhook secret has a second value while the application changes to it.
const WEBHOOK_VALUES_MAX: usize = 2;

/// Well-known tokens from examples, in lower case.
pub const TOKEN_PLACEHOLDERS: &[&str] = &[
    "changeme",
    "change-me",
    "change_me",
    "changemechangeme",
    "change-me-please",
    "changeme-changeme",
    "your-secret-token",
    "your-token-here",
    "your-api-token",
    "replace-with-a-random-token",
    "replace-me-with-a-random-token",
    "insert-token-here",
];

/// The same for peppers.
pub const PEPPER_PLACEHOLDERS: &[&str] = &[
    "openssl rand -hex 32",
    "$(openssl rand -hex 32)",
    "changemechangeme",
    "change-me-please",
    "0123456789abcdef",
    "1234567890123456",
    "aaaaaaaaaaaaaaaa",
];

/// What programs print when they have no value. In lower case.
const NOTHING: &[&str] =
    &["<no value>", "<nil>", "nil", "null", "(null)", "none", "undefined", "nan", "true", "false", "[object object]"];

/// Why a value is not usable. Never holds the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadValue {
    /// The value is empty.
    #[error("the value is empty")]
    Empty,
    /// The value has more than [`VALUE_BYTES_MAX`] bytes.
    #[error("the value is longer than {VALUE_BYTES_MAX} bytes")]
    TooLong,
    /// The value is short enough to guess.
    #[error("the value has fewer than {0} characters")]
    TooShort(usize),
    /// The value cannot be sent in an HTTP header.
    #[error("the value has a space or a character that is not printable ASCII")]
    Characters,
    /// The value is not UTF-8, or has a control character or surrounding whitespace.
    #[error("the value has a control character or surrounding whitespace, or is not UTF-8")]
    Text,
    /// The value is `<no value>`, `null` or similar.
    #[error("the value is a null marker, such as `<no value>` or `null`")]
    Nothing,
    /// The value is HTML or an unfilled template.
    #[error("the value is markup or an unfilled template")]
    Markup,
    /// The value was copied from an example.
    #[error("the value is a well-known placeholder")]
    Placeholder,
    /// The value is not a string.
    #[error("the value is {0}, not a string")]
    Type(&'static str),
    /// The field is missing.
    #[error("the value field is missing")]
    Missing,
}

/// Validates a value after [`file_text`]. That applies to every source, because files are also piped into vaults.
pub fn check(name: SecretName, raw: &[u8]) -> Result<Secret, BadValue> {
    let value = file_text(raw);
    // Tokens cannot contain spaces, so trimming them is unambiguous.
    let value = if name == SecretName::Pepper { value.expose() } else { value.expose().trim_ascii() };
    let text = check_plausible(value)?;
    let trimmed = text.trim();
    let placeholders = match name {
        SecretName::Pepper => PEPPER_PLACEHOLDERS,
        SecretName::ApiToken | SecretName::ReplToken => TOKEN_PLACEHOLDERS,
    };
    if is_one_of(placeholders, trimmed) {
        return Err(BadValue::Placeholder);
    }
    match name {
        SecretName::Pepper if text.chars().any(char::is_control) || text != trimmed => Err(BadValue::Text),
        SecretName::Pepper if text.len() < PEPPER_BYTES_MIN => Err(BadValue::TooShort(PEPPER_BYTES_MIN)),
        SecretName::Pepper => Ok(Secret::new(value)),
        // A token must be valid in an HTTP header.
        SecretName::ApiToken | SecretName::ReplToken if !value.iter().all(u8::is_ascii_graphic) => {
            Err(BadValue::Characters)
        }
        SecretName::ApiToken | SecretName::ReplToken if text.len() < TOKEN_BYTES_MIN => {
            Err(BadValue::TooShort(TOKEN_BYTES_MIN))
        }
        SecretName::ApiToken | SecretName::ReplToken => Ok(Secret::new(value)),
    }
}

/// Validates a webhook secret as a person has saved it: one value, or two with a line break, a space or a comma between
/// them. The result has only the values, separated by a space.
pub fn check_webhook_secret(raw: &[u8]) -> Option<Secret> {
    let text = plausible_text(raw).ok()?;
    let lines = content_lines(std::str::from_utf8(text.expose()).ok()?);
    let values = lines.flat_map(|line| line.split(|c| c == ',' || is_blank(c))).filter(|value| !value.is_empty());
    let secret = Secret::new(values.collect::<Vec<_>>().join(" "));
    webhook_keys(&secret).map(|_| secret)
}

/// The keys in a result of [`check_webhook_secret`].
pub(crate) fn webhook_keys(secret: &Secret) -> Option<Vec<Secret>> {
    let values = secret.expose().split(|byte| *byte == b' ');
    let keys: Vec<Secret> = values.map(|value| webhook_key(&Secret::new(value))).collect::<Option<_>>()?;
    (keys.len() <= WEBHOOK_VALUES_MAX).then_some(keys)
}

/// The key in one value of a secret of Standard Webhooks: 24 to 64 bytes in base64, after the optional prefix `whsec_`.
pub(crate) fn webhook_key(secret: &Secret) -> Option<Secret> {
    let text = secret.expose();
    let key = Secret::new(BASE64_STANDARD.decode(text.strip_prefix(b"whsec_").unwrap_or(text)).ok()?);
    (24..=64).contains(&key.len()).then_some(key)
}

/// The result of [`file_text`], if it can be a secret of any kind.
pub(crate) fn plausible_text(raw: &[u8]) -> Result<Secret, BadValue> {
    let text = file_text(raw);
    check_plausible(text.expose())?;
    Ok(text)
}

/// The trimmed lines that are neither empty nor a comment.
pub(crate) fn content_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\r', '\n']).map(trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Files that were joined have a byte order mark in the middle.
fn is_blank(character: char) -> bool {
    character.is_whitespace() || character == '\u{feff}'
}

fn check_plausible(value: &[u8]) -> Result<&str, BadValue> {
    let text = std::str::from_utf8(value).map_err(|_| BadValue::Text)?;
    let trimmed = text.trim();
    if trimmed.is_empty() {
        return Err(BadValue::Empty);
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err(BadValue::TooLong);
    }
    if is_one_of(NOTHING, trimmed) {
        return Err(BadValue::Nothing);
    }
    if is_markup(trimmed) {
        return Err(BadValue::Markup);
    }
    Ok(text)
}

fn is_one_of(list: &[&str], text: &str) -> bool {
    list.iter().any(|entry| text.eq_ignore_ascii_case(entry))
}

pub(crate) fn is_markup(text: &str) -> bool {
    let wrapped = |open: &str, close: &str| text.starts_with(open) && text.ends_with(close);
    let tag = text
        .strip_prefix('<')
        .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '!' || c == '?'));
    tag || wrapped("{{", "}}") || wrapped("${", "}") || wrapped("<%", "%>")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use SecretName::{ApiToken, Pepper, ReplToken};

    #[test]
    fn garbage_is_refused_for_every_secret() {
        for (bad, why) in [
            ("", BadValue::Empty),
            ("\n", BadValue::Empty),
            (" \t\r\n", BadValue::Empty),
            ("<no value>", BadValue::Nothing),
            ("NULL\n", BadValue::Nothing),
            ("undefined", BadValue::Nothing),
            ("<!DOCTYPE html><html><body>it works</body></html>", BadValue::Markup),
            ("<html>\n<h1>503</h1>\n</html>", BadValue::Markup),
            ("<?xml version=\"1.0\"?>", BadValue::Markup),
            ("{{ with secret \"ciqada\" }}{{ end }}", BadValue::Markup),
            ("${API_TOKEN_FROM_SOMEWHERE}", BadValue::Markup),
            ("ChangeMeChangeMe", BadValue::Placeholder),
        ] {
            for name in [ApiToken, Pepper, ReplToken] {
                assert_eq!(check(name, bad.as_bytes()).unwrap_err(), why, "{name}: {bad:?}");
            }
        }
        assert_eq!(check(ApiToken, &vec![b'x'; 4097]).unwrap_err(), BadValue::TooLong);
        assert_eq!(check(Pepper, b"\xff\xff0123456789abcdefgh").unwrap_err(), BadValue::Text);
    }

    #[test]
    fn tokens_must_fit_a_header_and_short_values_are_refused() {
        for bad in ["two words", "a\nb", "é", "a\ttab"] {
            assert_eq!(check(ApiToken, bad.as_bytes()).unwrap_err(), BadValue::Characters, "{bad:?}");
        }
        for name in [ApiToken, Pepper, ReplToken] {
            assert_eq!(check(name, b"0f8a-0f8a-0f8a-\n").unwrap_err(), BadValue::TooShort(16), "{name}");
            assert_eq!(check(name, b"0f8a-0f8a-0f8a-0\n").unwrap().len(), 16, "{name}");
        }
        assert_eq!(check(Pepper, b" 0123456789abcdef0").unwrap_err(), BadValue::Text);
        assert_eq!(check(Pepper, b"a pepper may have spaces").unwrap().expose(), b"a pepper may have spaces");
        assert_eq!(check(ReplToken, &[b'x'; 4096]).unwrap().len(), 4096);
    }

    #[test]
    fn line_endings_and_a_byte_order_mark_are_ignored() {
        for raw in ["token-0123456789", "token-0123456789 \n", "\u{feff}token-0123456789\r\n\r\n"] {
            assert_eq!(check(ApiToken, raw.as_bytes()).unwrap().expose(), b"token-0123456789");
        }
        assert!(check(ApiToken, b"token-0123456789\nmore\n").is_err());
    }

    #[test]
    fn a_webhook_secret_has_one_or_two_values() {
        let read = |text: &str| {
            let raw =
                text.replace('1', &BASE64_STANDARD.encode([0; 24])).replace('2', &BASE64_STANDARD.encode([255; 24]));
            check_webhook_secret(raw.as_bytes()).and_then(|secret| webhook_keys(&secret)).map(|keys| keys.len())
        };
        for one in ["1", " whsec_1 \r\n", "#whsec_2\nwhsec_1"] {
            assert_eq!(read(one), Some(1), "{one:?}");
        }
        for two in ["1 2", "whsec_1, whsec_2", "\u{feff}1\r\n\r\n\u{feff}2\r\n", "# old\r1\r# new\r\t2\u{a0}"] {
            assert_eq!(read(two), Some(2), "{two:?}");
        }
        for bad in ["", "# 1", ",", "1 2 1", "1 short", "whsec_1whsec_2"] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn every_accepted_value_is_usable(raw in proptest::collection::vec(any::<u8>(), 0..64)) {
            if let Ok(token) = check(ApiToken, &raw) {
                prop_assert!(token.len() >= TOKEN_BYTES_MIN && token.expose().iter().all(u8::is_ascii_graphic));
            }
            if let Ok(pepper) = check(Pepper, &raw) {
                prop_assert!(pepper.len() >= PEPPER_BYTES_MIN);
            }
        }
    }
}
