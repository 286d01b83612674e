//! The issuer, the audience and the times of a token, with the sample file of rmqtt-auth-jwt.

use std::time::UNIX_EPOCH;

use ciqadamq_tests::jwt::{SECRET, sign, token, with_secret};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, random_token, unix_secs};
use serde_json::{Value, json};

const WARNING: &str = "validate_claims does not check iss and aud";

fn start(changes: &[(&str, &str)]) -> Broker {
    let options = BrokerOptions::new().set("auth.brake_failures_per_user", 100);
    Broker::start_with_plugin_sample(
        with_secret(options.set("auth.brake_failures_per_address", 100)),
        "rmqtt-auth-jwt",
        changes,
    )
}

fn login(username: &str, password: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, random_token()).login(username, password).keep_alive(0)
}

fn with_time(claim: &str, value: &Value) -> Connect {
    login("ua", &token(SECRET, &json!({"sub": "ua", claim: value})))
}

fn check_config(broker: &Broker) -> String {
    let config = broker.config();
    let output = broker.run(&["check-config", "--enable", "rmqtt-auth-jwt", "--config", config.to_str().unwrap()]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_sample_refuses_other_applications_and_a_file_without_its_claims_gets_a_warning() {
    let (sample, lax) = (start(&[]), start(&[("\niss =", "\n#iss ="), ("\naud =", "\n#aud =")]));
    let issuer = "https://id.example.com";
    for (mut claims, is_ours) in [
        (json!({"iss": issuer, "aud": "ciqadamq"}), true),
        (json!({"iss": issuer, "aud": ["account", "ciqadamq"]}), true),
        (json!({"iss": issuer, "aud": "shop"}), false),
        (json!({"iss": issuer, "aud": []}), false),
        (json!({"iss": issuer, "aud": null}), false),
        (json!({"iss": "https://id.example.org", "aud": "ciqadamq"}), false),
        (json!({"iss": issuer}), false),
        (json!({"aud": "ciqadamq"}), false),
        (json!({}), false),
    ] {
        claims["sub"] = "ua".into();
        claims["superuser"] = true.into();
        let connect = login("ua", &sign(SECRET, &claims));
        assert_eq!(sample.connect(&connect).is_accepted(), is_ours, "{claims}");
        assert!(lax.connect(&connect).is_accepted(), "{claims}");
    }
    assert!(lax.log().contains(WARNING) && check_config(&lax).contains(WARNING));
    assert!(!sample.log().contains("does not check") && !check_config(&sample).contains("does not check"));
}

#[test]
fn the_guides_token_logs_in_and_has_iat_and_a_logout_token_is_refused() {
    let (_, sample) = include_str!("../../../../../docs/external-authentication.md").split_once("```json\n").unwrap();
    let mut claims: Value = serde_json::from_str(sample.split_once("```").unwrap().0).unwrap();
    assert!(claims["iat"].is_u64(), "{claims}");
    claims["exp"] = (unix_secs() + 3600).into();
    let broker = Broker::start_with_plugin_sample(
        with_secret(BrokerOptions::new().set("auth.jwt_userid_claim", "uid")),
        "rmqtt-auth-jwt",
        &[],
    );
    broker.connect(&login("user@example.com", &sign(SECRET, &claims))).accepted();

    claims["events"] = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    assert_eq!(broker.connect(&login("user@example.com", &sign(SECRET, &claims))).refused(), 0x87);
}

#[test]
fn an_expiry_with_a_fraction_or_as_text_ends_the_connection() {
    let broker = start(&[]);
    let in_name = start(&[("from = \"password\"", "from = \"username\""), ("\nsub =", "\n#sub =")]);
    // Long enough for the logins on a busy machine.
    let expiry = unix_secs() as f64 + 5.5;
    let clients = [
        broker.connect(&with_time("exp", &json!(expiry))),
        broker.connect(&with_time("exp", &json!(expiry.to_string()))),
        in_name.connect(&login(&token(SECRET, &json!({"exp": expiry})), "unused")),
    ];
    for answer in clients {
        assert_eq!(answer.accepted().0.expect_closed(), Some(0x87));
        assert!(UNIX_EPOCH.elapsed().unwrap().as_secs_f64() >= expiry, "closed before the expiry");
    }
}

#[test]
fn a_time_in_any_form_is_checked_and_an_unreadable_one_is_refused() {
    let broker = start(&[]);
    let (past, future) = (unix_secs() - 3600, unix_secs() + 3600);
    let unreadable =
        [json!(""), json!("NaN"), json!("inf"), json!("2001-01-01T00:00:00Z"), json!(false), json!([past]), json!({})];
    let early = [json!(past.to_string()), json!(past as f64 + 0.5), json!(-1), json!(-0.5), json!("-1e30")];
    let late = [json!(future.to_string()), json!(future as f64 + 0.5), json!(1e300), json!("1e30"), json!(u64::MAX)];
    let is_accepted = |claim: &str, value: &Value| broker.connect(&with_time(claim, value)).is_accepted();
    for (values, as_exp, as_nbf) in [(&early[..], false, true), (&late, true, false), (&unreadable, false, false)] {
        for value in values {
            assert_eq!((is_accepted("exp", value), is_accepted("nbf", value)), (as_exp, as_nbf), "{value}");
        }
    }
    assert!(!is_accepted("exp", &Value::Null) && is_accepted("nbf", &Value::Null));
    assert!(!is_accepted("exp", &json!(unix_secs() as f64 - 1.5)), "an expiry has no leeway");
    assert!(is_accepted("nbf", &json!((unix_secs() + 30).to_string())), "the issuer's clock may be ahead");
    assert!(broker.rest.metric("ciqadamq_connect_refused_total", &["invalid_token"]) > 0.0);
}

#[test]
fn a_time_that_the_file_does_not_validate_refuses_nobody() {
    let lasting = ("disconnect_if_expiry = true", "disconnect_if_expiry = false");
    let broker = start(&[lasting, ("\nexp = true", ""), ("\nnbf = true", "")]);
    for claim in ["exp", "nbf"] {
        for value in [json!("1"), json!("1e30"), json!("never"), Value::Null] {
            assert!(broker.connect(&with_time(claim, &value)).is_accepted(), "{claim}: {value}");
        }
    }
}

#[test]
fn an_unreadable_expiry_refuses_nobody_if_the_file_only_disconnects_at_it() {
    let broker = start(&[("\nexp = true", "")]);
    for value in [json!("never"), Value::Null] {
        assert!(broker.connect(&with_time("exp", &value)).is_accepted(), "{value}");
    }
    assert!(!broker.connect(&with_time("exp", &json!("1"))).is_accepted());
}

#[test]
fn expired_tokens_are_no_guesses_but_forged_ones_are() {
    let options = with_secret(BrokerOptions::new().with_unavailable_code().set("auth.brake_failures_per_user", 2));
    let broker =
        Broker::start_with_plugin_sample(options.set("auth.brake_failures_per_address", 10), "rmqtt-auth-jwt", &[]);
    let attempt =
        |sub: &str, secret, exp: u64| broker.connect(&login(sub, &token(secret, &json!({"sub": sub, "exp": exp}))));
    for number in 0..100 {
        let sub = format!("u{}", number / 4);
        assert_eq!(attempt(&sub, SECRET, unix_secs() - 3600 - number).refused(), 0x87);
    }
    assert!(attempt("u0", SECRET, unix_secs() + 3600).is_accepted());
    let guesses = ["one", "two", "three"].map(|secret| attempt("u0", secret, unix_secs() + 3600).refused());
    assert_eq!(guesses, [0x87, 0x87, 0x88]);
}

#[test]
fn an_invalid_userid_does_not_look_like_a_wrong_signature() {
    let broker = start(&[]);
    let reasons = [("a.b", SECRET), ("ua", "wrong")].map(|(sub, secret)| {
        assert_eq!(broker.connect(&login(sub, &token(secret, &json!({"sub": sub})))).refused(), 0x87);
        broker.rest.get(&format!("/api/v1/users/{sub}/failed-logins")).text()
    });
    assert_eq!(reasons.map(|reason| reason.contains("the userid")), [true, false]);
}
