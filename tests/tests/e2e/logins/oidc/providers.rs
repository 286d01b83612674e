//! The guide's settings for each provider, with a token in that provider's form.

use ciqadamq_tests::amqp::Login;
use ciqadamq_tests::oidc::{DISCOVERY, KEYS, Provider};
use ciqadamq_tests::{Broker, BrokerOptions, free_addresses, unix_secs};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::signing::Key;
use super::{Site, changed, claims, login};

const GUIDE: &str = include_str!("../../../../../docs/oidc.md");
const UUID: &str = "7f3a9c1e-52b4-4d08-8e61-0c9d2b7a4f15";

struct Case {
    heading: &'static str,
    is_rsa: bool,
    issuer: &'static str,
    sub: String,
    /// The user name, if the client cannot read `sub`.
    username: Option<&'static str>,
    /// The forms of a token that must log in.
    forms: Vec<Value>,
    userid: String,
    /// Changes with which the token must not log in.
    foreign: Value,
}

fn sha256(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

fn cases() -> [Case; 6] {
    let signed_in_with = |method: &str| json!({"aud": "PROJECT_ID", "firebase": {"sign_in_provider": method}});
    [
        Case {
            heading: "Keycloak",
            is_rsa: true,
            issuer: "https://id.example.com/realms/chat",
            username: None,
            forms: vec![
                json!({"aud": ["chat", "account"], "azp": "web", "realm_access": {"roles": ["a", "chat-user"]}}),
            ],
            userid: UUID.into(),
            sub: UUID.into(),
            foreign: json!({"realm_access": {"roles": ["a"]}}),
        },
        Case {
            heading: "Auth0",
            is_rsa: true,
            issuer: "https://TENANT.REGION.auth0.com/",
            sub: "auth0|123".into(),
            username: None,
            forms: vec![json!({"aud": ["https://chat.example.com", "https://TENANT.REGION.auth0.com/userinfo"]})],
            userid: sha256("auth0|123"),
            foreign: json!({"aud": "https://shop.example.com"}),
        },
        Case {
            heading: "Firebase",
            is_rsa: true,
            issuer: "https://securetoken.google.com/PROJECT_ID",
            sub: "Xq3vT8mZk1RbN5cW7yHd2LpA9sE4".into(),
            username: None,
            forms: ["password", "phone", "apple.com", "google.com", "custom"].map(signed_in_with).into(),
            userid: "Xq3vT8mZk1RbN5cW7yHd2LpA9sE4".into(),
            foreign: signed_in_with("anonymous"),
        },
        Case {
            heading: "Amazon Cognito",
            is_rsa: true,
            issuer: "https://issuer-cognito-idp.REGION.amazonaws.com/USER_POOL_ID",
            sub: UUID.into(),
            username: None,
            forms: vec![json!({"aud": null, "client_id": "MOBILE_CLIENT_ID", "token_use": "access"})],
            userid: UUID.into(),
            foreign: json!({"client_id": "SHOP_CLIENT_ID"}),
        },
        Case {
            heading: "Microsoft Entra ID",
            is_rsa: true,
            issuer: "https://login.microsoftonline.com/TENANT_ID/v2.0",
            sub: "q8Zr-5_kT1mWc3YbN7dHx2LpA9sE4vJ6uGf0oRiKtBw".into(),
            username: Some("user@example.com"),
            forms: vec![
                json!({"aud": "API_CLIENT_ID", "oid": UUID, "scp": "chat", "iat": unix_secs() - 300, "groups": vec![UUID; 200]}),
            ],
            userid: UUID.into(),
            // The token of an application without a user has no scopes.
            foreign: json!({"scp": null}),
        },
        Case {
            heading: "Supabase",
            is_rsa: false,
            issuer: "https://PROJECT_REF.supabase.co/auth/v1",
            sub: UUID.into(),
            username: None,
            forms: vec![json!({"aud": "authenticated", "is_anonymous": false, "app_metadata": {"provider": "email"}})],
            userid: UUID.into(),
            foreign: json!({"is_anonymous": true}),
        },
    ]
}

fn settings_under(heading: &str) -> &'static str {
    let (_, section) = GUIDE.split_once(&format!("### {heading}\n\n```toml\n")).unwrap();
    section.split_once("```").unwrap().0
}

#[test]
fn each_documented_provider_logs_in_over_mqtt_and_amqp() {
    let (rsa, ecdsa) = (Key::new("RS256", "rsa"), Key::new("ES256", "ecdsa"));
    // Keycloak publishes an encryption key, and Entra names no algorithm.
    let encryption = changed(rsa.jwk(), &json!({"kid": "encryption", "use": "enc", "alg": "RSA-OAEP"}));
    let provider = Provider::start(&[encryption, changed(rsa.jwk(), &json!({"alg": null})), ecdsa.jwk()]);
    for case in cases() {
        let [amqp] = free_addresses();
        let options = BrokerOptions::new().set_all(settings_under(case.heading));
        let options = options.set("auth.oidc.jwks_url", provider.url(KEYS));
        let broker = Broker::start(options.set("rabbitmq.amqp_addr", amqp.to_string()));
        let key = if case.is_rsa { &rsa } else { &ecdsa };
        let username = case.username.unwrap_or(&case.sub);
        for form in &case.forms {
            let claims = changed(claims(case.issuer, &case.sub), form);
            let (token, foreign) = (key.sign(&claims), key.sign(&changed(claims, &case.foreign)));

            let mut client = broker.connect(&login(username, &token)).accepted().0;
            assert!(client.may_subscribe(&format!("chat/{}/#", case.userid)), "{}", case.heading);
            assert_eq!(broker.connect(&login(username, &foreign)).refused(), 0x87, "{}", case.heading);
            assert!(Login::new(username, &token).connect(amqp).is_ok(), "{}", case.heading);
            assert!(Login::new(username, &foreign).connect(amqp).is_err(), "{}", case.heading);
        }
    }
    assert_eq!(provider.requests(DISCOVERY), 0);
}

#[test]
fn a_userid_comes_from_a_nested_claim_or_one_that_a_url_names() {
    for (claim, changes, userid) in [
        ("/app_metadata/uid", json!({"app_metadata": {"uid": 42}}), "42"),
        ("https://chat.example.com/uid", json!({"https://chat.example.com/uid": "u1"}), "u1"),
    ] {
        let site = Site::start(BrokerOptions::new().set("auth.oidc.userid_claim", claim));
        let mut client = site.broker.connect(&site.login("auth0|123", &changes)).accepted().0;
        assert!(client.may_subscribe(&format!("chat/{userid}/#")));
        assert_eq!(site.broker.connect(&site.login("ann", &json!({}))).refused(), 0x87);
    }
}
