//! An ingress entry whose partitions appear after its first start. The mock cannot add partitions, so these are whole topics.

use std::collections::BTreeSet;

use ciqadamq_tests::kafka::Record;
use ciqadamq_tests::{Account, Broker, BrokerOptions};

use super::{INGRESS, Kafka, WAIT, count, sample, wait_for_log};

/// Creates a topic, and writes its name to each partition.
fn create(kafka: &mut Kafka, topic: &str) {
    kafka.order(&format!("topic {topic}"));
    kafka.topic = topic.into();
    kafka.write((0..4).map(|partition| Record::new(partition, partition, topic)));
}

#[track_caller]
fn expect_first_records(broker: &Broker, root: &Account, topic: &str) {
    let mut reader = broker.resume_session(root, "reader");
    let mut partitions = BTreeSet::new();
    while partitions.len() < 4 {
        let message = reader.message_within(WAIT).unwrap();
        assert_ne!(message.text(), "history");
        if message.text() == topic {
            partitions.insert(message.topic);
        }
    }
    reader.disconnect();
}

#[test]
fn a_new_entry_passes_over_the_history_but_reads_a_later_topic_from_its_beginning() {
    let mut kafka = Kafka::start_mock();
    kafka.write((0..4).map(|partition| Record::new(partition, partition, "history")));
    let entry = |topic| {
        format!(
            "[[bridges.entries]]\nremote = {{ topic = '{topic}', group_id = '{topic}' }}\nlocal.topic = 'fanout/${{kafka.key}}'\n"
        )
    };
    let file = sample(INGRESS, &kafka, &[]) + &entry("while-up") + &entry("while-down");
    let mut broker = Broker::start_with_plugin(BrokerOptions::new(), INGRESS, &file);
    let root = broker.superuser("root");
    broker.leave_session(&root, "reader", &["fanout/#"]);
    kafka.wait_for_offsets(4, 4);
    wait_for_log(&broker, "Subscribed topic not available");
    assert_eq!(count(&broker, "records"), 0);

    create(&mut kafka, "while-up");
    expect_first_records(&broker, &root, "while-up");

    broker.sigterm();
    create(&mut kafka, "while-down");
    broker.start_again();
    expect_first_records(&broker, &root, "while-down");
}
