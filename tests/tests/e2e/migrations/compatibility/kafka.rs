//! Opens the queues of the Kafka egress that releases have stored since 2.5.0. `examples/fixtures/kafka.rs` writes them.

use std::fs;

use ciqadamq_tests::fixtures::{BACKUP, KAFKA_MESSAGES, Release, kafka_options, write_kafka_egress};
use ciqadamq_tests::kafka::{Kafka, Record};
use ciqadamq_tests::{Broker, eventually};

use super::data::backend;

const RELEASED_KEYS: &str = "durable = false\nlocal.topic_filter = 'records/#'";

/// A node and a new Kafka for each release that has this archive.
fn open(name: &str) -> impl Iterator<Item = (Broker, Kafka)> {
    open_with_entry(name, RELEASED_KEYS)
}

/// `keys` replace [`RELEASED_KEYS`].
fn open_with_entry(name: &str, keys: &str) -> impl Iterator<Item = (Broker, Kafka)> {
    Release::V2_5.and_later().map(move |release| {
        let kafka = Kafka::start_mock();
        let broker = Broker::start_with_files(kafka_options(), |dir| {
            release.unpack(name, dir);
            write_kafka_egress(dir, &kafka);
            let file = dir.join("rmqtt-bridge-egress-kafka.toml");
            fs::write(&file, fs::read_to_string(&file).unwrap().replace(RELEASED_KEYS, keys)).unwrap();
        });
        (broker, kafka)
    })
}

#[test]
fn node_that_was_killed() {
    open("kafka-killed").for_each(|(broker, kafka)| check(&broker, &kafka));
}

#[test]
fn node_with_a_checkpoint() {
    open("kafka-checkpointed").for_each(|(broker, kafka)| check(&broker, &kafka));
}

#[test]
fn entry_that_becomes_durable_and_gets_a_wider_filter() {
    for (broker, kafka) in open_with_entry("kafka-killed", "durable = true\nlocal.topic_filter = '+/#'") {
        // The queue is taken over once the node has raised its cluster version.
        kafka.read(KAFKA_MESSAGES);
        check(&broker, &kafka);
    }
}

#[test]
fn entry_with_a_narrower_filter_leaves_the_messages_for_the_restored_entry() {
    for (mut broker, kafka) in open_with_entry("kafka-killed", "durable = false\nlocal.topic_filter = 'records/+'") {
        eventually("the old queue is listed", || {
            broker.rest.get("/api/v1/problems").text().contains("removed_bridge").then_some(())
        });
        write_kafka_egress(broker.dir(), &kafka);
        broker.restart();
        kafka.read(KAFKA_MESSAGES);
        check(&broker, &kafka);
    }
}

#[test]
fn backup_is_restored() {
    for (broker, kafka) in open("kafka-backup") {
        broker.cli(&format!("restore {BACKUP}"), 0);
        check(&broker, &kafka);
    }
}

/// The message that the old Kafka had taken is not written again.
fn check(broker: &Broker, kafka: &Kafka) {
    backend(broker).publish_ok("records/late", "new", 1);
    let numbers = (0..KAFKA_MESSAGES).map(|number| format!("records/numbers {number}"));
    let others = ["records/ua room", "records/ub room", "records/late new"].map(String::from);
    let expected: Vec<_> = numbers.chain(others).collect();
    // Both copies of the room's message have one value.
    let records = kafka.read(expected.len() - 1);
    let found: Vec<_> = records.iter().map(|record| format!("{} {}", header(record, "topic"), record.value)).collect();
    assert_eq!(found, expected);
    let publisher = (&*records[0].key, header(&records[0], "from_username"));
    assert_eq!(publisher, ("backend", "root-token"));
}

#[track_caller]
fn header<'a>(record: &'a Record, name: &str) -> &'a str {
    record.headers.split(' ').find_map(|header| header.strip_prefix(name)?.strip_prefix('=')).unwrap()
}
