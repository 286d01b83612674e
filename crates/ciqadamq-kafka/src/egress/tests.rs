#![allow(clippy::unwrap_used)]

use std::num::NonZeroU16;

use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};
use serde_json::{Value, json};

use super::*;

fn routes(name: &str, entries: &[(&str, Value)]) -> Result<Vec<EgressRoute>, String> {
    let entry = |(filter, remote): &(&str, Value)| json!({"durable": true, "local": {"topic_filter": filter}, "remote": remote});
    let entries: Vec<_> = entries.iter().map(entry).collect();
    let bridge = json!({"enable": true, "name": name, "servers": "kafka:9092", "entries": entries});
    serde_json::from_value::<Settings>(json!({"task_queue_capacity": 1, "bridges": [bridge]})).unwrap().routes()
}

fn route(filter: &str, remote: Value) -> EgressRoute {
    routes("out", &[(filter, remote)]).unwrap().remove(0)
}

fn phone(client_id: &str) -> From {
    From::from_custom(Id::new(2, 0, None, "192.0.2.1:5000".parse().ok(), client_id.into(), Some("ua".into())))
}

#[test]
fn a_record_has_the_topic_and_the_headers_of_the_official_plugin() {
    let route = route("a/#", json!({"topic": "mqtt/${local.topic}", "skip_levels": 1, "queue_timeout": "1s"}));
    let record = route.record(&phone("phone"), "a/b/c");
    assert_eq!(record, Record { topic: Some("mqtt-b-c".into()), key: None, local_topic: "b/c" });
    assert_eq!(route.record(&phone("phone"), "a").topic.as_deref(), Some("mqtt-"));
    assert_eq!(route.record(&phone("phone"), "a/b c").topic, None);

    let packet = CodecPublish {
        dup: false,
        retain: true,
        qos: QoS::ExactlyOnce,
        topic: "a/b/c".into(),
        packet_id: NonZeroU16::new(7),
        payload: "hello".into(),
        properties: None,
    };
    let mut all = Vec::new();
    let add = |name: &str, value: Option<&str>| all.push(format!("{name}={}", value.unwrap()));
    headers(&phone("phone"), &Publish::from(packet).create_time(1000), record.local_topic, 2000, add);
    let expected = "from_type=custom from_node=2 from_ipaddress=192.0.2.1:5000 from_clientid=phone from_username=ua \
                    dup=false retain=true qos=2 packet_id=7 ts=1000 time=2000 topic=b/c";
    assert_eq!(all.join(" "), expected);
}

#[test]
fn a_key_takes_a_clients_text_as_it_is() {
    let route = route("#", json!({"topic": "all", "key": "${username}:${client_id}@${local.topic}."}));
    assert_eq!(route.record(&phone("${local.topic}"), "a/b").key.as_deref(), Some("ua:${local.topic}@a/b."));
}

#[test]
fn an_entry_has_one_topic_unless_a_wildcard_reaches_it() {
    for (filter, topic, skip_levels, has_one_topic) in [
        ("a/#", "all", 0, true),
        ("a/b", "${local.topic}", 0, true),
        ("+/b", "${local.topic}", 1, true),
        ("+/b", "${local.topic}", 0, false),
        ("#", "${local.topic}", 2, false),
    ] {
        let route = route(filter, json!({"topic": topic, "skip_levels": skip_levels}));
        assert_eq!(route.has_one_topic(), has_one_topic, "{filter} {topic} {skip_levels}");
    }
}

#[test]
fn a_queue_keeps_its_name_when_other_entries_or_its_kafka_topic_change() {
    let names = |entries: &[(&str, Value)]| -> Vec<String> {
        routes("to/kafka", entries)
            .unwrap()
            .iter()
            .map(|route| format!("{} {}", route.queue_name, route.filter))
            .collect()
    };
    let to = |topic: &str| json!({"topic": topic});
    assert_eq!(names(&[("a", to("x")), ("b", to("x"))]), ["to%2Fkafka a", "to%2Fkafka b"]);
    assert_eq!(names(&[("b", to("z"))]), ["to%2Fkafka b"]);
    // Only their order would tell these two queues apart.
    let problem = routes("out", &[("b", to("x")), ("b", to("y"))]).err().unwrap();
    assert!(problem.contains("entry 2: local.topic_filter is that of an earlier entry"), "{problem}");
}

#[test]
fn an_invalid_entry_is_named_with_its_key() {
    for (filter, remote, key) in [
        ("a/#/b", json!({"topic": "x"}), "local.topic_filter"),
        ("a", json!({}), "remote.topic"),
        ("a", json!({"topic": "${topic}"}), "remote.topic"),
        ("a", json!({"topic": "x", "key": "${clientid}"}), "remote.key"),
    ] {
        let problem = routes("out", &[(filter, remote)]).err().unwrap();
        assert!(problem.starts_with(&format!("bridge `out`, entry 1: {key}")), "{problem}");
    }
    let entries = json!([{"local": {"topic_filter": "a"}, "remote": {"topic": "x"}}]);
    let serverless = json!({"enable": true, "name": "out", "servers": " ", "entries": entries});
    assert!(crate::check(crate::EGRESS, json!({"bridges": [serverless]})).unwrap_err().contains("servers must name"));
    let twin = json!({"enable": true, "name": "out", "servers": "kafka:9092"});
    assert!(crate::check(crate::EGRESS, json!({"bridges": [twin, twin]})).unwrap_err().contains("rename one"));
}

fn outbox(messages: &str) -> Outbox<char> {
    let mut outbox = Outbox::default();
    messages.chars().for_each(|message| outbox.push(message));
    outbox
}

/// Gives the producer all that it may have now.
fn send(outbox: &mut Outbox<char>) -> String {
    let mut sent = String::new();
    while let Some((id, message)) = outbox.peek() {
        sent.push(*message);
        outbox.mark_sent(id);
    }
    sent
}

#[test]
fn nothing_is_sent_behind_a_failed_record_until_it_is_sent_again() {
    let mut outbox = outbox("abc");
    assert_eq!(send(&mut outbox), "abc");
    assert_eq!(outbox.report(0, Ok(())), Disposition::Written('a'));
    assert_eq!(outbox.report(1, Err(Fault::Passing)), Disposition::Kept);
    outbox.push('d');
    assert!(outbox.needs_new_producer());
    assert_eq!(send(&mut outbox), "");
    outbox.rewind();
    assert_eq!(send(&mut outbox), "bcd");
}

#[test]
fn a_refused_batch_loses_only_the_record_that_is_refused_by_itself() {
    let mut outbox = outbox("aXbcd");
    send(&mut outbox);
    for id in 0..3 {
        assert_eq!(outbox.report(id, Err(Fault::Batch)), Disposition::Kept);
    }
    outbox.rewind();
    assert_eq!(send(&mut outbox), "a");
    assert_eq!(outbox.report(0, Ok(())), Disposition::Written('a'));
    assert_eq!(send(&mut outbox), "X");
    assert_eq!(outbox.report(1, Err(Fault::Batch)), Disposition::Refused('X'));
    assert_eq!(send(&mut outbox), "b");
    assert_eq!(outbox.report(2, Err(Fault::Passing)), Disposition::Kept);
    outbox.rewind();
    assert_eq!(send(&mut outbox), "b");
    assert_eq!(outbox.report(2, Ok(())), Disposition::Written('b'));
    assert_eq!(send(&mut outbox), "cd");
}

#[test]
fn a_doubtful_record_is_given_up_only_after_its_topic_has_taken_another() {
    let mut outbox = outbox("Xab");
    send(&mut outbox);
    assert_eq!(outbox.report(0, Err(Fault::Doubtful)), Disposition::Kept);
    outbox.rewind();
    assert_eq!(send(&mut outbox), "X");
    assert_eq!(outbox.report(0, Err(Fault::Doubtful)), Disposition::Held);
    outbox.rewind();
    assert_eq!(outbox.extract(|_| true), ['X', 'a', 'b']);

    outbox.resume(vec!['X'], vec!['b']);
    assert_eq!(send(&mut outbox), "X");
    assert_eq!(outbox.report(3, Err(Fault::Doubtful)), Disposition::Refused('X'));
    assert_eq!(send(&mut outbox), "b");
}

#[test]
fn a_record_that_can_never_be_written_holds_nothing_up() {
    let mut outbox = outbox("Xa");
    send(&mut outbox);
    assert_eq!(outbox.report(0, Err(Fault::Record)), Disposition::Refused('X'));
    assert_eq!(outbox.report(1, Ok(())), Disposition::Written('a'));
    assert!(outbox.is_empty() && !outbox.needs_new_producer());
}

#[test]
fn only_the_failure_of_a_topic_lets_the_producer_finish_its_other_records() {
    let mut outbox = outbox("AbAcd");
    send(&mut outbox);
    assert_eq!(outbox.report(0, Err(Fault::Topic)), Disposition::Held);
    assert!(outbox.needs_new_producer() && outbox.may_flush());
    assert_eq!(outbox.report(1, Ok(())), Disposition::Written('b'));
    assert_eq!(outbox.report(3, Err(Fault::Passing)), Disposition::Kept);
    assert!(!outbox.may_flush());
    outbox.rewind();
    assert_eq!(outbox.extract(char::is_ascii_uppercase), ['A', 'A']);
    assert_eq!(send(&mut outbox), "cd");
}
