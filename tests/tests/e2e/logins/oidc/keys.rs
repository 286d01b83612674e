//! The provider's keys: their kinds, their rotation, and failures to fetch them.

use std::thread;
use std::time::Instant;

use ciqadamq_tests::oidc::{DISCOVERY, KEYS, Provider, Response};
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};
use serde_json::json;

use super::signing::{Key, encode};
use super::{Site, changed, claims, lists_oidc_problem, login, trusting, wait_for_problem};

#[test]
fn each_kind_of_key_verifies_and_unusable_keys_are_skipped() {
    let usable = [Key::new("PS512", "a"), Key::new("ES384", "b"), Key::new("EdDSA", "c")];
    let other = Key::new("ES256", "other");
    let mut published = vec![
        json!("text"),
        json!({"kty": "oct", "k": encode("secret")}),
        json!({"kty": "RSA", "n": encode([0xff; 128]), "e": "AQAB"}),
        json!({"kty": "OKP", "crv": "Ed25519", "x": "AA"}),
        changed(other.jwk(), &json!({"crv": "P-521"})),
        changed(other.jwk(), &json!({"use": "enc"})),
        changed(other.jwk(), &json!({"key_ops": ["deriveKey"]})),
        changed(other.jwk(), &json!({"alg": "ECDH-ES"})),
    ];
    published.extend(usable.iter().map(Key::jwk));
    let provider = Provider::start(&published);
    let broker = Broker::start(trusting(&provider.issuer(), BrokerOptions::new()));
    for key in &usable {
        for header in [json!({}), json!({"kid": null})] {
            broker.connect(&login("ann", &key.sign_with(&header, &claims(&provider.issuer(), "ann")))).accepted();
        }
    }
    assert_eq!(broker.rest.metric("ciqadamq_oidc_keys", &[]), 3.0);
}

#[test]
fn a_new_key_works_at_once_among_unknown_ones_and_a_withdrawn_one_stops() {
    let began = Instant::now();
    let site = Site::start(BrokerOptions::new());
    let mut earlier = site.broker.connect(&site.login("ann", &json!({}))).accepted().0;
    let next = Key::new("ES256", "next");
    site.provider.publish(&[next.jwk()]);
    let claims = site.claims("ann", &json!({}));
    thread::scope(|scope| {
        for number in 0..20 {
            let unknown = login("ann", &next.sign_with(&json!({"kid": number.to_string()}), &claims));
            let broker = &site.broker;
            scope.spawn(move || assert!(!broker.connect(&unknown).is_accepted()));
        }
        site.broker.connect(&login("ann", &next.sign(&claims))).accepted();
    });
    assert_eq!(site.broker.connect(&site.login("ann", &json!({}))).refused(), 0x87);
    assert!(earlier.ping());
    let fetches = site.provider.requests(KEYS) as u64;
    assert!(fetches <= 1 + began.elapsed().as_secs() / 5, "{fetches} fetches");
}

#[test]
fn a_new_key_under_an_old_id_works_at_once_among_wrong_signatures() {
    let began = Instant::now();
    let site = Site::start(BrokerOptions::new());
    site.broker.connect(&site.login("ann", &json!({}))).accepted();
    let (next, stranger) = (Key::new("ES256", "first"), Key::new("ES256", "first"));
    site.provider.publish(&[next.jwk()]);
    let claims = site.claims("ann", &json!({}));
    let wrong = [stranger.sign(&claims), next.sign_with(&json!({"alg": "RS256"}), &claims)];
    thread::scope(|scope| {
        for token in wrong.iter().cycle().take(20) {
            let broker = &site.broker;
            scope.spawn(move || assert_eq!(broker.connect(&login("ann", token)).refused(), 0x87));
        }
        site.broker.connect(&login("ann", &next.sign(&claims))).accepted();
    });
    assert_eq!(site.broker.rest.metric("ciqadamq_oidc_tokens_total", &["wrong_signature"]), 20.0);
    let fetches = site.provider.requests(KEYS) as u64;
    assert!(fetches <= 1 + began.elapsed().as_secs() / 5, "{fetches} fetches");
}

#[test]
fn a_byte_order_mark_is_skipped() {
    let key = Key::new("ES256", "first");
    let provider = Provider::start(&[]);
    let discovery = json!({"issuer": provider.issuer(), "jwks_uri": provider.url(KEYS)});
    for (path, document) in [(DISCOVERY, discovery), (KEYS, json!({"keys": [key.jwk()]}))] {
        provider.respond(path, Response::With(200, format!("\u{feff}{document}\r\n")));
    }
    let broker = Broker::start(trusting(&provider.issuer(), BrokerOptions::new()));
    broker.connect(&login("ann", &key.sign(&claims(&provider.issuer(), "ann")))).accepted();
}

#[test]
fn the_last_keys_outlast_a_broken_provider() {
    let site = Site::start(BrokerOptions::new().set("auth.oidc.refresh_secs", 5));
    site.broker.connect(&site.login("ann", &json!({}))).accepted();
    site.provider.publish(&[]);
    assert_eq!(wait_for_problem(&site.broker, "oidc-refresh")["severity"], "warning");
    site.broker.connect(&site.login("ann", &json!({}))).accepted();
    let next = Key::new("ES256", "next");
    let with_next = login("ann", &next.sign(&site.claims("ann", &json!({}))));
    site.broker.connect(&with_next).unavailable();

    site.provider.publish(&[next.jwk()]);
    eventually("the problem ends", || (!lists_oidc_problem(&site.broker)).then_some(()));
    site.broker.connect(&with_next).accepted();
}

#[test]
fn a_node_without_keys_serves_built_in_users_and_says_why_tokens_are_unavailable() {
    let key = Key::new("ES256", "first");
    let elsewhere = Provider::start(&[key.jwk()]);
    let oversized = json!({"keys": [key.jwk()], "padding": "x".repeat(1 << 20)}).to_string();
    let announcing = |issuer: &str| Response::With(200, json!({"issuer": issuer}).to_string());
    let faults = [
        (DISCOVERY, Response::With(503, String::new()), "status 503"),
        (DISCOVERY, announcing("https://other.example"), "another issuer"),
        (KEYS, Response::With(200, "<html>".into()), "not JSON"),
        (KEYS, Response::With(200, oversized), "over 1 MiB"),
        (KEYS, Response::Redirect(elsewhere.url(KEYS)), "status 302"),
        (KEYS, Response::Hang, "unreachable"),
    ];
    for (path, response, cause) in faults {
        let provider = Provider::start(&[key.jwk()]);
        provider.respond(path, response);
        let broker = Broker::start(trusting(&provider.issuer(), BrokerOptions::new()));
        let token = key.sign(&claims(&provider.issuer(), "ann"));
        broker.connect(&login("ann", &token)).unavailable();
        assert_eq!(wait_for_problem(&broker, cause)["severity"], "critical");
        assert!(broker.client(&broker.user("bob"), Version::V5, "b").ping());
    }
    assert_eq!(elsewhere.requests(KEYS), 0);
}
