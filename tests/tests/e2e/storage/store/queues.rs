//! AMQP queues under the store's limits.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::amqp::{Confirm, Message, Native, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Version};

use super::store;

#[test]
fn events_that_nobody_consumes_leave_room_for_messages() {
    let node = Native::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 100));
    node.backend().declare_bound(&Queue::durable("presence"), &["$events.presence.*"]);
    let ua = node.broker.user("ua");
    for _ in 0..100 {
        node.broker.client(&ua, Version::V5, "phone").disconnect();
    }
    let mut phone = node.broker.resume_session(&ua, "phone");
    let stored = store(&node.broker)["messages"].as_u64().unwrap();
    assert!((50..=100).contains(&stored), "{stored}");
    phone.subscribe(&["chat/ua/m"]);
    node.broker.client(&node.root, Version::V5, "backend").publish_ok("chat/ua/m", "hello", 1);
    phone.expect("chat/ua/m", "hello");
}

#[test]
fn a_message_for_a_queue_keeps_an_expiry_that_is_too_long_for_sessions() {
    let node = Native::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    let mut backend = node.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    let mut phone = node.broker.client(&node.broker.user("ua"), Version::V5, "phone");
    phone.publish_burst([Publish::new("chatsync", "mqtt", 1).expiring(3600)]);
    let message = Message::new("chatsync", "amqp").with(|properties| properties.expiration = Some("3600000".into()));
    assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    // The messages must outlive the expiry of MQTT sessions.
    thread::sleep(Duration::from_millis(2100));
    assert_eq!(backend.drain(&queue), ["mqtt", "amqp"]);
}
