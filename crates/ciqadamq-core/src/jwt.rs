//! Recognizes a JSON Web Token in its compact form (RFC 7515 §7.1), and reads its parts. Nothing here verifies a token.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// What logs and reports show in the place of a token.
const HIDDEN: &str = "(a token)";
/// The `typ` of a Security Event Token (RFC 8417 §2.3) and of a logout token (OpenID Connect Back-Channel Logout 1.0 §2.4).
const EVENT_TYPES: [&str; 2] = ["secevent+jwt", "logout+jwt"];

/// Whether a text has the header or the claims of a token. A damaged or encrypted token counts too.
pub fn is_token(text: &[u8]) -> bool {
    text.contains(&b'.') && parts(text).take(2).any(|part| decode_object(part).is_some())
}

/// A user name for logs and reports. A token is a secret, wherever the client has put it.
pub fn redact(username: &str) -> &str {
    if reveals_token(username) { HIDDEN } else { username }
}

/// Whether a token stands anywhere in a text. Its start is enough, because a log line may have only that.
pub fn reveals_token(text: &str) -> bool {
    text.split(is_separator).any(is_secret)
}

/// Replaces each token in a log record. A record in JSON stays valid.
pub fn redact_within(record: &str) -> Cow<'_, str> {
    if !reveals_token(record) {
        return record.into();
    }
    let mut shown = String::new();
    for piece in record.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        if is_secret(word) {
            // The word may begin with the rest of an escape sequence.
            shown.truncate(shown.trim_end_matches('\\').len());
            shown.push_str(HIDDEN);
            shown.push_str(&piece[word.len()..]);
        } else {
            shown.push_str(piece);
        }
    }
    shown.into()
}

/// Whether a token reports a logout or another event. A provider signs it like a credential, and for the same audience.
pub fn is_security_event(token: &[u8]) -> bool {
    let header = parts(token).next().and_then(decode_object).unwrap_or_default();
    let media_type = header["typ"].as_str().unwrap_or_default().to_ascii_lowercase();
    // The type is optional, and the claim is not. Its members are objects with URIs as names (RFC 8417 §2.2), which tells it
    // from an application's own claim.
    let claims = claims(token).unwrap_or_default();
    let is_event =
        |(name, event): (&String, &Value)| event.is_object() && (name.contains("://") || name.starts_with("urn:"));
    let has_event = claims["events"].as_object().is_some_and(|events| events.iter().any(is_event));
    has_event || EVENT_TYPES.contains(&media_type.trim_start_matches("application/"))
}

/// Whether a token is bound to a key of its holder, as with DPoP or a client certificate (RFC 7800 §3.1). Its issuer
/// intends that a stolen copy is useless, so only a server that checks that key may accept it.
pub fn is_bound_to_key(token: &[u8]) -> bool {
    claims(token).is_some_and(|claims| !claims["cnf"].is_null())
}

/// Whether rmqtt-auth-jwt would make a superuser of this token's holder. The token may be forged.
pub fn claims_superuser(token: &[u8]) -> bool {
    claims(token).is_some_and(|claims| claims["superuser"] == true)
}

/// The claims of a token, which may be forged.
pub fn claims(token: &[u8]) -> Option<Value> {
    decode_object(parts(token).nth(1)?)
}

/// The texts between the dots.
pub fn parts(token: &[u8]) -> impl Iterator<Item = &[u8]> {
    token.split(|byte| *byte == b'.')
}

/// Decodes a header or the claims. `None` unless the part is a JSON object in base64url.
pub fn decode_object(part: &[u8]) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object)
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && !matches!(character, '-' | '_' | '.')
}

/// An empty object does not count, because it is `e30`, which an ordinary name may contain.
fn is_secret(word: &str) -> bool {
    // These encode a brace that a quote or white space follows.
    let mut objects = word.split('.').filter(|part| part.starts_with("ey") || part.starts_with("ew"));
    word.contains('.') && objects.any(|part| decode_object(part.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `{"a":1}`
    const OBJECT: &str = "eyJhIjoxfQ";

    #[test]
    fn a_name_with_the_header_or_the_claims_of_a_token_is_redacted() {
        for form in
            ["@.@.c2ln", "@.ey", "Bearer @.@.c2ln", "Bearer%20@.@.c2ln", "@.a.b.c.d", "a.example.com?jwt=@.@.c2ln"]
        {
            assert_eq!(redact(&form.replace('@', OBJECT)), HIDDEN, "{form}");
        }
        // `MTIz` is `123`.
        for name in ["", "ann", OBJECT, "ann.lee", "ewa.eyre", "MTIz.MTIz.MTIz", "bmw.e30"] {
            assert_eq!(redact(name), name);
        }
    }

    #[test]
    fn a_record_loses_only_its_tokens_and_stays_json() -> serde_json::Result<()> {
        let token = format!("{OBJECT}.{OBJECT}.c2ln");
        for (before, kept) in [("", ""), ("ä ", "ä "), ("\"", "\""), ("\n", ""), ("\\", ""), ("\u{1e}", "")] {
            let record = serde_json::to_string(&[format!("{before}{token}\""), format!("a.b/{token}")])?;
            let shown: [String; 2] = serde_json::from_str(&redact_within(&record))?;
            assert_eq!(shown, [format!("{kept}{HIDDEN}\""), format!("a.b/{HIDDEN}")]);
        }
        Ok(())
    }
}
