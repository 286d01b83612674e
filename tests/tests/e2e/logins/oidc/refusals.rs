//! The tokens that do not log in, and how the operator learns why.

use std::thread;

use ciqadamq_tests::{BrokerOptions, Connect, Link, Toml, Version, eventually, unix_secs};
use hmac::{Hmac, Mac as _};
use serde_json::json;

use super::signing::{Key, encode};
use super::{Site, changed, lists_oidc_problem, login, wait_for_problem};

const TOKENS: &str = "ciqadamq_oidc_tokens_total";

/// What the console shows for a user name.
fn failed_logins(site: &Site, username: &str) -> String {
    site.broker.rest.get(&format!("/api/v1/users/{username}/failed-logins")).text()
}

#[test]
fn each_refusal_has_its_own_text_and_none_shows_the_token() {
    let require = Toml(r#"{ scope = "chat", team = "red" }"#.into());
    let site = Site::start(BrokerOptions::new().set("auth.oidc.require", require));
    let valid = site.claims("ann", &json!({"scope": "openid chat", "team": ["red"]}));
    let with = |changes| site.key.sign(&changed(valid.clone(), &changes));
    let with_header = |changes| site.key.sign_with(&changes, &valid);
    let unsigned = |algorithm| {
        [json!({"alg": algorithm, "kid": "first"}), valid.clone()].map(|part| encode(part.to_string())).join(".")
    };
    let mac = Hmac::<sha2::Sha256>::new_from_slice(site.key.jwk().to_string().as_bytes()).unwrap();
    let mac = encode(mac.chain_update(unsigned("HS256")).finalize().into_bytes());
    let stranger = Key::new("ES256", "first");
    let own_key = json!({"jwk": stranger.jwk(), "jku": site.provider.url("/own"), "x5u": site.provider.url("/own")});

    let cases = [
        (format!("{}.e.e", encode("{}")), "malformed", "not a well-formed"),
        (format!("{}.", unsigned("none")), "wrong_algorithm", "none"),
        (format!("{}.{mac}", unsigned("HS256")), "wrong_algorithm", "HS256"),
        (with_header(json!({"crit": ["b64"], "b64": true})), "malformed", "crit"),
        (with_header(json!({"typ": "logout+jwt"})), "security_event", "reports a logout"),
        (with_header(json!({"typ": "application/SecEvent+JWT"})), "security_event", "reports a logout"),
        (
            with(json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}})),
            "security_event",
            "logout",
        ),
        (with(json!({"events": {"urn:example:account-disabled": {}}})), "security_event", "security event"),
        (with(json!({"cnf": {"jkt": "thumbprint"}})), "bound_to_key", "cnf binds it to a key"),
        (stranger.sign_with(&own_key, &valid), "wrong_signature", "signature is wrong"),
        (with(json!({"iss": "https://other.example"})), "wrong_issuer", "https://other.example"),
        (with(json!({"iss": null})), "wrong_issuer", "iss is missing"),
        (with(json!({"aud": ["account"]})), "wrong_audience", "account"),
        (with(json!({"aud": null})), "wrong_audience", "aud is missing"),
        (with(json!({"exp": null})), "malformed", "exp is not a number"),
        (with(json!({"exp": (unix_secs() + 3600).to_string()})), "malformed", "exp is not a number"),
        (with(json!({"exp": 86_400.5})), "expired", "expired at 1970-01-02T00:00:00Z"),
        (with(json!({"exp": unix_secs() - 1})), "expired", "expired at 2"),
        (with(json!({"iat": "today"})), "malformed", "iat is not a number"),
        (with(json!({"iat": unix_secs() + 600})), "not_yet_valid", "iat is over 60 s ahead"),
        (with(json!({"nbf": 1e300})), "not_yet_valid", "nbf is over 60 s ahead"),
        (with(json!({"scope": "chatter"})), "missing_claim", "claim scope"),
        (with(json!({"team": "not red"})), "missing_claim", "claim team"),
        (with(json!({"sub": "bob"})), "wrong_username", "bob"),
    ];
    for (token, result, text) in &cases {
        let before = site.broker.rest.metric(TOKENS, &[result]);
        assert_eq!(site.broker.connect(&login("ann", token)).refused(), 0x87, "{text}");
        assert_eq!(site.broker.rest.metric(TOKENS, &[result]), before + 1.0, "{text}");
        assert!(failed_logins(&site, "ann").contains(text), "{text}: {}", failed_logins(&site, "ann"));
    }
    assert_eq!(site.broker.connect(&login("a.b", &with(json!({"sub": "a.b"})))).refused(), 0x87);
    assert!(failed_logins(&site, "a.b").contains("set auth.oidc.hash_userid"));
    let opaque = Connect::new(Version::V5, Link::Tcp, "phone").login("bob", "an-opaque-token");
    assert_eq!(site.broker.connect(&opaque).refused(), 0x86);
    assert!(failed_logins(&site, "bob").contains("not a JSON Web Token"));
    let shown = site.broker.run(&["sessions", "show", "phone", "--config", site.broker.config().to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&shown.stdout).contains("not a JSON Web Token"), "{shown:?}");

    eventually("the audit event", || site.broker.log().contains("not a well-formed").then_some(()));
    let shown = site.broker.log() + &failed_logins(&site, "ann") + &site.broker.rest.get("/api/v1/problems").text();
    let mut parts = cases.iter().flat_map(|(token, ..)| token.split('.')).filter(|part| part.len() > 20);
    assert_eq!(parts.find(|part| shown.contains(&part[..20])), None);
    assert_eq!(site.provider.requests("/own"), 0);
    let ahead = with(json!({"iat": unix_secs() + 50, "nbf": unix_secs() + 50, "exp": 1e300}));
    assert!(site.broker.connect(&login("ann", &ahead)).is_accepted(), "the provider's clock may be ahead");
    for events in [json!(["urn:concert"]), json!({"concert": "guest", "read:calendar": {}, "urn:concert:2027": true})] {
        assert!(site.broker.connect(&login("ann", &with(json!({"events": events})))).is_accepted(), "{events}");
    }
}

#[test]
fn refusals_are_a_problem_only_if_the_settings_may_be_wrong() {
    let site = Site::start(BrokerOptions::new());
    let is_accepted = |sub, changes| site.broker.connect(&site.login(sub, &changes)).is_accepted();
    assert!(!is_accepted("ann", json!({"exp": 1})) && !lists_oidc_problem(&site.broker));

    for sub in ["ann", "ann", "ann", "bob"] {
        assert!(!is_accepted(sub, json!({"aud": "account"})) && !lists_oidc_problem(&site.broker));
    }
    assert!(!is_accepted("cy", json!({"aud": "account"})));
    assert_eq!(wait_for_problem(&site.broker, "wrong_audience")["severity"], "warning");
    assert!(is_accepted("ann", json!({})) && !lists_oidc_problem(&site.broker));
    assert!(!is_accepted("ann", json!({"aud": "account"})) && !lists_oidc_problem(&site.broker));

    assert!(!is_accepted("f:1:ann", json!({})) && is_accepted("ann", json!({})));
    wait_for_problem(&site.broker, "invalid_userid");
}

#[test]
fn phones_behind_one_address_wake_up_with_expired_tokens_and_renew_them() {
    let options = BrokerOptions::new().set("auth.brake_failures_per_user", 1);
    let site = Site::start(options.set("auth.brake_failures_per_address", 1));
    let retired = Key::new("ES256", "retired");
    thread::scope(|scope| {
        for number in 0..100 {
            let (site, retired, sub) = (&site, &retired, format!("u{number}"));
            scope.spawn(move || {
                for key in [&site.key, retired] {
                    let expired = key.sign(&site.claims(&sub, &json!({"exp": unix_secs() - 60})));
                    assert_eq!(site.broker.connect(&login(&sub, &expired)).refused(), 0x87);
                }
                site.broker.connect(&site.login(&sub, &json!({}))).accepted();
            });
        }
    });
    assert_eq!(site.broker.rest.metric(TOKENS, &["expired"]), 200.0);
    assert!(!lists_oidc_problem(&site.broker));
}
