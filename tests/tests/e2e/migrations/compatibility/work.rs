//! Opens the work queues, idempotency keys, epochs and HTTP groups that releases have stored since 2.7.0.
//! `examples/fixtures/work.rs` writes them.

use std::fs;
use std::time::UNIX_EPOCH;

use ciqadamq_tests::chatsync::{SHARED, TOPIC};
use ciqadamq_tests::fixtures::{
    BACKUP, EPOCH_TOPIC, HTTP_GROUP, Release, WORK_QUEUE, current_epoch, keyed_messages, notes, wait_for_failed,
    work_options, work_settings, workers_of,
};
use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::mqtt::kind;
use ciqadamq_tests::{Broker, Host, Message, Version};
use serde_json::{Value, json};

use super::data::{assert_properties, backend, resume};
use super::interface::wait_for_noted_metrics;
use super::{judgements, purposes};

struct Node {
    release: Release,
    broker: Broker,
    app: Application,
    notes: Value,
    _host: Host,
}

/// A node for each release that has this archive. A key lasts a day, so its clock stands a minute after the writing.
fn open(name: &str) -> impl Iterator<Item = Node> {
    Release::V2_7.and_later().map(move |release| {
        let host = Host::build();
        let app = Application::start();
        // The host's clock can be set only once a broker has run on it.
        let mut broker = Broker::start(host.run(work_options(&app.url())));
        broker.kill9();
        fs::remove_dir_all(broker.dir().join("data")).unwrap();
        release.unpack(name, broker.dir());
        let notes = notes(broker.dir());
        let age_secs = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 - notes["written_at_secs"].as_i64().unwrap();
        host.set_clock_offset((60 - age_secs).try_into().unwrap());
        broker.start_again();
        Node { release, broker, app, notes, _host: host }
    })
}

#[test]
fn node_that_was_killed() {
    open("work-killed").for_each(|node| check_data_directory(&node));
}

#[test]
fn node_with_a_checkpoint() {
    open("work-checkpointed").for_each(|node| check_data_directory(&node));
}

#[test]
fn backup_is_restored() {
    for node in open("work-backup") {
        assert!(fs::read(node.broker.dir().join(BACKUP)).unwrap().starts_with(b"ciqadamq backup\n\x07"));
        node.broker.cli(&format!("restore {BACKUP}"), 0);
        check(&node);
        assert!(!has_kept_epoch(&node, "intact"));
    }
}

/// A restore keeps no epoch, no judgement, and not the failures of a message that is not parked.
fn check_data_directory(node: &Node) {
    check_failed(node, "failing");
    if node.release >= Release::V2_8 {
        judgements::check(&node.broker, &node.notes["lanes"]);
        assert!(has_kept_epoch(node, "renewed"));
    }
    check(node);
    assert!(has_kept_epoch(node, "intact"));
}

fn check(node: &Node) {
    check_failed(node, "parked");
    check_work_queue(&node.broker);
    check_keys(&node.broker);
    check_http_group(node);
    assert!(!has_kept_epoch(node, "purged"));
    if node.release >= Release::V2_8 {
        purposes::check(&node.broker);
    }
    wait_for_noted_metrics(node.release, &node.broker);
}

fn check_failed(node: &Node, state: &str) {
    let failed = wait_for_failed(&node.broker, WORK_QUEUE, state);
    for field in ["sender", "reason", "failures", "first_failed_at"] {
        assert_eq!(failed.get(field), Some(&node.notes[state][field]), "{field} of the {state} message");
    }
}

/// While one worker holds the first message of a lane, another gets only the other lane and the parked message.
fn check_work_queue(broker: &Broker) {
    let group = workers_of(broker, TOPIC);
    assert_eq!(group["backlog"], 5);
    for (name, value) in work_settings().as_object().unwrap() {
        assert_eq!(group["work"][name], *value, "{name}");
    }
    let mut slow = backend(broker);
    slow.auto_ack = false;
    slow.subscribe(&[SHARED]);
    let first = slow.message();
    let [held, free] = if first.text() == "ua 1" { ["ua", "ub"] } else { ["ub", "ua"] };
    assert_eq!(first.text(), format!("{held} 1"));

    let mut fast = backend(broker);
    fast.subscribe(&[SHARED]);
    for number in [1, 2] {
        assert_properties(&fast.expect(TOPIC, &format!("{free} {number}")));
    }
    retry_parked(broker, WORK_QUEUE);
    assert_properties(&fast.expect(TOPIC, "parked"));
    assert_eq!(fast.unsubscribe(&[SHARED]), [0]);
    slow.ack(kind::PUBACK, first.packet_id.unwrap());
    assert_properties(&slow.expect(TOPIC, &format!("{held} 2")));
}

fn check_keys(broker: &Broker) {
    let mut publisher = backend(broker);
    publisher.publish_burst(keyed_messages());
    publisher.publish_ok("chat/ua/m", "new", 1);
    let messages = resume(broker, "ua", Version::V5, "intact").until("chat/ua/m", "new");
    let texts: Vec<_> = messages.iter().filter(|message| message.topic != EPOCH_TOPIC).map(Message::text).collect();
    assert_eq!(texts, ["private", "room"]);
}

fn check_http_group(node: &Node) {
    node.app.accepted(2);
    assert_eq!(wait_for_failed(&node.broker, HTTP_GROUP, "parked")["reason"], "http_status");
    retry_parked(&node.broker, HTTP_GROUP);
    let requests = node.app.accepted(3);
    let texts: Vec<_> = requests.iter().map(|request| request.json["payload"].as_str().unwrap()).collect();
    assert_eq!(texts, ["open", "waiting", "parked"]);
    assert!(requests.iter().all(|request| request.json["sender"] == "ua"), "{requests:?}");
    assert_eq!(json!({"open": requests[0].id(), "parked": requests[2].id()}), node.notes["request_ids"]);
}

/// The device does not subscribe again, so this also needs the stored subscription.
fn has_kept_epoch(node: &Node, client_id: &str) -> bool {
    current_epoch(&node.broker, client_id) == node.notes["epochs"][client_id].as_str().unwrap()
}

#[track_caller]
fn retry_parked(broker: &Broker, group: &str) {
    assert_eq!(broker.rest.post(&format!("{group}/failed/retry"), &json!({})).json()["retried"], 1);
}
