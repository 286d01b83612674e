//! Push events and receipts follow what devices acknowledge.

use ciqadamq_tests::mqtt::{Publish, Value, id, kind, packet};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Outcome, Version};
use serde_json::json;

/// A broker, its user `ua`, and a backend that follows push events and receipts.
fn start(options: BrokerOptions) -> (Broker, Account, Client) {
    let broker = Broker::start(options);
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    backend.subscribe(&["$events/offline/+", "$events/delivered/+"]);
    let ua = broker.user("ua");
    (broker, ua, backend)
}

fn bytes(text: &str) -> Value {
    Value::Bytes(text.into())
}

#[test]
fn a_message_that_a_connection_never_acknowledges_is_pushed_when_it_ends() {
    let (broker, ua, mut backend) = start(BrokerOptions::new());
    // The first phone is suspended until its Keep Alive runs out. The second sends DISCONNECT.
    for (keep_alive, text) in [(1, "suspended"), (0, "crossed")] {
        let connect = ua.connect(Version::V5, text).persistent(600).keep_alive(keep_alive);
        let mut phone = broker.connect(&connect).accepted().0;
        let topic = format!("chat/ua/{text}");
        phone.subscribe(&[&topic]);
        backend.publish_ok(&topic, text, 1);
        phone.auto_ack = false;
        phone.expect(&topic, text);
        if keep_alive == 0 {
            phone.disconnect();
        }
        let event = backend.message().event("offline");
        assert_eq!((&event["payload"], &event["reason"]), (&json!(text), &json!("disconnected")));
    }
}

#[test]
fn a_late_acknowledgement_has_a_push_event_and_then_a_receipt() {
    let (broker, ua, mut backend) = start(BrokerOptions::new().set("events.push_wait_secs", 1));
    let [mut phone, mut tablet] = ["phone", "tablet"].map(|name| broker.resume_session(&ua, name));
    phone.subscribe(&["chat/ua/#"]);
    tablet.subscribe(&["chat/ua/#"]);
    let message = Publish::new("chat/ua/m", "hello", 1)
        .with(id::CORRELATION_DATA, bytes("m17"))
        .with(id::USER_PROPERTY, Value::Pair("from".into(), "ub".into()));
    assert_eq!(backend.publish(&message), Outcome::Acked(0));
    assert_eq!(backend.message().event("offline")["reason"], "timeout");

    tablet.expect("chat/ua/m", "hello");
    let receipt = backend.message().event("delivered");
    let expected = json!({
        "userid": "ua", "clientid": "tablet", "topic": "chat/ua/m", "qos": 1, "at": receipt["at"],
        "correlation_data": "m17", "correlation_data_encoding": "utf8", "user_properties": [["from", "ub"]],
    });
    assert_eq!(receipt, expected);
    phone.expect("chat/ua/m", "hello");
    backend.publish_ok("chat/ua/next", "next", 1);
    phone.expect("chat/ua/next", "next");
    let next = backend.message().text();
    assert!(next.contains("chat/ua/next"), "{next}");
}

#[test]
fn a_message_that_a_device_refuses_has_a_push_event_and_no_receipt() {
    let (broker, ua, mut backend) = start(BrokerOptions::new());
    let mut phone = broker.resume_session(&ua, "phone");
    assert_eq!(phone.try_subscribe(&[("chat/ua/#", 2)]), [2]);
    phone.auto_ack = false;
    for (qos, ack, code, expected) in [
        (1, kind::PUBACK, 0x80, "offline"),
        (1, kind::PUBACK, 0x99, "offline"),
        (2, kind::PUBREC, 0x80, "offline"),
        (1, kind::PUBACK, 0x10, "delivered"),
    ] {
        let topic = format!("chat/ua/{qos}/{code}");
        backend.publish_ok(&topic, "hello", qos);
        let [high, low] = phone.expect(&topic, "hello").packet_id.unwrap().to_be_bytes();
        phone.send(&packet(ack, 0, &[high, low, code]));
        assert_eq!(backend.message().event(expected)["topic"], topic);
    }
}

#[test]
fn each_device_can_have_its_own_push_event() {
    let (broker, ua, mut backend) = start(BrokerOptions::new().set("events.push_per_device", true));
    broker.leave_session(&ua, "phone", &["chat/ua/#"]);
    let mut desktop = broker.resume_session(&ua, "desktop");
    desktop.subscribe(&["chat/ua/#"]);
    backend.publish_ok("chat/ua/m", "hello", 1);
    assert_eq!(backend.message().event("offline")["clientid"], "phone");
    desktop.expect("chat/ua/m", "hello");
    assert_eq!(backend.message().event("delivered")["clientid"], "desktop");
}

#[test]
fn a_push_event_has_the_messages_properties_and_expiry() {
    let (broker, ua, mut backend) = start(BrokerOptions::new());
    broker.leave_session(&ua, "phone", &["chat/ua/#"]);
    let call = Publish::new("chat/ua/call", "ring", 1)
        .with(id::CONTENT_TYPE, bytes("text/plain"))
        .with(id::USER_PROPERTY, Value::Pair("kind".into(), "call".into()));
    assert_eq!(backend.publish(&call.expiring(30)), Outcome::Acked(0));
    let message = backend.message();
    assert!(message.properties.number(id::MESSAGE_EXPIRY).is_some_and(|secs| secs <= 30));
    let event = message.event("offline");
    assert_eq!((&event["content_type"], &event["user_properties"]), (&json!("text/plain"), &json!([["kind", "call"]])));
    let lifetime = event["expires_at"].as_i64().unwrap() - event["at"].as_i64().unwrap();
    assert!((1..=31_000).contains(&lifetime), "{event}");
}

#[test]
fn a_large_payload_is_shortened_in_its_event_and_marked() {
    for (options, bytes_max) in
        [(BrokerOptions::new(), 1 << 20), (BrokerOptions::new().set("events.max_bytes", 3072), 3072)]
    {
        let (broker, ua, mut backend) = start(options);
        broker.leave_session(&ua, "phone", &["chat/ua/#"]);
        for payload in [vec![0xff; 800_000], "\"é\u{1}".repeat(200_000).into_bytes()] {
            assert_eq!(backend.publish(&Publish::new("chat/ua/photo", payload, 1)), Outcome::Acked(0));
            let message = backend.message();
            assert!((bytes_max * 9 / 10..=bytes_max).contains(&message.payload.len()), "{}", message.payload.len());
            let event = message.event("offline");
            assert_eq!((&event["truncated"], &event["payload_bytes"]), (&json!(true), &json!(800_000)));
        }
        assert_eq!(broker.resume_session(&ua, "phone").message().payload.len(), 800_000);
    }
}
