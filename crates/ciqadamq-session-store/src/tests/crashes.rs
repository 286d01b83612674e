//! Stores that were copied while they ran, which is what `kill -9` leaves.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use super::{Saved, segments};
use crate::base::Base;
use crate::reader::Reader;

/// The form of the file `contents`, which says what the running store held.
fn contents(store: &Saved) -> String {
    let reader = Reader::open(&store.dir).unwrap().unwrap();
    let sum = |bytes: Vec<u8>| format!("{} bytes {:08x}", bytes.len(), crc32fast::hash(&bytes));
    let mut text = String::new();
    for session in reader.sessions() {
        let subscriptions = BTreeMap::from_iter(&session.subscriptions);
        let inbound = Vec::from_iter(session.inbound.iter().map(|it| (it.packet_id, it.hash)));
        writeln!(text, "session {} {subscriptions:?} {inbound:?}", session.record.client_id).unwrap();
        for owed in &session.queue {
            let content = owed.holds_message().then(|| sum(reader.message(owed.message).unwrap()));
            writeln!(text, "  {} QoS {} {:?} {content:?}", owed.packet_id(), owed.qos, owed.stage).unwrap();
        }
    }
    for (topic, _) in reader.retained() {
        writeln!(text, "retained {topic} {}", sum(reader.retained_message(topic).unwrap())).unwrap();
    }
    text
}

#[track_caller]
fn assert_whole(name: &str) {
    let store = Saved::new(name);
    let expected = fs::read_to_string(store.dir.join("contents")).unwrap();
    assert_eq!(contents(&store), expected, "{name}");
    assert_eq!(contents(&store), expected, "{name}, when it is read again");
}

/// Each history has 300 random commands, checkpoints and restarts. The odd ones end in the middle of a checkpoint.
#[test]
fn a_killed_store_loses_nothing() {
    (0..16).for_each(|seed| assert_whole(&format!("killed-history-{seed}")));
}

#[test]
fn the_newest_complete_database_counts() {
    assert_whole("killed-in-rewrite");
    assert_whole("killed-after-rewrite");
}

/// sled has both the old and the new session of each client, but no longer the messages of the old ones.
#[test]
fn a_crash_in_a_checkpoint_after_a_clean_start_leaves_only_the_new_session() {
    assert_whole("killed-with-replaced-sessions");
}

/// The checkpoint was writing changes that the log lacked after a disk fault. Each store is one of its steps.
#[test]
fn a_crash_in_a_recovery_checkpoint_leaves_no_queue_with_a_missing_message() {
    for step in 1..=4 {
        let store = Saved::new(&format!("recovery-{step}"));
        assert_eq!(contents(&store).matches("session ").count(), 8, "step {step}");
    }
}

#[test]
fn segments_left_by_an_interrupted_checkpoint_are_not_damage() {
    let [before, after] = Saved::twice("segments");
    for (_, segment) in segments(&before.dir.join("log")) {
        fs::copy(&segment, after.dir.join("log").join(segment.file_name().unwrap())).unwrap();
    }
    assert_eq!(contents(&after), contents(&before));
    assert_eq!(contents(&after).lines().count(), 51);
}

#[test]
fn an_interrupted_first_start_is_not_damage() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("log")).unwrap();
    assert!(Reader::open(dir.path()).unwrap().is_none());
    drop(Base::open(&dir.path().join("base.1")).unwrap());
    assert!(Reader::open(dir.path()).unwrap().is_none());
    assert_eq!(contents(&Saved::new("empty")), "");
}
