//! A message with the idempotency key of an accepted one does nothing.

use ciqadamq_tests::amqp::{self, Confirm, Native, Queue, table};
use ciqadamq_tests::rooms::to_users;

use super::*;
use crate::backends::rooms::online;

pub fn with_header(message: amqp::Message, key: &str) -> amqp::Message {
    message.with(|properties| properties.headers = table([(KEY, key.into())]))
}

#[test]
fn a_repeated_publish_reaches_a_device_once_on_a_node_without_settings() {
    let broker = Broker::start_default();
    let mut tab = online(&broker, &broker.user("bob"));
    let mut worker = broker.clean_client(&broker.superuser("backend"), "worker");
    worker.publish_burst([keyed("k", "hello", 1), keyed("k", "hello", 1), keyed("next", "end", 1)]);
    assert_eq!(tab.texts_until(INBOX, "end"), ["hello"]);
}

#[test]
fn the_default_number_of_keys_follows_the_memory_of_the_store() {
    // An eighth of this limit holds 100 keys of 48 bytes.
    let broker = Broker::start(BrokerOptions::new().set("mqtt.msg_max_memory_bytes", 8 * 100 * 48));
    assert!(numbers(0..101).iter().all(|key| !is_duplicate(&broker, &keyed_json(key, "hello"))));
    assert!(is_duplicate(&broker, &keyed_json("1", "hello")));
    assert!(!is_duplicate(&broker, &keyed_json("0", "hello")));
}

#[test]
fn a_message_that_amqp_returns_leaves_no_key() {
    let node = Native::start(BrokerOptions::new());
    let mut channel = node.backend();
    let message = with_header(amqp::Message::new("chat.bob.inbox", "hello"), "key");
    assert_eq!(channel.publish(&message), Ok(Confirm::Returned));
    let mut tab = online(&node.broker, &node.broker.user("bob"));
    assert_eq!(channel.publish(&message), Ok(Confirm::Routed));
    tab.expect(INBOX, "hello");
}

#[test]
fn all_protocols_share_the_keys_and_no_recipient_sees_one() {
    let node = Native::start(BrokerOptions::new());
    let broker = &node.broker;
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let tab = online(broker, &bob);
    let mut mqtt = broker.clean_client(&node.root, "backend");
    let mut channel = node.backend();
    channel.declare_bound(&Queue::durable("archive"), &["chat.bob.inbox"]);
    let over_amqp = |key, text| with_header(amqp::Message::new("chat.bob.inbox", text), key);

    let keys = ["http", "mqtt", "amqp"];
    assert!(!is_duplicate(broker, &keyed_json("http", "http")));
    mqtt.publish_burst([keyed("mqtt", "mqtt", 2)]);
    assert_eq!(channel.publish(&over_amqp("amqp", "amqp")), Ok(Confirm::Routed));
    for key in keys {
        assert!(is_duplicate(broker, &keyed_json(key, "repeat")));
        mqtt.publish(&keyed(key, "repeat", 0));
        mqtt.publish_burst([1, 2].map(|qos| keyed(key, "repeat", qos)));
        assert_eq!(channel.publish(&over_amqp(key, "repeat")), Ok(Confirm::Routed));
    }
    mqtt.publish_ok(INBOX, "end", 1);
    for mut device in [tab, broker.resume_session(&bob, "phone")] {
        for text in keys.into_iter().chain(["end"]) {
            assert_eq!(device.expect(INBOX, text).user_properties(), []);
        }
    }
    for text in keys {
        let copy = channel.get("archive", true).unwrap().unwrap().message;
        assert!(copy.text() == text && !format!("{copy:?}").contains(KEY), "{copy:?}");
    }
    assert_eq!(broker.rest.metric(DUPLICATES, &[]), 15.0);

    // Another exchange is another destination.
    for text in ["direct", "repeat"] {
        assert_eq!(channel.publish(&with_header(amqp::Message::direct("archive", text), "amqp")), Ok(Confirm::Routed));
    }
    assert_eq!(channel.drain("archive"), ["end", "direct"]);
}

#[test]
fn a_key_belongs_to_its_topic_and_its_set_of_userids() {
    let node = Native::start(BrokerOptions::new());
    let broker = &node.broker;
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let tab = online(broker, &bob);
    let room = |text: &str, userids: &[&str]| json!({"topic": "chat/{userid}/inbox", "payload": text, "qos": 1, "userids": userids, "idempotency_key": "k"});
    let batch = [
        room("two", &["ann", "bob"]),
        room("repeat", &["bob", "ann"]),
        room("three", &["ann", "bob", "cy"]),
        keyed_json("k", "alone"),
        json!({"topic": "elsewhere", "payload": "", "idempotency_key": "k"}),
    ];
    let response = post(broker, &json!({"messages": batch})).json();
    assert_eq!(json!([response["duplicates"], response["unmatched"]]), json!([[1], [4]]), "{response}");

    let mut repeat = amqp::Message::new("chat.{userid}.inbox", "repeat");
    repeat.properties.headers = table([(KEY, "k".into()), ("x-userids", "cy,bob,ann".into())]);
    assert_eq!(node.backend().publish(&repeat), Ok(Confirm::Routed));
    let repeat = to_users("bob,ann,bob", "repeat", 1).with_user_property(KEY, "k");
    broker.clean_client(&node.root, "backend").publish_burst([repeat, Publish::new(INBOX, "end", 1)]);
    for mut device in [tab, broker.resume_session(&bob, "phone")] {
        assert_eq!(device.texts_until(INBOX, "end"), ["two", "three", "alone"]);
    }
}

#[test]
fn a_repeat_does_not_replace_a_newer_retained_message() {
    let broker = Broker::start_default();
    let mut tab = online(&broker, &broker.user("bob"));
    let mut backend = broker.clean_client(&broker.superuser("backend"), "backend");
    backend.publish_burst(["old", "new", "old"].map(|text| keyed(text, text, 1).retained()));
    backend.publish_burst([keyed("old", "", 1).retained(), Publish::new(INBOX, "end", 1)]);
    assert_eq!(tab.texts_until(INBOX, "end"), ["old", "new"]);
    backend.subscribe(&[INBOX]);
    let retained = backend.expect(INBOX, "new");
    assert!(retained.retain && retained.user_properties().is_empty(), "{retained:?}");
}

#[test]
fn the_key_of_an_ordinary_user_suppresses_nothing_and_reaches_no_backend() {
    let mut node = Native::start(BrokerOptions::new().set("mqtt.idempotency_keys", 0));
    let eve = node.broker.user("eve");
    let to_backend = |key, text| Publish::new(TOPIC, text, 1).with_user_property(KEY, key);
    node.broker.leave_session(&node.root, "worker", &[SHARED]);
    node.backend().declare_bound(&Queue::durable("archive"), &[TOPIC]);
    let send_with_both_protocols = |node: &Native, key, text| {
        node.broker.clean_client(&eve, "phone").publish_burst([to_backend(key, text)]);
        let message = with_header(amqp::Message::new(TOPIC, text), key);
        assert_eq!(node.log_in(&eve).unwrap().publish(&message), Ok(Confirm::Routed));
    };
    send_with_both_protocols(&node, "k", "before keys were on");
    node.broker.set("mqtt.idempotency_keys", 1000);
    node.broker.restart();
    send_with_both_protocols(&node, "k", "valid");
    send_with_both_protocols(&node, "", "empty");
    let of_backend = [to_backend("k", "backend"), to_backend("other", "backend")];
    node.broker.clean_client(&node.root, "backend").publish_burst(of_backend);

    let mut worker = node.broker.resume_session(&node.root, "worker");
    let mut channel = node.backend();
    for text in ["before keys were on", "valid", "empty", "backend"].into_iter().flat_map(|text| [text; 2]) {
        assert_eq!(worker.expect(TOPIC, text).user_properties(), [], "{text}");
        let copy = channel.get("archive", true).unwrap().unwrap().message;
        assert!(copy.text() == text && !format!("{copy:?}").contains(KEY), "{copy:?}");
    }
}

#[test]
fn keys_survive_a_crash_and_a_restore_and_status_warns_if_they_are_displaced_early() {
    let options = || BrokerOptions::new().set("mqtt.idempotency_keys", 3);
    let mut old = Broker::start(options());
    let message = keyed_json("first", "hello");
    assert!(!is_duplicate(&old, &message));
    old.kill9();
    old.start_again();
    assert!(is_duplicate(&old, &message));
    assert_eq!(old.cli("status", 0).trim(), "no problems");

    let new = restored_copy(&old, options());
    assert!(is_duplicate(&new, &message));
    assert!(numbers(0..3).iter().all(|key| !is_duplicate(&new, &keyed_json(key, "newer"))));
    assert!(!is_duplicate(&new, &message));
    eventually("the gauge has the keys", || (new.rest.metric("ciqadamq_idempotency_keys", &[]) == 3.0).then_some(()));
    assert!(new.rest.metric("ciqadamq_idempotency_key_seconds", &[]) < 600.0);
    let status = new.cli("status", 1);
    assert!(
        status.contains("The 3 idempotency keys last only") && status.contains("mqtt.idempotency_keys"),
        "{status}"
    );
}
