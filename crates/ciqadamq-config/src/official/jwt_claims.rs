//! Warns if rmqtt-auth-jwt accepts the tokens of other applications.
//!
//! An identity provider signs the tokens of all its applications with one key. Only their claims tell them apart.

use serde_json::Value;

/// The claims that can name the application. Some providers' access tokens have no `aud`.
const AUDIENCES: [&str; 3] = ["aud", "azp", "client_id"];

pub(super) fn warning(settings: &Value) -> Option<String> {
    let is_compared = |claim: &str| is_fixed(&settings["validate_claims"][claim]);
    let missing = match (is_compared("iss"), AUDIENCES.into_iter().any(is_compared)) {
        (true, true) => return None,
        (true, false) => "aud",
        (false, true) => "iss",
        (false, false) => "iss and aud",
    };
    Some(format!(
        "validate_claims does not check {missing}, so a token that the same key has signed for another application logs \
         in, also as a superuser; set {missing} to what your tokens have"
    ))
}

/// The plugin ignores a value that is not text, and a client chooses the value of a placeholder.
fn is_fixed(expected: &Value) -> bool {
    let choices = expected.as_array().map_or(std::slice::from_ref(expected), Vec::as_slice);
    let texts: Vec<_> = choices.iter().filter_map(Value::as_str).collect();
    !texts.is_empty() && !texts.iter().any(|text| text.starts_with("${"))
}
