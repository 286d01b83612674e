//! A client that makes progress keeps its connection, however long private copies wait for memory.

use std::thread;

use ciqadamq_tests::amqp::{self, Login, Native, Queue};
use ciqadamq_tests::mqtt::{self, Publish, Value, id, kind};
use ciqadamq_tests::slow_link::{self, Bottleneck};
use ciqadamq_tests::{Client, Version, WAIT, eventually};

use super::phones::TICK;
use super::{assert_peak_within_limit, clean, connect, limited, payload, persistent, shed_connections, subscriber};

#[test]
fn stalled_receivers_are_disconnected_but_no_slow_reader_or_sender_beside_them() {
    const BYTES: usize = 900_000;
    const BYTES_PER_SEC: u32 = 50_000;
    let node = Native::start(limited());
    let large = payload(0, 1, BYTES);
    let mut backend = connect(&node, &clean(&node, "backend"));
    let names: Vec<_> = (0..90).map(|number| format!("stalled{number}")).collect();
    let sessions = names.iter().zip([clean, persistent].into_iter().cycle());
    let _stalled: Vec<_> = sessions.map(|(name, login)| subscriber(&node, &login(&node, name), "stalled")).collect();
    let mut late = [clean(&node, "late-1"), persistent(&node, "late-2")].map(|login| subscriber(&node, &login, "late"));
    let with_properties = |topic| {
        let property = || Value::Pair("name".into(), "v".repeat(60_000).into());
        (0..15).fold(Publish::new(topic, "text", 1), |message, _| message.with(id::USER_PROPERTY, property()))
    };

    let link = |addr| slow_link::open(addr, BYTES_PER_SEC, Bottleneck::Direct);
    let mut reader = Client::connect(&clean(&node, "reader"), link(node.broker.tcp)).accepted().0;
    reader.subscribe(&["slow"]);
    let mut consumer = Login::from(&node.root).connect(link(node.amqp)).unwrap();
    consumer.timeout = 8 * WAIT;
    consumer.declare(&Queue::durable("slow")).unwrap();
    consumer.consume("slow").unwrap();
    let mut sender = connect(&node, &clean(&node, "sender"));

    backend.publish_burst([Publish::new("slow", &large, 1)]);
    node.backend().publish(&amqp::Message::direct("slow", &large)).unwrap();
    thread::scope(|scope| {
        // The copies of the properties exceed the budget, so the later ones get room only from disconnected receivers.
        scope.spawn(|| {
            backend.publish_burst([with_properties("stalled"), Publish::new("late", &large, 1)]);
            assert!(late.iter_mut().all(|late| late.message_within(8 * WAIT).unwrap().payload == large));
            backend.publish_burst([with_properties("late")]);
            assert!(late.iter_mut().all(|late| late.message_within(8 * WAIT).unwrap().payload == b"text"));
        });
        scope.spawn(|| assert!(reader.message_within(8 * WAIT).unwrap().payload == large));
        scope.spawn(|| assert!(consumer.delivery().message.body == large));
        let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
        for piece in upload.chunks(BYTES_PER_SEC as usize / 10) {
            sender.send(piece);
            thread::sleep(TICK);
        }
        assert_eq!(sender.expect_ack(kind::PUBACK, 1), mqtt::reason::NO_MATCHING_SUBSCRIBERS);
    });

    eventually("stalled receivers are disconnected", || (shed_connections(&node) > 0.0).then_some(()));
    let last_disconnect =
        |name| node.broker.rest.get(&format!("/api/v1/sessions/{name}")).json()["last_disconnect"].take();
    let cause =
        eventually("a disconnect is recorded", || names.iter().map(last_disconnect).find(|last| last.is_object()));
    assert_eq!(cause["code"], "low_memory");
    assert!(cause["reason"].as_str().unwrap().contains("the node was short of memory"));
    assert!(reader.ping());
    consumer.inspect("slow").unwrap();
    assert_peak_within_limit(&node.broker);
}
