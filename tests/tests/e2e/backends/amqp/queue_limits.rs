//! Queue arguments that limit age, length and redeliveries, and the store's quota.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::amqp::{Confirm, Message, Native, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{BrokerOptions, Outcome, Version, eventually};

use super::queues::wait_deleted;

shared_cases![
    the_shorter_of_queue_ttl_and_expiration_applies,
    a_full_queue_drops_its_oldest_message,
    a_full_queue_with_reject_publish_refuses_the_newest,
    an_unused_queue_expires,
    a_message_is_dropped_after_its_delivery_limit,
];

fn the_shorter_of_queue_ttl_and_expiration_applies(site: &Site) {
    let mut backend = site.backend();
    let short = backend.declare_bound(&Queue::durable("short").with("x-message-ttl", 50), &["aging"]);
    let long = backend.declare_bound(&Queue::durable("long").with("x-message-ttl", 600_000), &["aging"]);
    for millis in [Some("50"), Some("900000"), None] {
        let message = Message::new("aging", millis.unwrap_or("none"));
        let message = message.with(|properties| properties.expiration = millis.map(Into::into));
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    }
    site.device("phone").publish_ok("aging", "mqtt", 1);
    eventually("the messages expire", || (backend.inspect(&short).unwrap().messages == 0).then_some(()));
    assert_eq!(backend.get(&short, true), Ok(None));
    assert_eq!(backend.drain(&long), ["900000", "none", "mqtt"]);
}

fn a_full_queue_drops_its_oldest_message(site: &Site) {
    let mut backend = site.backend();
    let by_count = backend.declare_bound(&Queue::durable("by-count").with("x-max-length", 2), &[]);
    backend.fill(&by_count, &["1", "2", "3", "4"]);
    assert_eq!(backend.drain(&by_count), ["3", "4"]);

    let by_size = backend.declare_bound(&Queue::durable("by-size").with("x-max-length-bytes", 2500), &[]);
    let bodies = ["a", "b", "c"].map(|letter| letter.repeat(1000));
    backend.fill(&by_size, &bodies.each_ref().map(String::as_str));
    assert_eq!(backend.drain(&by_size), bodies[1..]);
}

fn a_full_queue_with_reject_publish_refuses_the_newest(site: &Site) {
    let mut backend = site.backend();
    let queue = Queue::durable("bounded").with("x-max-length", 2).with("x-overflow", "reject-publish");
    let queue = backend.declare_bound(&queue, &["bounded.key"]);
    backend.fill(&queue, &["1", "2"]);
    assert_eq!(backend.publish(&Message::new("bounded.key", "3")), Ok(Confirm::Refused));
    assert_eq!(backend.drain(&queue), ["1", "2"]);
    assert_eq!(backend.publish(&Message::new("bounded.key", "4")), Ok(Confirm::Routed));
}

fn an_unused_queue_expires(site: &Site) {
    let mut backend = site.backend();
    let lasting = backend.declare_bound(&Queue::durable("lasting").with("x-expires", 600_000), &[]);
    let fleeting = backend.declare_bound(&Queue::durable("fleeting").with("x-expires", 100), &[]);
    wait_deleted(&mut backend, &fleeting);
    assert!(backend.inspect(&lasting).is_ok());
}

fn a_message_is_dropped_after_its_delivery_limit(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::quorum("poisoned").with("x-delivery-limit", 2), &[]);
    backend.fill(&queue, &["poison"]);
    backend.consume(&queue).unwrap();
    for attempt in 0..3 {
        let delivery = backend.delivery();
        assert_eq!((delivery.message.text().as_str(), delivery.is_redelivered), ("poison", attempt > 0));
        backend.reject(delivery.tag, true);
    }
    backend.fill(&queue, &["next"]);
    assert_eq!(backend.delivery().message.text(), "next");
}

#[test]
fn the_limits_of_mqtt_sessions_do_not_apply_to_a_queue() {
    let node = Native::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 2).set("mqtt.message_expiry_secs", 1));
    let mut backend = node.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    let mut device = node.broker.client(&node.broker.user("u1"), Version::V5, "phone");
    for body in ["1", "2", "3"] {
        device.publish_ok("chatsync", body, 1);
    }
    assert_eq!(backend.publish(&Message::new("chatsync", "4")), Ok(Confirm::Routed));
    // The messages must outlive the expiry of MQTT sessions.
    thread::sleep(Duration::from_millis(2100));
    assert_eq!(node.broker.rest.metric("ciqadamq_amqp_queue_messages", &[&queue]), 4.0);
    assert_eq!(backend.drain(&queue), ["1", "2", "3", "4"]);
}

#[test]
fn a_queue_with_three_quarters_of_the_store_refuses_both_protocols_until_it_is_consumed() {
    let node = Native::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 8));
    let mut backend = node.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    let stored = ["1", "2", "3", "4", "5", "6"];
    backend.fill(&queue, &stored);
    assert_eq!(backend.publish(&Message::new("chatsync", "refused")), Ok(Confirm::Refused));
    let mut device = node.broker.client(&node.root, Version::V5, "phone");
    assert_eq!(device.publish(&Publish::new("chatsync", "refused", 1)), Outcome::Acked(0x97));
    assert_eq!(backend.drain(&queue), stored);

    backend.fill(&queue, &stored);
    assert_eq!(backend.delete(&queue), Ok(6));
    backend.declare(&Queue::durable(&queue)).unwrap();
    backend.fill(&queue, &stored);
}
