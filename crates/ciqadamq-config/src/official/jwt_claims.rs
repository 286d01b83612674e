//! Checks whether rmqtt-auth-jwt accepts the tokens of other applications.
//!
//! An identity provider signs the tokens of all its applications with one key. Only their claims tell them apart.

use serde_json::Value;

/// The claims that can name the application. Some providers' access tokens have no `aud`.
const AUDIENCES: [&str; 3] = ["aud", "azp", "client_id"];

/// A public key may be a provider's or the site's own, and only the operator knows which. The file must therefore name
/// both claims, if only with an empty list, which the plugin does not compare.
pub(super) fn error(settings: &Value) -> Option<String> {
    let is_chosen = |claim: &str| {
        let expected = &settings["validate_claims"][claim];
        is_fixed(expected) || expected.as_array().is_some_and(Vec::is_empty)
    };
    let missing = missing(is_chosen).filter(|_| settings["encrypt"] == "public-key")?;
    Some(format!(
        "validate_claims needs {missing} with a public key, or a token that the provider has signed for another \
         application would log in, also as a superuser; write what your tokens have, or [] if the key signs only the \
         broker's tokens"
    ))
}

pub(super) fn warning(settings: &Value) -> Option<String> {
    let missing = missing(|claim| is_fixed(&settings["validate_claims"][claim]))?;
    Some(format!(
        "validate_claims does not check {missing}, so a token that the same key has signed for another application logs \
         in, also as a superuser; set {missing} to what your tokens have"
    ))
}

fn missing(has: impl Fn(&str) -> bool) -> Option<&'static str> {
    match (has("iss"), AUDIENCES.into_iter().any(&has)) {
        (true, true) => None,
        (true, false) => Some("aud"),
        (false, true) => Some("iss"),
        (false, false) => Some("iss and aud"),
    }
}

/// The plugin ignores a value that is not text, and a client chooses the value of a placeholder.
fn is_fixed(expected: &Value) -> bool {
    let choices = expected.as_array().map_or(std::slice::from_ref(expected), Vec::as_slice);
    let texts: Vec<_> = choices.iter().filter_map(Value::as_str).collect();
    !texts.is_empty() && !texts.iter().any(|text| text.starts_with("${"))
}
