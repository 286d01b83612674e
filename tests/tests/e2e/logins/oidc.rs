//! Logins with the tokens of an OpenID Connect provider.

#[cfg(target_os = "linux")]
mod benchmark;
mod hidden_tokens;
mod keys;
pub mod mock;
mod providers;
mod real_provider;
mod reconnects;
mod refusals;
pub mod renewal;
mod rights;
pub mod script;
mod settings;
pub mod signing;
mod stored_keys;

use std::time::UNIX_EPOCH;

use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, random_token};
use serde_json::{Value, json};

use self::mock::Provider;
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

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn claims(issuer: &str, sub: &str) -> Value {
    json!({"iss": issuer, "aud": "chat", "sub": sub, "iat": now(), "exp": now() + 3600})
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

fn problems(broker: &Broker) -> Vec<Value> {
    broker.rest.get("/api/v1/problems").json()["problems"].as_array().unwrap().clone()
}

/// Waits for a problem whose cause has this text.
#[track_caller]
fn wait_for_problem(broker: &Broker, text: &str) -> Value {
    eventually(text, || problems(broker).into_iter().find(|problem| problem["cause"].as_str().unwrap().contains(text)))
}

/// The problems of a busy machine do not count.
fn lists_oidc_problem(broker: &Broker) -> bool {
    problems(broker).iter().any(|problem| problem["cause"].as_str().unwrap().contains("oidc-"))
}
