//! A slow upload keeps its connection, and stops no delivery.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::{self, Event, Packet, Publish, kind};
use ciqadamq_tests::{Version, WAIT, eventually};

use super::phones::TICK;
use super::{clean, connect, options, payload, persistent, subscriber};

/// The upload takes over 6 s, and the Keep Alive would end after 4.5 s.
#[test]
fn an_upload_at_128_kbit_s_may_last_longer_than_the_keep_alive() {
    let node = Native::start(options());
    let mut receiver = subscriber(&node, &clean(&node, "receiver"), "upload");
    let picture = payload(0, 1, 100_000);
    let mut phone = connect(&node, &clean(&node, "phone").keep_alive(3));
    for piece in mqtt::publish(Version::V5, &Publish::new("upload", &picture, 1), 1).chunks(1600) {
        thread::sleep(TICK);
        phone.send(piece);
    }
    assert_eq!(phone.expect_ack(kind::PUBACK, 1), 0);
    assert!(receiver.message().payload == picture);
}

#[test]
fn a_sender_that_only_drips_bytes_exceeds_its_keep_alive() {
    const KEEP_ALIVE_TIMEOUT: u8 = 0x8d;
    let node = Native::start(options());
    let upload = mqtt::publish(Version::V5, &Publish::new("upload", payload(0, 1, 100_000), 1), 1);
    let mut sender = connect(&node, &clean(&node, "sender").keep_alive(1));
    let began = Instant::now();
    let end = upload.chunks(10).take_while(|_| began.elapsed() < 2 * WAIT).find_map(|bytes| {
        sender.send(bytes);
        Some(sender.next(Duration::from_millis(200))).filter(|event| !matches!(event, Event::Timeout))
    });
    assert!(matches!(end, Some(Event::Packet(Packet::Disconnect { code: KEEP_ALIVE_TIMEOUT, .. }))), "{end:?}");
}

#[test]
fn incomplete_uploads_above_the_budget_stop_no_delivery() {
    let node = Native::start(options().set("limits.memory_bytes", "512MB"));
    let large = payload(0, 1, 900_000);
    let upload = mqtt::publish(Version::V5, &Publish::new("upload", &large, 1), 1);
    let (most, rest) = upload.split_at(upload.len() - 1);
    let mut senders: Vec<_> =
        (0..150).map(|number| connect(&node, &clean(&node, &format!("sender{number}")))).collect();
    senders.iter_mut().for_each(|sender| sender.send(most));
    let buffered_bytes = || node.broker.rest.metric("ciqadamq_buffered_bytes", &[]);
    eventually("the uploads take over a quarter of the memory", || (buffered_bytes() > 134.5e6).then_some(()));

    let mut worker = subscriber(&node, &persistent(&node, "worker"), "$share/workers/chatsync");
    connect(&node, &clean(&node, "backend")).publish_burst([Publish::new("chatsync", &large, 1)]);
    assert!(worker.message().payload == large);
    for mut sender in senders {
        sender.send(rest);
        assert!(sender.expect_ack(kind::PUBACK, 1) < 0x80);
    }
}
