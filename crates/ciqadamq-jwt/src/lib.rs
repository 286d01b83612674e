//! Recognizes a JSON Web Token in its compact form (RFC 7515 §7.1), and reads its parts. Nothing here verifies a token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// Whether a text has the header or the claims of a token. A damaged or encrypted token counts too.
pub fn is_token(text: &[u8]) -> bool {
    text.contains(&b'.') && parts(text).take(2).any(|part| decode_object(part).is_some())
}

/// A user name for logs and reports. A token is a secret, wherever the client has put it.
pub fn redact(username: &str) -> &str {
    if is_token(username.as_bytes()) { "(a token)" } else { username }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_the_header_or_the_claims_of_a_token_is_redacted() {
        // `e30` is `{}`, and `MTIz` is `123`.
        for token in ["e30.e30.c2ln", "e30.e3", "Bearer e30.e30.c2ln", "e30.a.b.c.d"] {
            assert_eq!(redact(token), "(a token)", "{token}");
        }
        for name in ["", "ann", "e30", "ann.lee", "MTIz.MTIz.MTIz", "a.b.e30"] {
            assert_eq!(redact(name), name);
        }
    }
}
