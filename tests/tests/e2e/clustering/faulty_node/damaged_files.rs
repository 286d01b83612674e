//! One flipped bit in the session store costs only what it damages.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ciqadamq_tests::damage::{self, Place};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, WAIT, eventually, happens_within};

use super::site::{Site, has_line};
use super::store::{self, Queue};

/// The messages below this number are in a payload file, and the others in the log.
const CHECKPOINTED: u32 = 30;
const MESSAGES: u32 = 45;

#[test]
fn single_node_drops_only_an_unreadable_message() {
    let (mut broker, queue) = stopped_node();
    store::find(&broker, "payloads", 7).unwrap().flip_bit();
    let check = command(&broker, "check");
    broker.start_again();
    assert_eq!(queue.read(&broker), Vec::from_iter((0..MESSAGES).filter(|number| *number != 7)));
    assert_eq!(broker.rest.metric("ciqadamq_sessions_unreadable_messages_total", &[]), 1.0);
    assert_eq!(check.code, Some(1), "{}", check.text);
}

#[test]
fn single_node_with_a_damaged_log_refuses_to_start_until_it_is_salvaged() {
    let (mut broker, queue) = stopped_node();
    let intact = command(&broker, "check");
    store::find(&broker, "log", 40).unwrap().flip_bit();
    let damaged = assert_refuses_to_start(&mut broker);
    assert_eq!(intact.code, Some(0), "{}", intact.text);

    assert_command(&broker, "salvage", 0);
    assert_kept_aside(&broker, &damaged);
    assert_command(&broker, "check", 0);
    broker.start_again();
    assert_eq!(queue.read(&broker), Vec::from_iter(0..40));
}

#[test]
fn a_device_learns_of_the_messages_that_a_salvage_has_lost() {
    let mut broker = Broker::start(store::options());
    let queue = Queue::create(&broker);
    let epoch = queue.watch_epoch(&broker);
    Queue::publish(&mut queue.backend(&broker), 0..20);
    assert_eq!(broker.sigterm().code, Some(0));
    store::find(&broker, "log", 5).unwrap().flip_bit();
    assert_command(&broker, "salvage", 0);
    broker.start_again();
    queue.expect_new_epoch(&broker, &epoch);
    assert_eq!(queue.read(&broker), Vec::from_iter(0..5));
}

#[test]
fn single_node_with_a_damaged_checkpoint_refuses_to_start_until_it_is_discarded() {
    let (mut broker, queue) = stopped_node();
    Place::middle_of(store::path(&broker, "checkpoint")).flip_bit();
    let damaged = assert_refuses_to_start(&mut broker);

    let salvage = command(&broker, "salvage");
    assert!(salvage.code.is_some_and(|code| code != 0), "{}", salvage.text);
    assert!(files(&broker) == damaged, "the failed salvage changed the store");
    assert_command(&broker, "discard", 0);
    assert_kept_aside(&broker, &damaged);
    broker.start_again();
    let (_, connack) = broker.connect(&queue.session).accepted();
    assert!(!connack.session_present);
}

#[test]
fn each_node_repairs_a_damaged_payload_while_its_client_or_a_backup_waits() {
    let (mut site, nodes @ [first, ..]) = Site::start(store::options().set("mqtt.max_packet_size", "2MB"));
    let queue = Queue::create(&site.cluster[first]);
    let mut backend = queue.backend(&site.cluster[first]);
    Queue::publish(&mut backend, 0..MESSAGES);
    // The messages then share a large file without garbage, which no compaction replaces.
    backend.publish_burst([Publish::new("large", vec![0; 1 << 20], 1).retained()]);
    for id in nodes {
        let node = &site.cluster[id];
        eventually("the message is in a payload file", || store::find(node, "payloads", id.into()));
        eventually("the log is purged", || store::find(node, "log", id.into()).is_none().then_some(()));
        store::find(node, "payloads", id.into()).unwrap().flip_bit();
    }

    let backups = tempfile::tempdir().unwrap();
    site.cluster.order(first, &["backup", backups.path().join("backup").to_str().unwrap()]);
    assert!(store::find_in(backups.path(), first.into()).is_some(), "the backup lacks the damaged message");
    for node in site.cluster.nodes() {
        assert_eq!(queue.read(node), Vec::from_iter(0..MESSAGES));
        let counts =
            ["damaged", "repaired", "unreadable"].map(|kind| format!("ciqadamq_sessions_{kind}_messages_total"));
        assert_eq!(counts.map(|name| node.rest.metric(&name, &[])), [1.0, 1.0, 0.0]);
        assert!(has_line(&node.log(), "WARN", "repaired from another node"));
        assert!(store::set_aside(node, "raft.").is_empty());
    }
    site.assert_recovered();
}

fn stopped_node() -> (Broker, Queue) {
    let mut broker = Broker::start(store::options());
    let queue = Queue::create(&broker);
    let mut backend = queue.backend(&broker);
    Queue::publish(&mut backend, 0..CHECKPOINTED);
    queue.checkpoint(&broker, CHECKPOINTED - 1);
    Queue::publish(&mut backend, CHECKPOINTED..MESSAGES);
    assert_eq!(broker.sigterm().code, Some(0));
    (broker, queue)
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(broker: &Broker) -> Files {
    damage::contents(&broker.dir().join("data/sessions"))
}

/// Returns the store's files, which neither the start nor `store check` may change.
#[track_caller]
fn assert_refuses_to_start(broker: &mut Broker) -> Files {
    let before = files(broker);
    let logged = broker.log().len();
    broker.spawn();
    assert!(happens_within(WAIT, || !broker.runs()), "the node runs on a damaged store");
    assert!(broker.wait().code.is_some_and(|code| code != 0));
    let said = &broker.log()[logged..];
    assert!(said.contains("ciqadamq store salvage") && said.contains("ciqadamq store discard"), "{said}");
    assert!(files(broker) == before, "the refused start changed the store");
    assert_command(broker, "check", 1);
    assert!(files(broker) == before, "the check changed the store");
    before
}

#[track_caller]
fn assert_kept_aside(broker: &Broker, damaged: &Files) {
    let kept = store::set_aside(broker, "raft.");
    let [kept] = kept.as_slice() else { panic!("these stores are set aside: {kept:?}") };
    // The record of the last run lies beside the store, and stays there.
    let of_store = damaged.iter().filter(|(path, _)| !path.ends_with("raft-ran")).map(|(_, content)| content);
    assert!(damage::contents(kept).values().eq(of_store), "{} is not the old store", kept.display());
}

struct Output {
    code: Option<i32>,
    text: String,
}

/// Runs a `store` command with the node's configuration.
fn command(broker: &Broker, name: &str) -> Output {
    let output = broker.run(&["--config", "ciqadamq.toml", "store", name]);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    Output { code: output.status.code(), text }
}

#[track_caller]
fn assert_command(broker: &Broker, name: &str, code: i32) {
    let output = command(broker, name);
    assert_eq!(output.code, Some(code), "store {name}: {}", output.text);
}
