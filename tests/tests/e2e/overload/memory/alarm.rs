//! The memory alarm pauses the publishers and lets the consumers in.

use std::time::Duration;

use ciqadamq_tests::amqp::{Message, Native, Queue, method};
use ciqadamq_tests::mqtt::{Event, Packet, Publish};
use ciqadamq_tests::{BrokerOptions, Cgroup, Client, eventually};
use serde_json::json;

use super::{
    LIMIT_BYTES, assert_peak_within_limit, clean, connect, limited, number_of, options, payload, persistent, subscriber,
};

/// The sockets take a whole message of this size, so the test can write one that the broker does not read.
const BYTES: usize = 100_000;
/// Longer than the allocator keeps freed memory, whose release can end an alarm.
const STANDSTILL: Duration = Duration::from_secs(3);

#[test]
fn a_growing_queue_pauses_the_publishers_until_its_consumer_has_come() {
    assert_peak_within_limit(&fill_and_drain(limited()).broker);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_growing_queue_pauses_the_publishers_until_its_consumer_has_come() {
    let cgroup = Cgroup::with_memory(LIMIT_BYTES);
    let _node = fill_and_drain(options().cgroup(&cgroup));
    assert_eq!(cgroup.kills(), 0);
}

fn fill_and_drain(options: BrokerOptions) -> Native {
    let node = Native::start(options.set("mqtt.durability", "memory").set("mqtt.max_mqueue_len", 10_000));
    let rest = &node.broker.rest;
    subscriber(&node, &persistent(&node, "consumer"), "load").disconnect();
    let mut watcher = subscriber(&node, &clean(&node, "watcher"), "note");
    let mut publisher = connect(&node, &clean(&node, "publisher"));

    let sent = publish_until_paused(&node, &mut publisher);
    assert!(node.broker.log().contains("memory alarm: publishers are paused"));
    let ready = rest.get("/ready");
    assert!(ready.status == 200 && ready.json()["reasons"]["memory-alarm"].is_string(), "{}", ready.text());
    assert!(rest.metric("ciqadamq_memory_used_bytes", &[]) > 0.85 * LIMIT_BYTES as f64);
    let refusal = rest.post("/api/v1/publish", &json!({"topic": "note", "payload": "refused", "qos": 1}));
    assert!(refusal.status == 503 && refusal.text().contains("short of memory"), "{}", refusal.text());

    let mut backend = node.backend();
    backend.declare(&Queue::durable("work")).unwrap();
    backend.select_confirms().unwrap();
    backend.send_publish(&Message::direct("work", "paused"), false);
    backend.wait_for(&[method::CONNECTION_BLOCKED]).unwrap();

    // A client that leaves at once loses nothing.
    let mut sensor = connect(&node, &clean(&node, "sensor"));
    sensor.send_publish(&Publish::new("note", "reading", 0));
    sensor.send(&[0xE0, 0]);
    drop(sensor);

    // The consumer's own message waits, but its acknowledgements do not.
    let mut consumer = connect(&node, &persistent(&node, "consumer").receive_maximum(4));
    consumer.send_publish(&Publish::new("note", "back", 0));
    for number in 0..sent {
        assert_eq!(number_of(&consumer.message().payload, 0, BYTES), number);
    }

    assert!(matches!(publisher.packet(), Packet::Ack { code: 0, .. }));
    backend.wait_for(&[method::CONNECTION_UNBLOCKED]).unwrap();
    assert!(backend.await_confirms(0).unwrap());
    assert_eq!(backend.drain("work"), ["paused"]);
    let mut notes = [watcher.message().payload, watcher.message().payload];
    notes.sort();
    assert_eq!(notes, [&b"back"[..], b"reading"]);
    eventually("the log has the end", || node.broker.log().contains("the memory alarm has ended").then_some(()));
    assert_eq!(rest.metric("ciqadamq_memory_alarm", &[]), 0.0);
    node
}

/// Returns the number of messages, of which the last has no acknowledgement yet.
fn publish_until_paused(node: &Native, publisher: &mut Client) -> usize {
    for number in 0..LIMIT_BYTES as usize / BYTES {
        publisher.send_publish(&Publish::new("load", payload(0, number, BYTES), 1));
        loop {
            match publisher.next(STANDSTILL) {
                Event::Packet(Packet::Ack { code: 0, .. }) => break,
                Event::Timeout if node.broker.rest.metric("ciqadamq_memory_alarm", &[]) == 1.0 => return number + 1,
                Event::Timeout => {}
                other => panic!("message {number}: {other:?}"),
            }
        }
    }
    panic!("the node has taken more than its memory");
}
