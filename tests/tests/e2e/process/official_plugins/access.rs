//! rmqtt-auth-jwt, rmqtt-auth-http and rmqtt-acl.

use ciqadamq_tests::jwt::{self, SECRET, sign};
use ciqadamq_tests::mqtt::{Answer, Publish, Value as Property, id};
use ciqadamq_tests::{
    Broker, BrokerOptions, Client, Connect, Link, Outcome, Version, eventually, random_token, unix_secs,
};
use serde_json::json;

use super::web_service::WebService;

/// Leaves the topic rules to the plugin.
fn without_acl() -> BrokerOptions {
    BrokerOptions::new().set("acl.enabled", false)
}

fn is_granted(client: &mut Client, filter: &str) -> bool {
    client.try_subscribe(&[(filter, 1)]) == [1]
}

fn login(broker: &Broker, version: Version, password: &str) -> Answer {
    broker.connect(&Connect::new(version, Link::Tcp, random_token()).login("external", password))
}

/// Checks a client that may use the topic `allowed` but not the topic `denied`.
#[track_caller]
fn assert_topic_rules(mut client: Client) {
    client.subscribe(&["allowed"]);
    assert!(!is_granted(&mut client, "denied"));
    client.publish_ok("allowed", "hello", 1);
    client.expect("allowed", "hello");
    client.send_publish(&Publish::new("denied", "hello", 1));
    client.expect_closed();
}

#[track_caller]
fn assert_closed_at(mut client: Client, expiry: u64) {
    eventually("the expired login is disconnected", || (!client.ping()).then_some(()));
    assert_eq!(client.expect_closed(), Some(0x87));
    assert!(unix_secs() >= expiry, "disconnected before the login expired");
}

#[test]
fn auth_jwt_checks_tokens_and_disconnects_at_expiry() {
    let secret = random_token();
    let settings = format!(
        r#"from = "password"
        encrypt = "hmac-based"
        hmac_secret = "{secret}"
        hmac_base64 = false
        disconnect_if_expiry = true
        validate_claims.exp = true"#
    );
    let broker = Broker::start_with_plugin(without_acl(), "rmqtt-auth-jwt", &settings);
    let claims = json!({"exp": unix_secs() + 3600, "acl": [
        {"permission": "allow", "action": "all", "topic": "allowed"},
        {"permission": "deny", "action": "all", "topic": "denied"},
    ]});
    for version in Version::COMMON {
        assert_topic_rules(login(&broker, version, &sign(&secret, &claims)).accepted().0);
        for token in [sign("another secret", &claims), sign(&secret, &json!({"exp": unix_secs() - 3600}))] {
            assert_eq!(login(&broker, version, &token).refused(), version.pick(0x87, 5));
        }
    }
    let mut own = broker.client(&broker.user("ua"), Version::V5, "own");
    let expiry = unix_secs() + 4;
    assert_closed_at(login(&broker, Version::V5, &sign(&secret, &json!({"exp": expiry}))).accepted().0, expiry);
    assert!(own.ping());
}

#[test]
fn auth_http_asks_the_service_and_disconnects_at_expiry() {
    let service = WebService::start(|request| match (request["password"].as_str(), request["topic"].as_str()) {
        (Some("right"), _) | (_, Some("allowed")) => json!({"result": "allow"}),
        (Some("expiring"), _) => json!({"result": "allow", "expire_at": unix_secs() + 2, "acl": []}),
        _ => json!({"result": "deny"}),
    });
    let endpoint =
        format!("url = 'http://{}/'\nmethod = 'post'\nheaders.content-type = 'application/json'", service.addr);
    let settings = format!(
        r#"disconnect_if_expiry = true
        [http_auth_req]
        {endpoint}
        params = {{ username = "%u", password = "%P", ipaddr = "%a" }}
        [http_acl_req]
        {endpoint}
        params = {{ access = "%A", topic = "%t" }}"#
    );
    let broker = Broker::start_with_plugin(without_acl(), "rmqtt-auth-http", &settings);
    for version in Version::COMMON {
        assert_topic_rules(login(&broker, version, "right").accepted().0);
        assert_eq!(login(&broker, version, "wrong").refused(), version.pick(0x86, 4));
    }
    service.expect(&json!({"username": "external", "ipaddr": "127.0.0.1"}));
    service.expect(&json!({"access": "2", "topic": "denied"}));
    let expiry = unix_secs() + 2;
    assert_closed_at(login(&broker, Version::V5, "expiring").accepted().0, expiry);
}

fn start_jwt() -> Broker {
    Broker::start_with_plugin(
        without_acl(),
        "rmqtt-auth-jwt",
        &format!("hmac_secret = '{SECRET}'\nhmac_base64 = false"),
    )
}

/// A login whose token allows only these filters.
fn listed(client_id: &str, filters: &[&str]) -> Connect {
    let rule = |permission, topic| json!({"permission": permission, "action": "all", "topic": topic});
    let rules: Vec<_> = filters.iter().map(|filter| rule("allow", *filter)).chain([rule("deny", "#")]).collect();
    let token = sign(SECRET, &json!({"acl": rules}));
    Connect::new(Version::V5, Link::Tcp, client_id).login("external", token)
}

#[test]
fn a_narrower_token_loses_the_subscriptions_and_messages_of_a_wider_one() {
    let broker = start_jwt();
    let mut phone = broker.connect(&listed("phone", &["free", "premium"]).persistent(600)).accepted().0;
    phone.subscribe(&["free", "premium"]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    let mut backend = super::backend(&broker);
    let mut publish = |text| ["premium", "free"].map(|topic| backend.publish_ok(topic, text, 1));
    publish("queued");
    let mut phone = broker.connect(&listed("phone", &["free"]).persistent(600)).accepted().0;
    phone.expect("free", "queued");
    publish("live");
    phone.expect("free", "live");
}

#[test]
fn a_tokens_list_applies_to_its_will() {
    let broker = start_jwt();
    let mut backend = super::backend(&broker);
    backend.subscribe(&["other", "own"]);
    for delay_secs in [0, 1] {
        for topic in ["other", "own"] {
            let will = Publish::new(topic, "gone", 1).with(id::WILL_DELAY, Property::Int(delay_secs));
            broker.connect(&listed("phone", &["own"]).persistent(1).will(will)).accepted().0.cut();
            broker.rest.wait_gone("phone");
        }
        backend.expect("own", "gone");
    }
    assert!(broker.log().contains("the login's acl list"));
}

#[test]
fn the_service_of_auth_http_decides_on_a_will() {
    let service = WebService::start(|request| {
        let is_denied = request["username"] == "external" && request["topic"] == "other";
        json!({"result": if is_denied { "deny" } else { "allow" }})
    });
    let broker = Broker::start_with_plugin_sample(
        without_acl(),
        "rmqtt-auth-http",
        &[("127.0.0.1:9090", &service.addr.to_string())],
    );
    let mut backend = super::backend(&broker);
    backend.subscribe(&["other", "own"]);
    for delay_secs in [0, 1] {
        for topic in ["other", "own"] {
            let will = Publish::new(topic, "gone", 1).with(id::WILL_DELAY, Property::Int(delay_secs));
            let phone = Connect::new(Version::V5, Link::Tcp, "phone").login("external", "right").persistent(1);
            broker.connect(&phone.will(will)).accepted().0.cut();
            broker.rest.wait_gone("phone");
        }
        backend.expect("own", "gone");
    }
}

#[test]
fn a_plugins_user_cannot_take_the_userid_of_a_built_in_backend() {
    let broker = Broker::start_with_plugin_sample(jwt::with_secret(BrokerOptions::new()), "rmqtt-auth-jwt", &[]);
    let service = broker.create("svc-1", "backend", true, false);
    let mut backend = broker.connect(&service.connect(Version::V5, "worker").persistent(600)).accepted().0;
    let login = |client_id, claims| {
        Connect::new(Version::V5, Link::Tcp, client_id).login("backend", jwt::token(SECRET, &claims))
    };
    for client_id in ["worker", "phone"] {
        assert_eq!(broker.connect(&login(client_id, json!({"sub": "backend"}))).refused(), 0x87);
    }
    assert!(backend.ping());
    assert!(broker.connect(&login("other", json!({"sub": "backend", "superuser": true}))).is_accepted());
}

#[test]
fn a_public_key_needs_a_choice_of_issuer_and_audience() {
    let broker = start_jwt();
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(broker.dir().join("key.pem"), key.public_key_pem()).unwrap();
    let config = broker.config();
    for (claims, complaint) in [
        ("exp = true", Some("needs iss and aud")),
        ("iss = 'https://id.example.com', aud = '${username}'", Some("needs aud")),
        ("iss = 'https://id.example.com', azp = 'chat'", None),
        ("iss = [], aud = []", None),
    ] {
        let file = format!(
            "encrypt = 'public-key'\npublic_key = 'key.pem'\nhmac_base64 = false\nvalidate_claims = {{ {claims} }}"
        );
        std::fs::write(broker.dir().join("plugins/rmqtt-auth-jwt.toml"), file).unwrap();
        let output = broker.run(&["check-config", "--enable", "rmqtt-auth-jwt", "--config", config.to_str().unwrap()]);
        assert_eq!(output.status.success(), complaint.is_none(), "{claims}: {output:?}");
        assert!(complaint.is_none_or(|text| format!("{output:?}").contains(text)), "{claims}: {output:?}");
    }
}

#[test]
fn acl_narrows_the_built_in_acl() {
    let settings = r#"disconnect_if_pub_rejected = false
        rules = [
            ["deny", { user = "ua-token" }, "subscribe", ["chat/ua/private"]],
            ["deny", { clientid = "phone" }, "publish", ["updates"]],
            ["allow", "all", "pubsub", ["+/#"]],
        ]"#;
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-acl", settings);
    let (ua, mut watcher) = (broker.user("ua"), broker.watch());
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "phone");
        let granted = ["chat/ua/open", "chat/ua/private", "chat/ub/open"].map(|filter| is_granted(&mut phone, filter));
        assert_eq!(granted, [true, false, false]);
        assert_eq!(phone.publish(&Publish::new("updates", "denied", 1)), Outcome::Acked(version.pick(0x87, 0)));
        phone.publish_ok("chatsync", "allowed", 1);
        watcher.expect("chatsync", "allowed");
    }
}
