//! The official plugins and topics with `$` in a later level.

use ciqadamq_tests::jwt::sign;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Outcome, Version, eventually};
use serde_json::json;

use super::backend;

/// Checks both actions on each topic, and that a superuser gets only the allowed messages.
#[track_caller]
fn assert_rules(broker: &Broker, mut client: Client, expected: &[(&str, bool)]) {
    let mut watcher = broker.watch();
    for &(topic, is_allowed) in expected {
        assert_eq!(client.may_subscribe(topic), is_allowed, "subscribe {topic}");
        let code = if is_allowed { 0 } else { 0x87 };
        assert_eq!(client.publish(&Publish::new(topic, "x", 1)), Outcome::Acked(code), "publish {topic}");
    }
    let seen: Vec<_> = watcher.seen().into_iter().map(|(topic, _)| topic).collect();
    let allowed: Vec<_> = expected.iter().filter(|(_, is_allowed)| *is_allowed).map(|(topic, _)| *topic).collect();
    assert_eq!(seen, allowed);
}

const VERDICTS: [(&str, bool); 7] = [
    ("homie/lamp/$state", true),
    ("homie/lamp/light/$name", true),
    ("homie/lamp/$secret", false),
    ("homie/vault/$state", false),
    ("homie/vault/$a/$b", false),
    ("flat/$a", true),
    ("flat/$a/b", false),
];

#[test]
fn the_rules_of_rmqtt_acl_apply() {
    for priority in [10, 120] {
        let settings = format!(
            r#"priority = {priority}
            disconnect_if_pub_rejected = false
            rules = [
                ["allow", {{ user = "watcher" }}, "pubsub"],
                ["deny", "all", "pubsub", ["homie/vault/#", {{ eq = "homie/%c/$secret" }}]],
                ["allow", "all", "pubsub", ["homie/#", "flat/+"]],
            ]"#
        );
        let broker = Broker::start_with_plugin(BrokerOptions::new().set("acl.enabled", false), "rmqtt-acl", &settings);
        assert_rules(&broker, broker.client(&broker.user("ua"), Version::V5, "lamp"), &VERDICTS);
    }
}

#[test]
fn a_deny_rule_of_rmqtt_acl_narrows_the_built_in_acl() {
    let settings = r#"rules = [["deny", "all", "subscribe", ["homie/ua/private/#"]], ["allow", "all", "pubsub"]]"#;
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-acl", settings);
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    let granted =
        ["homie/ua/$state", "homie/ua/private/$state", "homie/ub/$state"].map(|filter| phone.may_subscribe(filter));
    assert_eq!(granted, [true, false, false]);
    assert!(backend(&broker).may_subscribe("homie/ua/private/$state"));
}

#[test]
fn the_rules_in_a_token_apply() {
    let settings = r#"from = "password"
        encrypt = "hmac-based"
        hmac_secret = "the key of these tests"
        hmac_base64 = false
        disconnect_if_pub_rejected = false
        validate_claims.exp = true"#;
    let broker = Broker::start_with_plugin(BrokerOptions::new().set("acl.enabled", false), "rmqtt-auth-jwt", settings);
    let rule = |permission: &str, topic: &str| json!({"permission": permission, "action": "all", "topic": topic});
    let rules = [
        rule("deny", "homie/vault/#"),
        rule("deny", "eq homie/lamp/$secret"),
        rule("allow", "homie/#"),
        rule("allow", "flat/+"),
        rule("deny", "#"),
    ];
    let connect = Connect::new(Version::V5, Link::Tcp, "lamp")
        .login("external", sign("the key of these tests", &json!({"acl": rules})));
    assert_rules(&broker, broker.connect(&connect).accepted().0, &VERDICTS);
}

#[test]
fn rmqtt_retainer_keeps_topics_with_dollar_levels() {
    let mut broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-retainer", "");
    let root = broker.superuser("root");
    broker.client(&root, Version::V5, "lamp").publish_burst([Publish::new("homie/lamp/$state", "ready", 1).retained()]);
    broker.restart();
    for filter in ["homie/+/$state", "homie/#"] {
        let mut controller = broker.client(&root, Version::V5, "controller");
        controller.subscribe(&[filter]);
        assert!(controller.expect("homie/lamp/$state", "ready").retain);
    }
}

#[test]
fn rmqtt_message_storage_replays_topics_with_dollar_levels() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-message-storage", "");
    backend(&broker).publish_ok("homie/ua/$state", "ready", 1);
    let ua = broker.user("ua");
    // The plugin stores in the background.
    let message = eventually("the message is replayed", || {
        let mut phone = broker.client(&ua, Version::V5, "phone");
        phone.subscribe(&["homie/ua/$state"]);
        phone.message_within(std::time::Duration::from_secs(1)).ok()
    });
    assert_eq!(message.topic, "homie/ua/$state");
}
