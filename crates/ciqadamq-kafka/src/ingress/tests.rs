#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use rmqtt::types::{From, Publish, QoS};
use serde_json::{Value, json};

use super::*;

/// Each entry reads the topic `news` in one group.
fn sources(entries: &[(Value, Value)]) -> Result<Vec<Source>, String> {
    let entry = |(remote, local): &(Value, Value)| {
        let mut entry = json!({"remote": remote, "local": local});
        entry["remote"]["topic"] = "news".into();
        entry["remote"]["group_id"] = "group".into();
        entry
    };
    let entries: Vec<_> = entries.iter().map(entry).collect();
    let bridge = json!({"enable": true, "name": "in", "servers": "kafka:9092", "entries": entries});
    serde_json::from_value::<Settings>(json!({"bridges": [bridge]})).unwrap().sources()
}

fn message(local: Value, record: &Record<'_>) -> Result<(From, Publish), Skip> {
    sources(&[(json!({}), local)]).unwrap()[0].target(0).unwrap().message(record, 1, "bridge")
}

#[test]
fn a_range_selects_its_partitions() {
    for (start, stop, expected) in
        [(-1, -1, &[0, 1, 2, 3][..]), (0, -1, &[0]), (0, 0, &[0]), (2, -1, &[2]), (1, 2, &[1, 2]), (-1, 1, &[0, 1])]
    {
        let all =
            sources(&[(json!({"start_partition": start, "stop_partition": stop}), json!({"topic": "a"}))]).unwrap();
        let read: Vec<_> = (0..4).filter(|partition| all[0].target(*partition).is_some()).collect();
        assert_eq!(read, expected, "{start} to {stop}");
    }
}

#[test]
fn the_entries_of_one_topic_and_group_share_a_consumer() {
    let entry = |partition: i32, topic: &str| (json!({"start_partition": partition}), json!({"topic": topic}));
    let all = sources(&[entry(0, "a"), entry(1, "b")]).unwrap();
    assert_eq!(all.len(), 1);
    assert_eq!([0, 1, 2].map(|partition| all[0].target(partition).map(|to| &*to.topic)), [Some("a"), Some("b"), None]);
}

#[test]
fn an_invalid_entry_is_named_with_its_key() {
    for (remote, local, key) in [
        (json!({"start_partition": 2, "stop_partition": 1}), json!({"topic": "a"}), "remote.stop_partition"),
        (json!({"offset": "first"}), json!({"topic": "a"}), "remote.offset"),
        (json!({}), json!({"topic": "a/#"}), "local.topic"),
        (json!({}), json!({"topic": "a", "qos": 3}), "local.qos"),
    ] {
        let problem = sources(&[(remote, local)]).err().unwrap();
        assert!(problem.starts_with(&format!("bridge `in`, entry 1: {key}")), "{problem}");
    }
}

#[test]
fn a_start_lies_within_the_records_that_kafka_has() {
    let offset = |text| Start::parse(text).unwrap().map(|start| start.offset(10, 20));
    let all = ["beginning", "END", "stored", "15", "3", "99", "-4", "-99"].map(offset);
    assert_eq!(all, [Some(10), Some(20), None, Some(15), Some(10), Some(20), Some(16), Some(10)]);
    let resets = [Some("earliest"), Some("latest"), None, Some("error")].map(Start::of_reset);
    assert_eq!(resets, [Some(Start::At(0)), Some(Start::BeforeEnd(0)), Some(Start::BeforeEnd(0)), None]);
}

#[test]
fn only_unread_offsets_below_the_oldest_record_count_as_deleted() {
    let place = |offset| Place { topic: "news".into(), partition: 1, offset };
    let mut positions = Positions::default();
    positions.begin(place(10));
    for (why, fetched, oldest, deleted) in [
        ("retention, and then compaction", 25, 20, Some(10..20)),
        ("the next record", 26, 90, None),
        ("the end of a transaction", 28, 20, None),
        ("retention has gone on since the fetch", 40, 90, Some(29..40)),
        ("the topic is new", 0, 0, None),
        ("the oldest offset is unknown", 5, -1, None),
    ] {
        assert_eq!(positions.advance(&place(fetched), || oldest), deleted, "{why}");
    }
}

#[test]
fn headers_name_the_publisher_and_the_flags_or_become_user_properties() {
    let headers: Vec<(&str, &[u8])> = vec![
        ("from_clientid", b"phone"),
        ("from_username", b"ua"),
        ("from_ipaddress", b"192.0.2.1:5000"),
        ("qos", b"2"),
        ("retain", b"true"),
        ("trace", b"7"),
    ];
    let record = Record { key: Some(b"sport"), value: b"goal", headers };
    let (from, publish) = message(json!({"topic": "news/${kafka.key}"}), &record).unwrap();
    assert_eq!((from.typ().as_str(), &*from.client_id, from.username_ref()), ("bridge", "phone", "ua"));
    assert_eq!(from.remote_addr, "192.0.2.1:5000".parse().ok());
    assert_eq!((&*publish.topic, &publish.payload[..]), ("news/sport", &b"goal"[..]));
    assert_eq!((publish.qos, publish.retain), (QoS::ExactlyOnce, true));
    let pairs = &publish.properties.as_ref().unwrap().user_properties;
    assert_eq!(*pairs, [("trace".into(), "7".into()), ("_message_key".into(), "sport".into())]);

    let (_, fixed) = message(json!({"topic": "news", "qos": 0, "retain": false}), &record).unwrap();
    assert_eq!((fixed.qos, fixed.retain), (QoS::AtMostOnce, false));
    let (from, plain) = message(json!({"topic": "news/${kafka.key}"}), &Record::default()).unwrap();
    assert_eq!(
        (&*from.client_id, &*plain.topic, plain.qos, plain.retain),
        ("bridge", "news/", QoS::AtLeastOnce, false)
    );
}

#[test]
fn a_binary_header_or_key_is_left_out() {
    let headers: Vec<(&str, &[u8])> = vec![("span", b"\xfe\xff"), ("from_clientid", b"\xff"), ("text", "é".as_bytes())];
    let (from, publish) =
        message(json!({"topic": "news"}), &Record { key: Some(b"\xff"), value: b"", headers }).unwrap();
    assert_eq!(&*from.client_id, "bridge");
    assert_eq!(publish.properties.as_ref().unwrap().user_properties, [("text".into(), "é".into())]);
}

#[test]
fn a_key_cannot_begin_a_topic_with_a_dollar_and_must_be_text() {
    let topic = |template: &str, key: &[u8]| {
        let record = Record { key: Some(key), ..Record::default() };
        message(json!({"topic": template}), &record).map(|(_, publish)| publish.topic.to_string())
    };
    assert_eq!(topic("${kafka.key}", b"$events/offline/u1"), Err(Skip::Topic));
    assert_eq!(topic("a/${kafka.key}", b"\xff"), Err(Skip::Topic));
    assert_eq!(topic("a/${kafka.key}", b"$state").as_deref(), Ok("a/$state"));
    assert_eq!(topic("$things/${kafka.key}", b"lamp").as_deref(), Ok("$things/lamp"));
    assert_eq!(topic("fixed", b"\xff").as_deref(), Ok("fixed"));
}

#[test]
fn a_consumer_that_has_met_an_error_never_counts_as_working() {
    let start = Instant::now();
    let at = |secs| start + Duration::from_secs(secs);
    let mut membership = Membership::new(start);
    assert_eq!([29, 30].map(|secs| membership.standing(at(secs))), [Standing::Open, Standing::Unassigned]);
    membership.note_assignment(at(40));
    assert_eq!([42, 43].map(|secs| membership.standing(at(secs))), [Standing::Open, Standing::Working]);
    membership.note_error(at(50));
    assert_eq!([57, 58].map(|secs| membership.standing(at(secs))), [Standing::Open, Standing::Failed]);
    membership.note_record();
    assert_eq!([109, 110].map(|secs| membership.standing(at(secs))), [Standing::Open, Standing::Failed]);
}

fn place(partition: i32, offset: i64) -> Place {
    Place { topic: "news".into(), partition, offset }
}

#[test]
fn no_offset_passes_a_message_that_is_not_durable() {
    let mut pending = Pending::default();
    pending.push(place(0, 10), 1, Ok('a'));
    pending.push(place(1, 20), 1, Err(Skip::Topic));
    pending.push(place(0, 11), 1, Ok('b'));
    pending.push(place(0, 12), 1, Err(Skip::Size));
    let mut skipped = Vec::new();
    assert_eq!(pending.advance(0, |_, skip| skipped.push(skip)), []);
    assert_eq!(pending.advance(1, |_, skip| skipped.push(skip)), [place(0, 11), place(1, 21)]);
    assert_eq!((pending.messages().collect::<String>(), skipped.len()), ("b".into(), 1));
    assert_eq!(pending.advance(1, |_, skip| skipped.push(skip)), [place(0, 13)]);
    assert_eq!(skipped, [Skip::Topic, Skip::Size]);
    assert!(pending.is_empty());
}

#[test]
fn the_records_of_a_revoked_partition_are_left_to_its_next_consumer() {
    let mut pending = Pending::default();
    pending.push(place(0, 10), 4 << 20, Ok('a'));
    pending.push(place(1, 20), 1, Ok('b'));
    assert!(pending.is_full());
    pending.revoke("news", 0);
    assert!(!pending.is_full());
    assert_eq!(pending.advance(1, |_, _| {}), [place(1, 21)]);
}
