//! The settings for providers and clients that differ from the usual ones.

use ciqadamq_tests::amqp::{Closed, Login, Message};
use ciqadamq_tests::oidc::{KEYS, Provider};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, free_addresses};
use serde_json::json;

use super::signing::Key;
use super::{Site, changed, claims, login};

#[test]
fn any_listed_audience_logs_in_and_an_issuer_with_jwks_url_needs_no_url() {
    let key = Key::new("ES256", "first");
    let provider = Provider::start(&[key.jwk()]);
    let options =
        BrokerOptions::new().set("auth.oidc.issuer", "accounts").set("auth.oidc.jwks_url", provider.url(KEYS));
    let broker = Broker::start(options.set("auth.oidc.audience", ["chat.ios", "chat.web"]));
    for (changes, is_accepted) in [
        (json!({"aud": "chat.ios"}), true),
        (json!({"aud": ["shop", "chat.web"]}), true),
        (json!({"aud": ["shop", "chat"]}), false),
        (json!({"aud": null}), false),
        (json!({"aud": "chat.ios", "iss": "https://accounts"}), false),
    ] {
        let token = key.sign(&changed(claims("accounts", "ann"), &changes));
        assert_eq!(broker.connect(&login("ann", &token)).is_accepted(), is_accepted, "{changes}");
    }
}

#[test]
fn with_ignore_username_a_login_has_the_tokens_sub_whichever_name_it_sends() {
    let [amqp] = free_addresses();
    let options = BrokerOptions::new().set("auth.oidc.ignore_username", true);
    let site = Site::start(options.set("rabbitmq.amqp_addr", amqp.to_string()));
    let root = site.broker.superuser("root");
    let token = site.key.sign(&site.claims("ann", &json!({})));
    for version in Version::COMMON {
        for name in ["", "bob", &root.username, &token] {
            let connect = Connect::new(version, Link::Tcp, "phone").login(name, &token);
            let mut phone = site.broker.connect(&connect).accepted().0;
            assert!(phone.may_subscribe("chat/ann/#") && !phone.may_subscribe("chat/bob/#"));
            assert_eq!(site.broker.rest.session("phone").unwrap()["username"], "ann");
        }
    }
    assert!(site.broker.client(&root, Version::V5, "backend").may_subscribe("chat/bob/#"));
    assert!(
        !site.broker.connect(&login("bob", &site.key.sign(&site.claims(&root.username, &json!({}))))).is_accepted()
    );
    assert!(
        !site.broker.connect(&login("bob", &site.key.sign(&site.claims("bob", &json!({"sub": null}))))).is_accepted()
    );

    let mut client = Login::new(&root.username, &token).connect(amqp).unwrap();
    let from = |name: &str| Message::new("chatsync", "hello").with(|properties| properties.user_id = Some(name.into()));
    client.publish(&from("ann")).unwrap();
    assert_eq!(client.publish(&from(&root.username)), Err(Closed::Channel(406)));
}

#[test]
fn in_the_compatibility_mode_a_subject_may_end_like_a_built_in_users_name() {
    let site = Site::start(BrokerOptions::new().set("rabbitmq.compatible", true).set("auth.oidc.hash_userid", true));
    let bo = site.broker.create("bo", "bo", false, false);
    let mut external = site.broker.connect(&site.login("f:1:bo", &json!({}))).accepted().0;
    assert!(!external.may_subscribe("chat/bo/#"));
    assert!(site.broker.connect(&login("/:bo", &bo.password)).accepted().0.may_subscribe("chat/bo/#"));
    assert!(!site.broker.connect(&site.login("/:bo", &json!({}))).is_accepted());
}
