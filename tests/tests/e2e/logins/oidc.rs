//! Logins with the tokens of an OpenID Connect provider.

#[cfg(target_os = "linux")]
mod benchmark;
mod hidden_tokens;
mod keys;
mod providers;
mod real_provider;
mod reconnects;
mod refusals;
pub mod renewal;
mod rights;
mod settings;
pub mod signing;
mod stored_keys;

use ciqadamq_tests::oidc::Provider;
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, random_token, unix_secs};
use serde_json::{Value, json};

use self::signing::Key;

/// A broker that accepts the tokens of a mock provider for the audience `chat`.
struct Site {
    broker: Broker,
    provider: Provider,
    key: Key,
}

impl Site {
    fn start(options: BrokerOptions) -> Self {
        Self::with_key(Key::new("ES256", "first"), options)
    }

    fn with_key(key: Key, options: BrokerOptions) -> Self {
        let provider = Provider::start(&[key.jwk()]);
        Self { broker: Broker::start(trusting(&provider.issuer(), options)), provider, key }
    }

    /// Valid claims for `sub`, with some changes.
    fn claims(&self, sub: &str, changes: &Value) -> Value {
        changed(claims(&self.provider.issuer(), sub), changes)
    }

    fn login(&self, sub: &str, changes: &Value) -> Connect {
        login(sub, &self.key.sign(&self.claims(sub, changes)))
    }
}

fn trusting(issuer: &str, options: BrokerOptions) -> BrokerOptions {
    options.set("auth.oidc.issuer", issuer).set("auth.oidc.audience", "chat")
}

fn claims(issuer: &str, sub: &str) -> Value {
    json!({"iss": issuer, "aud": "chat", "sub": sub, "iat": unix_secs(), "exp": unix_secs() + 3600})
}

/// Replaces fields of an object. Null removes one.
fn changed(mut object: Value, changes: &Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    object
}

fn login(username: &str, token: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, random_token()).login(username, token)
}

/// Waits for a problem whose cause has this text.
#[track_caller]
fn wait_for_problem(broker: &Broker, text: &str) -> Value {
    eventually(text, || {
        broker.rest.problems().into_iter().find(|problem| problem["cause"].as_str().unwrap().contains(text))
    })
}

/// The problems of a busy machine do not count.
fn lists_oidc_problem(broker: &Broker) -> bool {
    broker.rest.problems().iter().any(|problem| problem["cause"].as_str().unwrap().contains("oidc-"))
}
