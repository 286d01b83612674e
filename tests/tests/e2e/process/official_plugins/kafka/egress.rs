//! From MQTT to Kafka.

use std::fs;
use std::ops::Range;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Outcome, Version, eventually};

use super::{
    BEYOND_WINDOW, EGRESS, Kafka, queue_session, repeats, sample, start, start_cluster, wait_for_count, wait_for_log,
    wait_for_problem,
};
use crate::process::official_plugins::backend;

const MESSAGE_TOO_LARGE: u8 = 10;
const INVALID_RECORD: u8 = 87;
const NO_KEY: (&str, &str) = ("remote.key = \"${client_id}\"", "remote.partition = 0");
const NOT_DURABLE: (&str, &str) = ("\ndurable = true", "\ndurable = false");

fn publish(client: &mut Client, numbers: Range<usize>) {
    client.publish_burst(numbers.map(|number| Publish::new("updates", number.to_string(), 1)));
}

#[test]
fn a_file_of_the_official_plugin_gives_records_in_its_format() {
    let mut kafka = Kafka::start();
    let file = format!(
        "task_queue_capacity = 1\n[[bridges]]\nenable = true\nservers = '{}'\nconcurrent_client_limit = 3\n\
         properties = {{ 'message.timeout.ms' = '5000', acks = 1 }}\n[[bridges.entries]]\nlocal.topic_filter = 'chat/#'\n\
         durable = true\n\
         remote = {{ topic = '{}/${{local.topic}}', queue_timeout = '0s', skip_levels = 1, partition = 2 }}\n",
        kafka.addr, kafka.topic
    );
    kafka.topic += "-ua-m";
    kafka.order(&format!("topic {}", kafka.topic));
    let broker = Broker::start_with_plugin(BrokerOptions::new(), EGRESS, &file);
    let mut other = broker.client(&broker.user("ub"), Version::V5, "other");
    assert_ne!(other.publish(&Publish::new("chat/ua/m", "forbidden", 1)), Outcome::Acked(0));
    let mut client = backend(&broker);
    for qos in [2, 0, 1] {
        client.publish_ok("chat/ua/m", &qos.to_string(), qos);
    }
    let records = kafka.read(3);
    let found: Vec<_> = records.iter().map(|record| (record.partition, &*record.key, &*record.value)).collect();
    assert_eq!(found, [(2, "", "2"), (2, "", "0"), (2, "", "1")]);
    let is_fixed =
        |header: &&str| !["from_node", "from_ipaddress", "ts", "time"].contains(&header.split('=').next().unwrap());
    let headers: Vec<_> = records[0].headers.split(' ').collect();
    let fixed =
        "from_type=custom from_clientid=backend from_username=root dup=false retain=false qos=2 packet_id=1 topic=ua/m";
    assert_eq!((headers.len(), headers.into_iter().filter(is_fixed).collect::<Vec<_>>().join(" ")), (12, fixed.into()));
    wait_for_log(&broker, "acks, message.timeout.ms");
}

#[test]
fn only_an_entry_that_asks_for_them_forwards_properties() {
    use ciqadamq_tests::mqtt::Value::{Bytes, Pair};

    let kafka = Kafka::start();
    let entry = |filter: &str, option: &str| {
        let keys = format!("local.topic_filter = '{filter}'\nremote.topic = '{}'", kafka.topic);
        format!("[[bridges.entries]]\ndurable = true\n{keys}\n{option}\n")
    };
    let entries = entry("plain", "") + &entry("whole", "remote.forward_properties = true");
    let file = format!("[[bridges]]\nenable = true\nservers = '{}'\n{entries}", kafka.addr);
    let broker = Broker::start_with_plugin(BrokerOptions::new(), EGRESS, &file);
    let mut client = backend(&broker);
    for topic in ["plain", "whole"] {
        let message = Publish::new(topic, topic, 1)
            .with(0x09, Bytes("id".into()))
            .with(0x26, Pair("from_username".into(), "other".into()));
        assert_eq!(client.publish(&message), Outcome::Acked(0));
    }
    let records = kafka.read(2);
    let mut ends: Vec<_> = records.iter().map(|record| record.headers.split_once(" topic=").unwrap().1).collect();
    ends.sort_unstable();
    assert_eq!(ends, ["plain", "whole correlation_data=id property.from_username=other"]);
}

#[test]
fn messages_keep_their_order_through_an_outage_a_crash_and_a_restart() {
    let mut kafka = Kafka::start();
    let mut broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    let mut client = broker.client(&root, Version::V5, "backend");
    publish(&mut client, 0..5000);
    assert_eq!(repeats(&kafka, 5000), 0);
    kafka.order("down");
    publish(&mut client, 5000..10_000);
    broker.kill9();
    broker.start_again();
    publish(&mut broker.client(&root, Version::V5, "backend"), 10_000..10_100);
    broker.restart();
    kafka.order("up");
    repeats(&kafka, 10_100);
}

#[test]
fn a_full_queue_refuses_messages_and_drops_none() {
    let mut kafka = Kafka::start();
    let options = BrokerOptions::new().set("mqtt.msg_max_msgs", 200).set("mqtt.max_mqueue_len", 10);
    let broker = start(options.set("mqtt.store_overflow", "drop_oldest"), EGRESS, &kafka, &[]);
    kafka.order("down");
    let mut client = backend(&broker);
    let mut outcomes = (0..300).map(|number| (number, client.publish(&Publish::new("updates", number.to_string(), 1))));
    let (taken, refusal) = outcomes.find(|(_, outcome)| *outcome != Outcome::Acked(0)).unwrap();
    assert!(taken > 100 && refusal == Outcome::Acked(0x97), "{taken} {refusal:?}");
    assert!(broker.rest.metric("ciqadamq_session_store_backend_ratio", &[]) > 0.5);
    kafka.order("up");
    repeats(&kafka, taken);
}

#[test]
fn a_record_that_kafka_never_takes_is_counted_and_blocks_nothing() {
    let mut kafka = Kafka::start_mock();
    let limit = ("[bridges.properties]", "[bridges.properties]\n'message.max.bytes' = '10000'\n'linger.ms' = '500'");
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[limit, NOT_DURABLE]);
    let mut client = backend(&broker);
    client.publish_ok("updates", &"confidential".repeat(1000), 1);
    wait_for_count(&broker, "skipped", 1);
    // Kafka refuses a batch, and then its first record by itself.
    kafka.order(&format!("fail {MESSAGE_TOO_LARGE} {MESSAGE_TOO_LARGE}"));
    client.publish_burst(["confidential", "0", "1", "2"].map(|payload| Publish::new("updates", payload, 1)));
    publish(&mut client, 3..10);
    assert_eq!(repeats(&kafka, 10), 0);
    wait_for_count(&broker, "skipped", 2);
    wait_for_log(&broker, "Kafka refuses a record for good");
    wait_for_problem(&broker, "2 messages (too large for Kafka)");
    assert!(!broker.log().contains("confidential"));
}

#[test]
fn a_message_within_the_default_limits_of_both_servers_is_written() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    let mut client = backend(&broker);
    client.publish_ok("updates", &"x".repeat(1_020_000), 1);
    client.publish_ok("updates", "next", 1);
    wait_for_count(&broker, "records", 2);
    assert_eq!(Vec::from_iter(kafka.read(2).iter().map(|record| record.value.len())), [1_020_000, 4]);
}

#[test]
fn records_without_a_key_wait_while_kafka_calls_all_of_them_invalid() {
    let mut kafka = Kafka::start_mock();
    // A compacted topic responds like this to records without keys.
    kafka.order(&format!("fail{}", format!(" {INVALID_RECORD}").repeat(1000)));
    let keyless = start(BrokerOptions::new(), EGRESS, &kafka, &[NO_KEY]);
    publish(&mut backend(&keyless), 0..10);
    wait_for_problem(&keyless, "remote.key");
    kafka.order("heal");
    wait_for_count(&keyless, "records", 10);
    assert_eq!(repeats(&kafka, 10), 0);

    kafka.order(&format!("fail {INVALID_RECORD} {INVALID_RECORD}"));
    let keyed = start(BrokerOptions::new(), EGRESS, &kafka, &[NOT_DURABLE]);
    publish(&mut backend(&keyed), 0..10);
    wait_for_count(&keyed, "skipped", 1);
    wait_for_count(&keyed, "records", 9);
}

#[test]
fn an_invalid_record_without_a_key_is_skipped_once_kafka_takes_another() {
    let mut kafka = Kafka::start_mock();
    kafka.order("validate malformed");
    // The mock would take a batch behind a refused one, so each burst must be one batch.
    let linger = ("[bridges.properties]", "[bridges.properties]\n'linger.ms' = '500'");
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[NO_KEY, linger, NOT_DURABLE]);
    let mut client = backend(&broker);
    client.publish_ok("updates", "malformed", 1);
    wait_for_log(&broker, "cannot write");
    publish(&mut client, 0..50);
    wait_for_count(&broker, "records", 50);
    wait_for_count(&broker, "skipped", 1);

    let payloads = ["50", "malformed", "malformed", "malformed", "51", "malformed", "52"];
    client.publish_burst(payloads.map(|payload| Publish::new("updates", payload, 1)));
    wait_for_count(&broker, "records", 53);
    wait_for_count(&broker, "skipped", 5);
    assert_eq!(repeats(&kafka, 53), 0);
    let problem = wait_for_problem(&broker, "5 messages (invalid for Kafka)");
    assert!(!problem.contains("compaction"), "{problem}");
}

#[test]
fn a_producer_with_a_small_queue_drops_only_a_record_that_never_fits() {
    let kafka = Kafka::start();
    let limits = "[bridges.properties]\n'queue.buffering.max.messages' = '20'\n'queue.buffering.max.kbytes' = '10'";
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[("[bridges.properties]", limits), NOT_DURABLE]);
    let mut client = backend(&broker);
    publish(&mut client, 0..500);
    client.publish_ok("updates", &"large".repeat(4000), 1);
    publish(&mut client, 500..1000);
    wait_for_count(&broker, "skipped", 1);
    wait_for_count(&broker, "records", 1000);
    assert_eq!(repeats(&kafka, 1000), 0);
}

#[test]
fn a_qos_0_message_waits_for_the_stored_ones_before_it() {
    let mut kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    kafka.order("down");
    let mut client = backend(&broker);
    publish(&mut client, 0..BEYOND_WINDOW);
    client.publish_ok("updates", &BEYOND_WINDOW.to_string(), 0);
    publish(&mut client, BEYOND_WINDOW + 1..BEYOND_WINDOW + 10);
    kafka.order("up");
    repeats(&kafka, BEYOND_WINDOW + 10);
}

#[test]
#[ignore = "takes over a minute"]
fn a_node_that_cannot_reach_kafka_leaves_the_queue_to_the_other_nodes() {
    let (kafka, mut unreachable) = (Kafka::start(), Kafka::start_mock());
    unreachable.order("down");
    let mut cluster = start_cluster(&BrokerOptions::new(), &[(EGRESS, sample(EGRESS, &unreachable, &[]))]);
    let root = cluster[1].superuser("root");
    let writer = queue_session(&cluster[1]).unwrap()["node"].as_u64().unwrap() as u8;
    let other = writer % 3 + 1;
    fs::write(cluster[other].dir().join(format!("{EGRESS}.toml")), sample(EGRESS, &kafka, &[])).unwrap();
    let third = other % 3 + 1;
    fs::write(cluster[third].dir().join(format!("{EGRESS}.toml")), "").unwrap();
    [other, third].into_iter().for_each(|n| cluster[n].restart());
    publish(&mut cluster[writer].connect_when_available(&root.connect(Version::V5, "backend")).0, 0..100);
    assert_eq!(repeats(&kafka, 100), 0);
    wait_for_log(&cluster[writer], "Kafka has confirmed no record for 60 s");
}

#[test]
fn a_queue_survives_a_kick_and_a_restore_into_a_new_broker() {
    let mut kafka = Kafka::start();
    let old = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    kafka.order("down");
    publish(&mut backend(&old), 0..100);
    let backup = old.dir().join("broker.backup");
    let run = |broker: &Broker, args: &[&str]| {
        let output = broker.run(&[&["--config", "ciqadamq.toml"], args].concat());
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    assert_eq!(old.rest.delete("/api/v1/sessions/%24bridge%2Fkafka%2Bto_kafka%2Fupdates").status, 204);
    eventually("the bridge is back", || queue_session(&old));
    run(&old, &["backup", backup.to_str().unwrap()]);
    let bytes = fs::read(backup).unwrap();
    drop(old);

    kafka.order("up");
    let new = start(BrokerOptions::new(), EGRESS, &kafka, &[]);
    fs::write(new.dir().join("broker.backup"), bytes).unwrap();
    run(&new, &["restore", "broker.backup"]);
    repeats(&kafka, 100);
}
