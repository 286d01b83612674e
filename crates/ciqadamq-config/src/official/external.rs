//! Decides whether the clients of rmqtt-auth-http and rmqtt-auth-jwt get a userid.
//!
//! A userid gives access to a user's messages, and these plugins report only that a login is valid. Their settings must
//! therefore show that they verify the user name. Otherwise a client could choose another user's.

use ciqadamq_auth::ExternalUserid;
use serde_json::Value;

use super::settings::{file_of, read};
use super::{ACL, AUTH_HTTP, AUTH_JWT};
use crate::values::Config;

/// `None` if external users get no userid.
pub(crate) fn external_userid(config: &Config) -> Option<ExternalUserid> {
    let source = config.auth.jwt_userid_claim.clone().map_or(ExternalUserid::Username, ExternalUserid::Claim);
    obstacle(config).is_none().then_some(source)
}

/// The reason why `auth.jwt_userid_claim` cannot be used.
pub(super) fn problem(config: &Config) -> Option<String> {
    config.auth.jwt_userid_claim.as_ref().and_then(|_| obstacle(config)).map(String::from)
}

/// The reason why `limits.trusted_users` cannot be used.
pub(crate) fn trust_problem(config: &Config) -> Option<String> {
    let is_exposed = !config.limits.trusted_users.is_empty() && has_plugin(config);
    let obstacle = obstacle(config).filter(|_| is_exposed)?;
    Some(format!("any client could claim these names: {obstacle}"))
}

pub(super) fn warning(config: &Config) -> Option<String> {
    let has_acl = config.acl.enabled && config.plugins.starts("ciqadamq-topic-acl", true);
    let obstacle = obstacle(config).filter(|_| has_plugin(config) && has_acl)?;
    Some(format!("external users get no userid, so the ACL refuses all but superusers: {obstacle}"))
}

fn has_plugin(config: &Config) -> bool {
    [AUTH_HTTP, AUTH_JWT].iter().any(|name| config.plugins.starts(name, false))
}

fn obstacle(config: &Config) -> Option<&'static str> {
    // `check` reports a file that cannot be read.
    let settings = |name| file_of(config, name).and_then(|path| read(name, &path).ok()).unwrap_or_default();
    let [http, jwt, acl] =
        [AUTH_HTTP, AUTH_JWT, ACL].map(|name| config.plugins.starts(name, false).then(|| settings(name)));
    let http_login = http.as_ref().and_then(|http| http.get("http_auth_req"));
    if config.auth.jwt_userid_claim.is_some() && (jwt.is_none() || http.is_some()) {
        Some("needs rmqtt-auth-jwt enabled and rmqtt-auth-http disabled, so that every token's signature is verified")
    } else if jwt.is_some_and(|jwt| !verifies_username(&jwt)) {
        Some(
            "rmqtt-auth-jwt does not verify the user name; set from = \"password\" and validate_claims.sub = \"${username}\"",
        )
    } else if http_login.is_some_and(|request| !request["params"].to_string().contains("%u")) {
        Some("rmqtt-auth-http does not verify the user name; add username = \"%u\" to http_auth_req.params")
    } else if acl.is_some_and(|acl| acl["rules"].as_array().is_none_or(|rules| rules.iter().any(accepts_any_password)))
    {
        // rmqtt-auth-http passes a login on whenever the service responds with an error status.
        Some("an \"allow\" rule of rmqtt-acl accepts logins without a password; give it the action \"pubsub\"")
    } else {
        None
    }
}

fn verifies_username(jwt: &Value) -> bool {
    let has_name = |value: &Value| value.as_str().is_some_and(|text| text.contains("${username}"));
    let binds = |(claim, expected): (&String, &Value)| match expected {
        _ if claim == "exp" || claim == "nbf" => false,
        Value::Array(choices) => !choices.is_empty() && choices.iter().all(has_name),
        expected => has_name(expected),
    };
    jwt["from"] != "username" && jwt["validate_claims"].as_object().is_some_and(|claims| claims.iter().any(binds))
}

fn accepts_any_password(rule: &Value) -> bool {
    let word = |index: usize| rule[index].as_str().unwrap_or("all").to_lowercase();
    let has_password = rule[1]["user"].is_string() && rule[1]["password"].is_string();
    word(0) == "allow" && matches!(word(2).as_str(), "all" | "connect") && !has_password
}
