//! A connection holds the identifiers of stored messages, and not their payloads or files.

use std::fs;
use std::path::Path;

use ciqadamq_tests::amqp::{Message, Native, Queue, method};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{WAIT, eventually_within, happens_within};

use super::{assert_peak_within_limit, clean, connect, limited, number_of, options, payload, persistent, subscriber};

#[test]
fn eight_sessions_that_do_not_acknowledge_50_mb_each_cost_no_memory() {
    const MESSAGES: usize = 1000;
    const BYTES: usize = 50_000;
    let node = Native::start(limited());
    let mut backend = connect(&node, &clean(&node, "backend"));
    let topics: Vec<_> = (0..8).map(|phone| format!("load/{phone}")).collect();
    let mut phones: Vec<_> = topics.iter().map(|topic| subscriber(&node, &persistent(&node, topic), topic)).collect();
    for number in 0..MESSAGES {
        backend.publish_burst((0..8).map(|phone| Publish::new(&topics[phone], payload(phone, number, BYTES), 1)));
    }

    // The broker widens a silent client's window step by step, so the phones read side by side.
    std::thread::scope(|scope| {
        for (stream, phone) in phones.iter_mut().enumerate() {
            phone.auto_ack = false;
            scope.spawn(move || {
                for number in 0..MESSAGES {
                    assert_eq!(number_of(&phone.message_within(4 * WAIT).unwrap().payload, stream, BYTES), number);
                }
            });
        }
    });

    assert_peak_within_limit(&node.broker);
    assert_eq!(node.broker.rest.metric("ciqadamq_queues_shed_total", &[]), 0.0);
    assert!(connect(&node, &clean(&node, "late")).ping());
}

#[test]
fn four_clean_sessions_get_100_mb_of_retained_messages_as_they_read() {
    const BYTES: usize = 100_000;
    let node = Native::start(limited());
    let mut backend = connect(&node, &clean(&node, "backend"));
    for number in 0..1000 {
        backend.send_publish(&Publish::new(format!("state/{number:04}"), payload(0, number, BYTES), 0).retained());
    }
    assert!(backend.ping());

    let mut readers = ["a", "b", "c", "d"].map(|name| subscriber(&node, &clean(&node, name), "state/#"));
    for number in 0..1000 {
        for reader in &mut readers {
            let message = reader.message();
            assert_eq!((number_of(&message.payload, 0, BYTES), message.retain), (number, true));
        }
    }
    assert_peak_within_limit(&node.broker);
}

#[test]
fn a_topic_that_changes_during_a_long_replay_never_returns_to_an_older_value() {
    let node = Native::start(options());
    let mut backend = connect(&node, &clean(&node, "backend"));
    let topic = |number: usize| format!("state/{number:03}");
    backend.publish_burst((0..300).map(|number| Publish::new(topic(number), payload(0, number, 1000), 1).retained()));
    let mut reader = subscriber(&node, &clean(&node, "reader").receive_maximum(2), "state/#");
    // The replay begins after the SUBACK, and would skip the first topic if its change came earlier.
    assert_eq!(number_of(&reader.message().payload, 0, 1000), 0);

    let changes = [(0, "new"), (299, "older"), (299, "newer"), (298, "")];
    backend.publish_burst(changes.map(|(number, value)| Publish::new(topic(number), value, 1).retained()));

    for number in 1..298 {
        let message = reader.message();
        assert_eq!((number_of(&message.payload, 0, 1000), message.retain, message.qos), (number, true, 1));
    }
    for (number, value) in changes {
        assert!(!reader.expect(&topic(number), value).retain);
    }
}

#[test]
fn a_stalled_amqp_consumer_keeps_no_files_of_a_purged_queue() {
    const MESSAGES: usize = 500;
    const BYTES: usize = 30_000;
    let node = Native::start(options().set("mqtt.checkpoint_bytes", 4 << 20));
    let mut backend = node.backend();
    backend.select_confirms().unwrap();
    for queue in ["kept", "purged"] {
        backend.declare(&Queue::durable(queue)).unwrap();
    }
    for number in 0..MESSAGES {
        backend.send_publish(&Message::direct("kept", payload(0, number, BYTES)), false);
        backend.send_publish(&Message::direct("purged", payload(1, number, 6 * BYTES)), false);
        assert!(backend.await_confirms(10).unwrap());
    }
    assert!(backend.await_confirms(0).unwrap());
    let mut consumer = node.backend();
    consumer.consume("kept").unwrap();
    assert!(happens_within(WAIT, || backend.inspect("kept").unwrap().messages == 0));

    assert_eq!(backend.purge("purged"), Ok(MESSAGES as u32));
    let data = node.broker.dir().join("data/sessions");
    eventually_within(8 * WAIT, "the purged 90 MB are free, and the metric agrees", || {
        let (on_disk, reported) =
            (size_of_files(&data), node.broker.rest.metric("ciqadamq_session_store_disk_bytes", &[]));
        (on_disk < 50_000_000 && on_disk.abs_diff(reported as u64) < 1_000_000).then_some(())
    });

    for number in 0..MESSAGES {
        assert_eq!(number_of(&consumer.delivery().message.body, 0, BYTES), number);
    }
}

#[test]
fn a_stalled_amqp_consumer_survives_the_deletion_of_its_queue() {
    let node = Native::start(options());
    let mut backend = node.backend();
    backend.declare(&Queue::durable("doomed")).unwrap();
    for number in 0..40 {
        backend.publish(&Message::direct("doomed", payload(0, number, 300_000))).unwrap();
    }
    let mut consumer = node.backend();
    consumer.consume("doomed").unwrap();
    assert!(happens_within(WAIT, || backend.inspect("doomed").unwrap().messages == 0));
    backend.delete("doomed").unwrap();

    consumer.wait_for(&[method::BASIC_CANCEL]).unwrap();
    consumer.declare(&Queue::durable("next")).unwrap();
}

/// A file that is removed meanwhile counts as empty.
fn size_of_files(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let size =
        |path: &Path| if path.is_dir() { size_of_files(path) } else { path.metadata().map_or(0, |file| file.len()) };
    entries.map(|entry| size(&entry.path())).sum()
}
