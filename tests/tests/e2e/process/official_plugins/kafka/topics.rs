//! An egress entry whose publishers choose the Kafka topic, while topics are missing or forbidden.

use std::collections::BTreeSet;
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Version, eventually_within};

use super::{
    EGRESS, Kafka, WAIT, count, problems, repeats, sample, start_cluster, wait_for_count, wait_for_log,
    wait_for_problem, write_file,
};
use crate::process::official_plugins::backend;

const UNKNOWN_TOPIC_OR_PARTITION: u8 = 3;
const INVALID_TOPIC: u8 = 17;
const TOPIC_AUTHORIZATION_FAILED: u8 = 29;
/// More than the bridge takes from its queue at a time.
const BACKLOG: usize = 5000;
/// The sample's own entry has one topic. This one writes `to/NAME` to the topic `NAME`.
const ENTRY: &str = "[[bridges.entries]]\nlocal.topic_filter = 'to/+'\n\
                     remote = { topic = '${local.topic}', skip_levels = 1, key = '${client_id}' }\n";
/// librdkafka tolerates an unknown topic only for this long after it first used it. 0 stands for a producer that is older.
const OLD_PRODUCER: &str = "'topic.metadata.propagation.max.ms' = '0'";

fn start(kafka: &Kafka, property: &str) -> Broker {
    let properties = format!("[bridges.properties]\n{property}");
    let file = sample(EGRESS, kafka, &[("[bridges.properties]", &properties)]) + ENTRY + "durable = false\n";
    Broker::start_with_plugin(BrokerOptions::new(), EGRESS, &file)
}

/// A topic then fails for 6 s before its messages are skipped or tried again, and for 2 s before it is a problem.
fn start_with_short_timers(file: &str) -> Broker {
    Broker::start_with_plugin(BrokerOptions::new().env("CIQADAMQ_TEST_SHORT_TIMERS", "1"), EGRESS, file)
}

fn durable_file(kafka: &Kafka) -> String {
    sample(EGRESS, kafka, &[]) + ENTRY + "durable = true\n"
}

fn forbid(kafka: &mut Kafka, topic: &str) {
    kafka.order(&format!("deny {topic} {TOPIC_AUTHORIZATION_FAILED}"));
}

fn publish(client: &mut Client, topic: &str, numbers: Range<usize>) {
    client.publish_burst(numbers.map(|number| Publish::new(format!("to/{topic}"), number.to_string(), 1)));
}

/// Waits for a problem with this text, beside any others.
#[track_caller]
fn wait_for_row(broker: &Broker, text: &str) -> String {
    eventually_within(WAIT, text, || problems(broker).into_iter().find(|row| row.contains(text)))
}

/// Kafka returns from an outage, and gives this error for the topic until three seconds after the bridge has met it.
#[track_caller]
fn come_up_with_error(kafka: &mut Kafka, broker: &Broker, code: u8) {
    let reports = || broker.log().matches("cannot write to the Kafka topic").count();
    let reports_before = reports();
    kafka.order(&format!("deny {} {code}", kafka.topic));
    kafka.order(&format!("fail{}", format!(" {code}").repeat(1000)));
    kafka.order("up");
    eventually_within(WAIT, "the bridge meets the error", || {
        (reports() > reports_before || count(broker, "skipped") > 0).then_some(())
    });
    sleep(Duration::from_secs(3));
    kafka.order("heal");
    kafka.order(&format!("deny {} 0", kafka.topic));
    assert_eq!(count(broker, "skipped"), 0);
}

#[track_caller]
fn a_passing_error_drops_nothing(code: u8) {
    let mut kafka = Kafka::start_mock();
    let broker = start(&kafka, OLD_PRODUCER);
    let mut client = backend(&broker);
    publish(&mut client, &kafka.topic, 0..1);
    wait_for_count(&broker, "records", 1);
    kafka.order("down");
    publish(&mut client, &kafka.topic, 1..BACKLOG);
    come_up_with_error(&mut kafka, &broker, code);
    repeats(&kafka, BACKLOG);
    wait_for_count(&broker, "records", BACKLOG);
}

#[test]
fn a_topic_that_is_unknown_for_three_seconds_loses_nothing() {
    a_passing_error_drops_nothing(UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn a_topic_that_is_forbidden_for_three_seconds_loses_nothing() {
    a_passing_error_drops_nothing(TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn a_topic_that_is_invalid_for_three_seconds_loses_nothing() {
    a_passing_error_drops_nothing(INVALID_TOPIC);
}

#[test]
fn missing_topics_are_skipped_together_after_thirty_seconds_and_hold_up_no_other() {
    const MISSING: usize = 300;
    let mut kafka = Kafka::start_mock();
    let only_topic = kafka.topic.clone();
    kafka.order(&format!("deny {only_topic} {TOPIC_AUTHORIZATION_FAILED}"));
    kafka.order("topic open");
    let broker = start(&kafka, "'allow.auto.create.topics' = 'false'");
    let mut client = backend(&broker);
    client.publish_ok("updates", "0", 1);
    publish(&mut client, "not a name", 0..1);
    wait_for_count(&broker, "skipped", 1);

    let began = Instant::now();
    let topics = |number| [format!("to/missing-{number}"), "to/late".into(), "to/open".into()];
    let messages = |number: usize| topics(number).map(|topic| Publish::new(topic, number.to_string(), 1));
    client.publish_burst((0..MISSING).flat_map(messages));
    wait_for_log(&broker, "cannot write to the Kafka topic");
    wait_for_count(&broker, "records", MISSING);
    kafka.order("topic late");
    wait_for_problem(&broker, "cannot write to the Kafka topic");
    // The messages for a forbidden topic fill the window, so that the last message has to wait for them.
    publish(&mut client, &only_topic, 0..BACKLOG);
    publish(&mut client, "open", MISSING..MISSING + 1);
    eventually_within(WAIT, "more are skipped", || (count(&broker, "skipped") > 1).then_some(()));
    assert!(began.elapsed() >= Duration::from_secs(30), "{:?}", began.elapsed());
    wait_for_count(&broker, "skipped", 1 + MISSING + BACKLOG);

    kafka.order("topic missing-0");
    publish(&mut client, "missing-0", 0..10);
    // The sample's entry has only this topic, so its message has waited.
    kafka.order(&format!("deny {only_topic} 0"));
    for (topic, records) in [("open", MISSING + 1), ("late", MISSING), ("missing-0", 10), (only_topic.as_str(), 1)] {
        kafka.topic = topic.into();
        repeats(&kafka, records);
    }
}

#[test]
fn a_durable_entry_waits_for_the_topics_that_have_worked_and_parks_the_messages_of_others() {
    let mut kafka = Kafka::start_mock();
    let topic = kafka.topic.clone();
    let mut broker = start_with_short_timers(&durable_file(&kafka));
    let root = broker.superuser("root");
    let mut client = broker.client(&root, Version::V5, "backend");
    publish(&mut client, &topic, 0..1);
    publish(&mut client, "retired", 0..1);
    wait_for_count(&broker, "records", 2);

    // The bridge knows these topics after a restart, and under another name.
    kafka.order("down");
    publish(&mut client, &topic, 1..1000);
    [&topic, "retired", "invented"].into_iter().for_each(|topic| forbid(&mut kafka, topic));
    write_file(&broker, EGRESS, &durable_file(&kafka).replace("to_kafka", "renamed"));
    broker.restart();
    kafka.order("up");
    let mut client = broker.client(&root, Version::V5, "backend");
    publish(&mut client, "retired", 1..6);
    publish(&mut client, "open", 0..1);
    wait_for_count(&broker, "records", 1);
    // These fail last, so the others have failed for longer than the limit when they are parked.
    publish(&mut client, "invented", 0..10);
    publish(&mut client, &topic, 1000..BACKLOG);
    wait_for_row(&broker, "has parked 10 messages");
    let problem = wait_for_row(&broker, &format!("Kafka topic {topic}: TopicAuthorizationFailed"));
    assert!(problem.contains("Its messages wait.") && !problem.contains("After 30 s"), "{problem}");

    kafka.order(&format!("deny {topic} 0"));
    repeats(&kafka, BACKLOG);
    let forget = broker.run(&["--config", "ciqadamq.toml", "sessions", "kick", "$bridge/kafka+renamed"]);
    assert!(forget.status.success(), "{forget:?}");
    wait_for_row(&broker, "has parked 15 messages");

    kafka.order("deny invented 0");
    broker.cli("groups parked kafka+renamed/to/+ --retry", 0);
    kafka.topic = "invented".into();
    assert_eq!(BTreeSet::from_iter(kafka.read(10).into_iter().map(|record| record.value)).len(), 10);
    assert_eq!(count(&broker, "skipped"), 0);
}

#[test]
fn a_durable_entry_parks_a_message_with_an_illegal_topic_name_until_the_entry_is_corrected() {
    let kafka = Kafka::start_mock();
    let mut broker = start_with_short_timers(&durable_file(&kafka));
    publish(&mut backend(&broker), "not a name", 0..1);
    wait_for_problem(&broker, "has parked");
    assert_eq!(count(&broker, "skipped"), 0);

    write_file(&broker, EGRESS, &durable_file(&kafka).replace("'${local.topic}'", &format!("'{}'", kafka.topic)));
    broker.restart();
    broker.cli("groups parked kafka+to_kafka/to/+ --retry", 0);
    repeats(&kafka, 1);
}

#[test]
fn a_topic_that_calls_every_record_invalid_is_no_invention_and_keeps_its_messages() {
    let mut kafka = Kafka::start_mock();
    kafka.order("validate keyless");
    let file = durable_file(&kafka).replace("skip_levels = 1, key = '${client_id}'", "skip_levels = 1");
    let broker = start_with_short_timers(&file);
    let mut client = backend(&broker);
    client.publish_burst((0..10).map(|_| Publish::new("to/compacted", "keyless", 1)));
    wait_for_problem(&broker, "remote.key");
    // These fail last, so the compacted topic has failed for longer than the limit when they are parked.
    forbid(&mut kafka, "invented");
    publish(&mut client, "invented", 0..3);
    wait_for_row(&broker, "has parked 3 messages");
    let problems = broker.rest.get("/api/v1/problems").text();
    assert!(!problems.contains("invalid for Kafka") && count(&broker, "skipped") == 0, "{problems}");
}

#[test]
#[ignore = "takes over a minute"]
fn other_nodes_wait_for_a_topic_that_worked_on_a_lost_one() {
    let mut kafka = Kafka::start_mock();
    let topic = kafka.topic.clone();
    let mut cluster = start_cluster(&BrokerOptions::new(), &[(EGRESS, durable_file(&kafka))]);
    let root = cluster[1].superuser("root");
    publish(&mut cluster[1].client(&root, Version::V5, "backend"), &topic, 0..1);
    eventually_within(WAIT, "the topic is saved", || {
        cluster[1].rest.get("/api/v1/sessions").text().contains("\"$bridge/kafka+to_kafka\"").then_some(())
    });
    let writer = cluster.ids().find(|n| count(&cluster[*n], "records") == 1).unwrap();
    forbid(&mut kafka, &topic);
    cluster.kill(writer);
    let others = Vec::from_iter(cluster.ids().filter(|n| *n != writer).map(|n| &cluster[n]));
    publish(&mut others[0].connect_when_available(&root.connect(Version::V5, "backend")).0, &topic, 1..8000);
    eventually_within(2 * WAIT, "a node offers the queue to the others", || {
        others.iter().any(|node| node.log().contains("Kafka has confirmed no record for 60 s")).then_some(())
    });
    kafka.order(&format!("deny {topic} 0"));
    repeats(&kafka, 8000);
    assert!(others.iter().all(|node| count(node, "skipped") == 0));
}

#[test]
#[ignore = "takes a minute"]
fn the_time_in_which_kafka_is_down_does_not_count_against_a_topic() {
    let mut kafka = Kafka::start_mock();
    kafka.order(&format!("deny {} {UNKNOWN_TOPIC_OR_PARTITION}", kafka.topic));
    let broker = start(&kafka, "");
    publish(&mut backend(&broker), &kafka.topic, 0..100);
    wait_for_log(&broker, "cannot write to the Kafka topic");
    kafka.order("down");
    sleep(Duration::from_secs(40));
    come_up_with_error(&mut kafka, &broker, UNKNOWN_TOPIC_OR_PARTITION);
    repeats(&kafka, 100);
}
