//! Strict clients disconnect when a string contains control characters (MQTT 5.0 section 5.4.9).

mod replaced;

use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Outcome, Version, mosquitto};

fn messages() -> [Publish; 4] {
    [
        (id::USER_PROPERTY, Value::Pair("name".into(), "a\nb".into())),
        (id::USER_PROPERTY, Value::Pair("a\u{1}b".into(), "value".into())),
        (id::CONTENT_TYPE, Value::Bytes("a\u{7f}b".into())),
        (id::RESPONSE_TOPIC, Value::Bytes("chat/ua/a\u{9f}b".into())),
    ]
    .map(|(id, value)| Publish::new("chatsync", "control", 1).with(id, value))
}

#[test]
fn device_cannot_block_a_mosquitto_backend() {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let backend = mosquitto::Subscriber::start(&broker, &root, &["-c", "-t", "chatsync"]);
    broker.client(&ua, Version::V5, "phone").publish(&messages()[0]);
    broker.client(&ua, Version::V5, "tablet").publish_ok("chatsync", "next", 1);
    assert_eq!(backend.until("next"), [""; 0]);
}

#[test]
fn are_refused_from_users_with_or_without_the_acl() {
    for acl in [true, false] {
        let broker = Broker::start(
            BrokerOptions::new().set("acl.enabled", acl).set("acl.publish_topics", ["chatsync", "chat\tsync"]),
        );
        let (ua, mut watcher) = (broker.user("ua"), broker.watch());
        let in_properties = messages().map(|message| (Version::V5, message));
        let in_topic = Version::COMMON.map(|version| (version, Publish::new("chat\tsync", "control", 1)));
        for (version, message) in in_properties.into_iter().chain(in_topic) {
            let outcome = broker.client(&ua, version, "phone").publish(&message);
            assert_eq!(outcome, Outcome::Closed(version.pick(Some(0x81), None)), "ACL {acl}: {message:?}");
            let connect = ua.connect(version, "tablet").will(message.clone());
            assert!(!broker.connect(&connect).is_accepted(), "ACL {acl}: Will {message:?}");
        }
        assert_eq!(watcher.seen(), []);
        // The payload and Correlation Data are not strings.
        let binary = Publish::new("chatsync", "a\nb", 1).with(id::CORRELATION_DATA, Value::Bytes(vec![0, 10]));
        broker.client(&ua, Version::V5, "phone").publish(&binary);
        watcher.expect("chatsync", "a\nb");
    }
}

fn without_replacement() -> BrokerOptions {
    BrokerOptions::new().set("mqtt.replace_control_characters", false)
}

fn assert_forwarded(broker: &Broker, account: &Account) {
    let mut watcher = broker.watch();
    for message in messages() {
        let (mut client, _) = broker.connect(&account.connect(Version::V5, "sender").will(message.clone())).accepted();
        assert_eq!(client.publish(&message), Outcome::Acked(0));
        assert!(watcher.expect("chatsync", "control").properties.0.contains(&message.properties.0[0]));
        client.disconnect();
    }
    let null = Publish::new("chatsync", "null", 1).with(id::CONTENT_TYPE, Value::Bytes(vec![0]));
    assert_eq!(broker.client(account, Version::V5, "sender").publish(&null), Outcome::Closed(Some(0x81)));
}

#[test]
fn are_forwarded_from_superusers() {
    let broker = Broker::start(without_replacement());
    assert_forwarded(&broker, &broker.superuser("root"));
}

#[test]
fn are_forwarded_from_users_when_allowed() {
    let broker = Broker::start(without_replacement().set("mqtt.allow_control_characters", true));
    assert_forwarded(&broker, &broker.user("ua"));
}
