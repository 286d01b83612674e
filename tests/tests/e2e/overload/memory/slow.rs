//! A client that makes progress keeps its connection, however long others wait for the memory of its buffers.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{self, Login, Queue};
use ciqadamq_tests::mqtt::{self, Publish, kind};
use ciqadamq_tests::slow_link::{self, Bottleneck};
use ciqadamq_tests::{Client, Version, WAIT, eventually, eventually_within};

use super::phones::{self, PERSISTENT, Phone, Room, TICK, with_own_messages};
use super::{assert_peak_within_limit, clean, connect, limited, options, payload, shed_connections, subscriber};
use crate::backends::amqp::native::Native;

#[test]
fn stalled_receivers_are_disconnected_but_no_slow_reader_or_sender_beside_them() {
    const BYTES: usize = 900_000;
    const BYTES_PER_SEC: u32 = 50_000;
    let node = Native::start(limited());
    let large = payload(0, 1, BYTES);
    let mut backend = connect(&node, &clean(&node, "backend"));
    let names: Vec<_> = (0..90).map(|number| format!("stalled{number}")).collect();
    let _stalled: Vec<_> = names.iter().map(|name| subscriber(&node, &clean(&node, name), name)).collect();
    let mut late = subscriber(&node, &clean(&node, "late"), "late");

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
        // These messages exceed the budget, so the later ones get their turn only from receivers that are disconnected.
        scope.spawn(|| {
            for topic in names.iter().map(String::as_str).chain(["late"]) {
                backend.publish_burst([Publish::new(topic, &large, 1)]);
            }
            assert!(late.message_within(8 * WAIT).unwrap().payload == large);
        });
        scope.spawn(|| assert!(reader.message_within(8 * WAIT).unwrap().payload == large));
        scope.spawn(|| assert!(consumer.delivery().message.body == large));
        let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
        for piece in upload.chunks(BYTES_PER_SEC as usize / 10) {
            sender.send(piece);
            thread::sleep(TICK);
        }
        assert_eq!(sender.expect_ack(kind::PUBACK, 1), 0);
    });

    assert!(shed_connections(&node) > 0.0);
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

#[test]
fn a_long_wait_for_the_budget_spares_a_room_and_is_a_problem_until_it_ends() {
    let node = Native::start(limited());
    let mut room = Room::join(&node, 20, PERSISTENT);
    let mut backend = connect(&node, &clean(&node, "backend"));
    let (mut viewers, video) = with_own_messages(&node, 110, 1_000_000);
    let picture = payload(0, 1, 500_000);
    backend.publish_burst([room.message(&picture)]);
    while !room.phones.iter().all(Phone::has_message) {
        thread::sleep(TICK);
        viewers.iter_mut().for_each(|viewer| viewer.read(&video, phones::BYTES_PER_SEC / 4));
        room.phones.iter_mut().for_each(|phone| phone.read(&picture, 8 * phones::BYTES_PER_SEC));
        assert!(!viewers.iter().all(Phone::has_begun), "the room has waited for all videos");
    }

    let is_listed = || node.broker.rest.get("/api/v1/problems").text().contains("send-buffers");
    eventually_within(8 * WAIT, "the wait is listed", || {
        thread::sleep(TICK);
        viewers.iter_mut().for_each(|viewer| viewer.read(&video, phones::BYTES_PER_SEC / 4));
        is_listed().then_some(())
    });
    assert_eq!(node.broker.rest.get("/ready").status, 200);
    assert_eq!(shed_connections(&node), 0.0);

    drop(viewers);
    eventually("the problem ends", || (!is_listed()).then_some(()));
}

#[test]
fn a_line_of_slow_phones_leaves_room_for_a_fast_reader() {
    /// The reserve opens fully in this time.
    const OPENING: Duration = Duration::from_secs(13);
    // With less memory, the budget would depend on the size of the build.
    let node = Native::start(options().set("limits.memory_bytes", 512 << 20));
    let mut backend = connect(&node, &clean(&node, "backend"));
    let device = node.broker.user("reader").connect(Version::V5, "reader").keep_alive(0);
    let mut reader = subscriber(&node, &device, "chat/reader/m");
    let (mut viewers, video) = with_own_messages(&node, 145, 1_000_000);
    viewers.iter().for_each(Phone::limit_receive_buffer);
    let mut watch = || {
        viewers.iter_mut().for_each(|viewer| viewer.read(&video, phones::BYTES_PER_SEC / 5));
        assert!(viewers.iter().all(|viewer| viewer.received_bytes < 700_000), "the reader waits for the videos");
    };
    let began = Instant::now();
    while began.elapsed() < OPENING {
        watch();
        thread::sleep(TICK);
    }

    for picture in (0..3).map(|number| payload(0, number, 200_000)) {
        backend.publish_burst([Publish::new("chat/reader/m", &picture, 1)]);
        while !reader.message_within(TICK).is_ok_and(|message| message.payload == picture) {
            watch();
        }
    }
    assert!(!viewers.iter().all(Phone::has_begun), "no video waits");
    assert_eq!(shed_connections(&node), 0.0);
}
