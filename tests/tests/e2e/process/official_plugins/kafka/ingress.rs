//! From Kafka to MQTT.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ciqadamq_tests::kafka::Record;
use ciqadamq_tests::mqtt::{Value, id};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Host, Random, Signal, Version, memory_alarm, programs};

use super::{
    INGRESS, Kafka, WAIT, repeats_in, sample, start, start_cluster, start_nodes, wait_for_count, wait_for_log,
    wait_for_problem,
};
use crate::process::official_plugins::backend;

const HAS_LEFT: &str = "has left the Kafka consumer group";

/// Writes these numbers to each partition. The key is the partition.
fn write(kafka: &Kafka, numbers: Range<usize>) {
    kafka.write(numbers.flat_map(|number| (0..4).map(move |partition| Record::new(partition, partition, number))));
}

/// A persistent member of a group of the backend.
fn worker(broker: &Broker, root: &Account) -> Client {
    let (mut client, connack) = broker.connect_when_available(&root.connect(Version::V5, "worker").persistent(3600));
    if !connack.session_present {
        client.subscribe(&["$share/workers/fanout/#"]);
    }
    client
}

/// Receives these numbers from each of these partitions, and from no other. Returns the repeats.
#[track_caller]
fn receive(client: &mut Client, partitions: &[usize], numbers: Range<usize>) -> usize {
    let mut received: BTreeMap<usize, Vec<usize>> = partitions.iter().map(|one| (*one, Vec::new())).collect();
    while !received.values().all(|all| all.contains(&(numbers.len() - 1))) {
        let message = client.message_within(WAIT).unwrap();
        let partition = message.topic.strip_prefix("fanout/").unwrap().parse().unwrap();
        let number = message.text().parse::<usize>().unwrap().checked_sub(numbers.start).expect("an earlier record");
        received.get_mut(&partition).expect("another partition").push(number);
    }
    received.into_values().map(|all| repeats_in(all, numbers.len())).sum()
}

#[test]
fn a_record_without_a_valid_topic_is_counted_and_the_next_one_arrives() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), INGRESS, &kafka, &[("fanout/${kafka.key}", "${kafka.key}")]);
    let mut client = backend(&broker);
    client.subscribe(&["#", "$events/#"]);
    kafka.wait_for_offsets(4, 0);
    let invalid = ["$events/offline/ua", "a/+", "a/#", "", "a\0"].map(|key| Record::new(0, key, "confidential"));
    let valid = Record { headers: "trace=7 nul=%00 binary=%FE%FF".into(), ..Record::new(0, "sport", "goal") };
    kafka.write(invalid.into_iter().chain([valid]));
    let message = client.expect("sport", "goal");
    let pair = |name: &str, value: &str| (id::USER_PROPERTY, Value::Pair(name.into(), value.into()));
    let pairs: Vec<_> = message.properties.0.into_iter().filter(|(kind, _)| *kind == id::USER_PROPERTY).collect();
    assert_eq!((message.qos, pairs), (1, vec![pair("trace", "7"), pair("_message_key", "sport")]));
    wait_for_count(&broker, "skipped", 5);
    assert_eq!(broker.rest.metric("ciqadamq_kafka_partitions", &[]), 4.0);
    kafka.wait_for_offsets(4, 6);
    assert!(!broker.log().contains("confidential"));
}

#[test]
fn a_header_with_a_line_break_arrives_with_a_space() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), INGRESS, &kafka, &[("fanout/${kafka.key}", "${kafka.key}")]);
    let mut client = backend(&broker);
    client.subscribe(&["#"]);
    kafka.wait_for_offsets(4, 0);
    kafka.write([Record { headers: "preview=a%0Ab".into(), ..Record::new(0, "sport", "goal") }]);
    let replaced = (id::USER_PROPERTY, Value::Pair("preview".into(), "a b".into()));
    assert!(client.expect("sport", "goal").properties.0.contains(&replaced));
}

#[test]
fn a_record_with_userids_reaches_each_user_if_its_topic_has_a_place_for_them() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), INGRESS, &kafka, &[("fanout/${kafka.key}", "chat/${kafka.key}/room")]);
    let mut phones = ["ua", "ub", "uc"].map(|userid| {
        let mut phone = broker.client(&broker.user(userid), Version::V5, userid);
        phone.subscribe(&[&format!("chat/{userid}/#")]);
        phone
    });
    kafka.wait_for_offsets(4, 0);
    let record =
        |key, value, userids: &str| Record { headers: format!("x-userids={userids}"), ..Record::new(0, key, value) };
    let too_many = Vec::from_iter((0..1001).map(|number| format!("u{number}"))).join(",");
    let invalid = ["ua,u/b", "ua,%FF", "ua,%00", &too_many].map(|userids| record("{userid}", "invalid", userids));
    kafka.write(invalid.into_iter().chain([record("{userid}", "room", "ua,ub"), record("uc", "private", "ua")]));
    for (phone, (userid, payload)) in phones.iter_mut().zip([("ua", "room"), ("ub", "room"), ("uc", "private")]) {
        let message = phone.expect(&format!("chat/{userid}/room"), payload);
        let is_list = |(_, value): &(u8, Value)| matches!(value, Value::Pair(name, _) if name == b"x-userids");
        assert!(!message.properties.0.iter().any(is_list));
    }
    wait_for_count(&broker, "skipped", 4);
    wait_for_problem(&broker, "4 messages (invalid list of users)");
    wait_for_count(&broker, "records", 2);
}

#[test]
fn a_record_chooses_its_events_and_can_be_online_only() {
    let kafka = Kafka::start();
    let edits = [("fanout/${kafka.key}", "chat/${kafka.key}/room"), ("local.qos = 1", "")];
    let broker = start(BrokerOptions::new(), INGRESS, &kafka, &edits);
    let user = broker.user("ua");
    broker.leave_session(&user, "asleep", &["chat/ua/#"]);
    let mut tab = broker.client(&user, Version::V5, "tab");
    tab.subscribe(&["chat/ua/#"]);
    let mut backend = backend(&broker);
    backend.subscribe(&["$events/offline/+"]);
    kafka.wait_for_offsets(4, 0);
    let record = |value, headers: &str| Record { headers: headers.into(), ..Record::new(0, "{userid}", value) };
    kafka.write([
        record("unknown", "x-userids=ua x-ciqadamq-events=read"),
        record("acknowledged", "x-userids=ua x-ciqadamq-online-only=true"),
        record("quiet", "x-userids=ua x-ciqadamq-events="),
        record("typing", "x-userids=ua x-ciqadamq-online-only=true qos=0"),
        record("pushed", "x-userids=ua x-ciqadamq-events=offline"),
    ]);
    for text in ["quiet", "typing", "pushed"] {
        assert!(!format!("{:?}", tab.expect("chat/ua/room", text).user_properties()).contains("x-ciqadamq"));
    }
    assert_eq!(backend.message().event("offline")["payload"], "pushed");
    assert_eq!(broker.resume_session(&user, "asleep").texts_until("chat/ua/room", "pushed"), ["quiet"]);
    wait_for_problem(&broker, "2 messages (invalid x-ciqadamq header)");
}

#[test]
fn records_of_every_compression_arrive() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new(), INGRESS, &kafka, &[]);
    let mut client = worker(&broker, &broker.superuser("root"));
    kafka.wait_for_offsets(4, 0);
    for codec in ["zstd", "gzip", "snappy", "lz4"] {
        // A producer leaves a batch uncompressed if that is smaller.
        let value = codec.repeat(1000);
        kafka.write_compressed(codec, [Record::new(0, codec, &value)]);
        assert_eq!(client.message_within(WAIT).unwrap().text(), value);
    }
}

#[test]
fn a_retained_record_lasts_for_the_expiry_interval() {
    let kafka = Kafka::start();
    let broker =
        start(BrokerOptions::new(), INGRESS, &kafka, &[("retain = false", "retain = true"), ("\"5m\"", "'8s'")]);
    kafka.wait_for_offsets(4, 0);
    kafka.write([Record::new(0, "sport", "goal")]);
    let retained = || broker.rest.get("/api/v1/retained").text().contains("fanout/sport");
    ciqadamq_tests::eventually("it is retained", || retained().then_some(()));
    ciqadamq_tests::eventually("it has expired", || (!retained()).then_some(()));
}

#[test]
fn the_bridge_pauses_while_the_store_refuses() {
    let kafka = Kafka::start();
    let broker = start(BrokerOptions::new().set("mqtt.msg_max_msgs", 200), INGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    worker(&broker, &root).disconnect();
    kafka.wait_for_offsets(4, 0);
    write(&kafka, 0..400);
    wait_for_log(&broker, "cannot publish");
    let stored = broker.rest.metric("ciqadamq_kafka_records_total", &[]) as usize;
    assert!((100..=240).contains(&stored), "{stored}");
    kafka.wait_for_offsets(4, stored);
    assert_eq!(receive(&mut worker(&broker, &root), &[0, 1, 2, 3], 0..400), 0);
    kafka.wait_for_offsets(4, 1600);
}

#[test]
fn after_kafka_has_deleted_unread_records_the_rest_arrives_and_the_gap_is_counted() {
    /// The mock keeps 5 MB of each partition, which is about half of these records.
    const RECORDS: usize = 500;
    let kafka = Kafka::start_mock();
    let mut broker = start(BrokerOptions::new(), INGRESS, &kafka, &[]);
    let root = broker.superuser("root");
    worker(&broker, &root).disconnect();
    kafka.wait_for_offsets(4, 0);
    let (mut random, mut deleted) = (Random::new(1), 0);
    // The node is down in the first round, and paused in the second.
    for (is_down, numbers) in [(true, 0..RECORDS), (false, RECORDS..2 * RECORDS)] {
        let mut noise = || (0..20_000).map(|_| char::from(b'>' + random.below(64) as u8)).collect::<String>();
        // The bridge leaves a binary header out.
        let record = |number| Record { headers: format!("padding=\0{}", noise()), ..Record::new(0, 0, number) };
        if is_down {
            broker.sigterm();
        } else {
            broker.signal(Signal::Stop);
        }
        kafka.write(numbers.clone().map(record));
        let oldest: usize = programs::output(&mut kafka.client(&["oldest"])).trim().parse().unwrap();
        assert!(numbers.start < oldest && oldest < numbers.end, "{oldest}");
        if is_down {
            broker.start_again();
        } else {
            broker.signal(Signal::Continue);
        }

        let mut client = worker(&broker, &root);
        let mut received = BTreeSet::new();
        while !received.contains(&(numbers.end - 1)) {
            let number = client.message_within(WAIT).unwrap().text().parse::<usize>().unwrap();
            // The first round's last messages may repeat.
            received.extend(Some(number).filter(|number| numbers.contains(number)));
        }
        client.disconnect();
        assert!(received.range(oldest..).copied().eq(oldest..numbers.end), "{oldest} {received:?}");
        // A request that was waiting before the pause may have fetched the first records.
        deleted += RECORDS - received.len();
        wait_for_count(&broker, "skipped", deleted);
        kafka.wait_for_offsets(4, numbers.end);
    }
    wait_for_log(&broker, "Kafka has deleted records before the bridge read them");
}

#[test]
#[ignore = "takes a minute"]
fn the_offset_says_where_a_new_group_begins_and_a_restart_goes_on_from_there() {
    for (offset, first) in [("beginning", 0), ("end", 10), ("-3", 7), ("4", 4)] {
        let kafka = Kafka::start();
        write(&kafka, 0..10);
        let mut broker = Broker::start_with_plugin(BrokerOptions::new(), INGRESS, "bridges = []");
        let root = broker.superuser("root");
        worker(&broker, &root).disconnect();
        let file =
            sample(INGRESS, &kafka, &[("#remote.offset = \"beginning\"", &format!("remote.offset = '{offset}'"))]);
        std::fs::write(broker.dir().join(format!("plugins/{INGRESS}.toml")), file).unwrap();
        broker.restart();
        kafka.wait_for_offsets(4, 40);
        broker.sigterm();
        assert!(broker.log().contains(HAS_LEFT) && !broker.log().contains("panicked"), "{}", broker.log());
        write(&kafka, 10..12);
        broker.start_again();
        assert_eq!(receive(&mut worker(&broker, &root), &[0, 1, 2, 3], first..12), 0, "{offset}");
    }
}

#[test]
#[ignore = "takes half a minute"]
fn three_nodes_read_a_range_once_and_miss_nothing_without_a_quorum() {
    let kafka = Kafka::start();
    let range = [("start_partition = -1", "start_partition = 1"), ("stop_partition = -1", "stop_partition = 2")];
    let mut cluster = start_cluster(&BrokerOptions::new(), &[(INGRESS, sample(INGRESS, &kafka, &range))]);
    let root = cluster[1].superuser("root");
    let mut client = worker(&cluster[1], &root);
    cluster.nodes().iter().for_each(|node| wait_for_log(node, "this node reads from Kafka"));
    kafka.wait_for_offsets(2, 0);
    write(&kafka, 0..100);
    assert_eq!(receive(&mut client, &[1, 2], 0..100), 0);
    kafka.wait_for_offsets(2, 200);
    client.disconnect();
    cluster[1].rest.wait_offline("worker");

    let departures = cluster[1].log().matches(HAS_LEFT).count();
    cluster.kill(2);
    cluster.kill(3);
    write(&kafka, 100..150);
    ciqadamq_tests::eventually_within(WAIT, "it leaves", || {
        (cluster[1].log().matches(HAS_LEFT).count() > departures).then_some(())
    });
    write(&kafka, 150..200);
    assert_eq!(kafka.offsets(), "2 200");
    cluster[2].spawn();
    cluster[3].spawn();
    cluster.wait_ready();
    receive(&mut worker(&cluster[1], &root), &[1, 2], 100..200);
}

#[test]
fn a_node_in_a_memory_alarm_leaves_its_partitions_to_the_others_until_the_alarm_ends() {
    let kafka = Kafka::start();
    let host = Host::build();
    let options = |node| if node == 2 { memory_alarm::options(&host) } else { BrokerOptions::new() };
    // Each rebalance of the mock takes almost the session timeout.
    let timers = "[bridges.properties]\n'session.timeout.ms' = '6000'\n'heartbeat.interval.ms' = '500'";
    let cluster = start_nodes(2, options, &[(INGRESS, sample(INGRESS, &kafka, &[("[bridges.properties]", timers)]))]);
    let wait_for_partitions = |expected: [f64; 2]| {
        ciqadamq_tests::eventually_within(WAIT, "the group has shared out the partitions", || {
            ([1, 2].map(|node| cluster[node].rest.metric("ciqadamq_kafka_partitions", &[])) == expected).then_some(())
        });
    };
    let root = cluster[1].superuser("root");
    let mut client = worker(&cluster[1], &root);
    wait_for_partitions([2.0, 2.0]);
    kafka.wait_for_offsets(4, 0);

    memory_alarm::raise(&host, &cluster[2]);
    write(&kafka, 0..150);
    receive(&mut client, &[0, 1, 2, 3], 0..150);
    wait_for_partitions([4.0, 0.0]);
    assert!(cluster[2].is_ready());

    host.set_resident_bytes(None);
    wait_for_partitions([2.0, 2.0]);
}

#[test]
fn a_node_in_a_memory_alarm_at_its_first_start_misses_no_record() {
    let kafka = Kafka::start();
    let mut broker = start(BrokerOptions::new().set("limits.memory_bytes", 32 << 20), INGRESS, &kafka, &[]);
    wait_for_log(&broker, HAS_LEFT);
    write(&kafka, 0..10);
    wait_for_count(&broker, "records", 0);

    broker.set("limits.memory_bytes", 0);
    broker.restart();
    wait_for_count(&broker, "records", 40);
}
