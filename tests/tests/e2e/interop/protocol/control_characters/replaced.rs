//! By default, no message of the backend blocks the queue of a libmosquitto device.

use std::time::Duration;

use ciqadamq_tests::amqp::{self, Confirm, Native, Queue, table};
use ciqadamq_tests::eventually;
use serde_json::json;

use super::*;

const INBOX: &str = "chat/ua/inbox";

fn with_preview(message: Publish, preview: &str) -> Publish {
    message.with(id::USER_PROPERTY, Value::Pair("preview".into(), preview.into()))
}

/// Every character that libmosquitto refuses, apart from NUL, which no MQTT string can hold.
fn refused_characters() -> String {
    let plane_ends = (0..=0x10).flat_map(|plane| [plane << 16 | 0xFFFE, plane << 16 | 0xFFFF]);
    (1..0x20).chain(0x7F..0xA0).chain(0xFDD0..0xFDF0).chain(plane_ends).filter_map(char::from_u32).collect()
}

#[test]
fn mosquitto_gets_spaces_in_every_string_from_every_source() {
    let node = Native::start(BrokerOptions::new());
    let broker = &node.broker;
    let format = ["-t", "chat/ua/#", "-F", "%p|%t|%C|%R|%P"];
    let device = mosquitto::Subscriber::start(broker, &broker.user("ua"), &format);

    let mut backend = broker.client(&node.root, Version::V5, "backend");
    let everything = Publish::new("chat/ua/a\tb", "mqtt", 1)
        .with(id::CONTENT_TYPE, Value::Bytes("c\u{7f}d".into()))
        .with(id::RESPONSE_TOPIC, Value::Bytes("e\u{9f}f".into()))
        .with(id::USER_PROPERTY, Value::Pair("g\u{1}h".into(), format!("ä{}😀", refused_characters()).into()));
    let room = with_preview(Publish::new("chat/{userid}/inbox", "room", 1), "a\r\nb")
        .with(id::USER_PROPERTY, Value::Pair("x-userids".into(), "ua,ub".into()));
    for message in [everything, room] {
        assert_eq!(backend.publish(&message), Outcome::Acked(0));
    }

    let mut worker = node.backend();
    worker.declare_bound(&Queue::durable("archive"), &["chat.ua.inbox"]);
    let headers = table([("preview", "a\nb".into())]);
    let letter = amqp::Message::new("chat.ua.inbox", "amqp").with(|properties| properties.headers = headers.clone());
    assert_eq!(worker.publish(&letter), Ok(Confirm::Routed));
    assert_eq!(worker.get("archive", true).unwrap().unwrap().message.properties.headers, headers);
    let with_nul = table([("preview", "a\0b".into())]);
    let letter = amqp::Message::new("chat.ua.inbox", "nul").with(|properties| properties.headers = with_nul);
    assert_eq!(worker.publish(&letter), Ok(Confirm::Routed));

    let properties = json!({"user_properties": [["preview", "a\nb"]]});
    let request = json!({"topic": INBOX, "payload": "rest", "qos": 1, "properties": properties});
    let response = broker.rest.post("/api/v1/publish", &request);
    assert_eq!(response.status, 200, "{}", response.text());

    backend.publish_ok(INBOX, "last", 1);
    let spaces = " ".repeat(refused_characters().chars().count());
    let expected = [
        format!("mqtt|chat/ua/a b|c d|e f|g h:ä{spaces}😀"),
        format!("room|{INBOX}|||preview:a  b"),
        format!("amqp|{INBOX}|||preview:a b"),
        format!("nul|{INBOX}|||"),
        format!("rest|{INBOX}|||preview:a b"),
    ];
    assert_eq!(device.until(&format!("last|{INBOX}|||")), expected);
}

#[test]
fn mosquitto_gets_the_messages_that_were_stored_before_the_key_was_set() {
    let mut broker = Broker::start(without_replacement());
    let (root, user) = (broker.superuser("root"), broker.user("ua"));
    let (mut phone, _) = broker.connect(&user.connect(Version::V5, "mosquitto_sub").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();
    broker.rest.wait_offline("mosquitto_sub");
    let stored = with_preview(Publish::new(INBOX, "stored", 1), "a\nb").retained();
    assert_eq!(broker.client(&root, Version::V5, "backend").publish(&stored), Outcome::Acked(0));

    broker.set("mqtt.replace_control_characters", true);
    broker.restart();
    let device = mosquitto::Subscriber::start(&broker, &user, &["-c", "-t", "chat/ua/#", "-F", "%r %p %P"]);
    assert_eq!(device.until("1 stored preview:a b"), ["0 stored preview:a b"]);
}

#[test]
fn a_trusted_login_may_send_them_and_a_device_may_not() {
    let options = BrokerOptions::new().set("limits.trusted_users", ["app"]);
    let broker = Broker::start(options);
    let (app, user, mut watcher) = (broker.create("app", "app", false, false), broker.user("ua"), broker.watch());
    let message = with_preview(Publish::new("chatsync", "text", 1), "a\nb");
    assert_eq!(broker.client(&user, Version::V5, "phone").publish(&message), Outcome::Closed(Some(0x81)));
    assert_eq!(broker.client(&app, Version::V5, "worker").publish(&message), Outcome::Acked(0));
    let replaced = (id::USER_PROPERTY, Value::Pair("preview".into(), "a b".into()));
    assert!(watcher.expect("chatsync", "text").properties.0.contains(&replaced));
}

#[test]
fn a_bridged_mosquitto_gets_spaces_and_loses_no_later_message() {
    let remote = mosquitto::Server::start("");
    let mut receiver = remote.client("receiver");
    receiver.subscribe(&["chat/#"]);
    let settings = format!(
        r#"[[bridges]]
        enable = true
        name = "test"
        client_id_prefix = "bridge"
        server = "tcp://{}"
        concurrent_client_limit = 1
        mqtt_ver = "v5"
        [[bridges.entries]]
        local.topic_filter = "chat/#"
        remote.topic = "${{local.topic}}"
        remote.qos = 1"#,
        remote.addr()
    );
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-bridge-egress-mqtt", &settings);
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    eventually("the bridge is connected", || {
        backend.publish_ok("chat/probe", "", 1);
        receiver.message_within(Duration::from_millis(100)).ok()
    });

    let properties = json!({"user_properties": [["preview", "a\nb"]]});
    let request = json!({"topic": INBOX, "payload": "rest", "qos": 1, "properties": properties});
    assert_eq!(broker.rest.post("/api/v1/publish", &request).status, 200);
    backend.publish_ok("chat/ua/a\tb", "mqtt", 1);
    backend.publish_ok(INBOX, "last", 1);

    let messages = std::iter::repeat_with(|| receiver.message()).filter(|message| message.topic != "chat/probe");
    let mut messages: Vec<_> = messages.take(3).collect();
    messages.sort_by(|one, other| one.payload.cmp(&other.payload));
    assert_eq!(Vec::from_iter(messages.iter().map(|message| &*message.topic)), [INBOX, "chat/ua/a b", INBOX]);
    assert!(messages[2].properties.0.contains(&(id::USER_PROPERTY, Value::Pair("preview".into(), "a b".into()))));
}
