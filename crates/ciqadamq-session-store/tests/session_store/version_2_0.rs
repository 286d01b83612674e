//! The deprecated calls that the cluster of version 2.0 used.
#![allow(deprecated)]

use std::collections::HashSet;
use std::path::Path;

use ciqadamq_core::Origin;
use ciqadamq_session_store::{
    Arrived, Durability, Inbound, Leaving, Notes, Reached, SessionRecord, Stage, Store, StoreConfig,
};

use crate::support::{LATER, config, open, record, to};

/// Reads the store from its log, and then from a checkpoint.
fn twice(path: &Path, look: impl Fn(&Store)) {
    for _ in 0..2 {
        let store = open(path);
        look(&store);
        store.checkpoint().unwrap();
    }
}

#[test]
fn a_session_that_left_keeps_its_queue() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(SessionRecord { will_pending: true, ..record("phone") });
    store.publish(b"1", LATER, &[to(no, 1)], None).unwrap().1.wait().unwrap();
    store.leave(no, 3, u64::MAX);
    drop(store);
    twice(dir.path(), |store| {
        let record = store.record(store.find("phone").unwrap()).unwrap();
        assert_eq!(record.leaving, Some(Leaving { to: 3, tag: u64::MAX }));
        assert!(!record.will_pending && !record.arriving && record.disconnected_at.is_some());
        assert_eq!(store.owes(no), (1, 0));
    });
}

#[test]
fn a_completed_hand_over_is_remembered_after_the_session_ends() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let all = ["one", "other"].map(|name| store.begin(SessionRecord { arriving: true, ..record(name) }));
    store.take(all[0], 2, 7);
    drop(store);
    twice(dir.path(), |store| {
        let arriving = all.map(|no| store.record(no).unwrap().arriving);
        assert_eq!(arriving, [false, true]);
        assert!(store.has_taken(2, 7) && !store.has_taken(2, 8) && !store.has_taken(3, 7));
    });
    open(dir.path()).end(all[0]);
    let store = open(dir.path());
    assert!(store.has_taken(2, 7));
    for tag in 100..1_124 {
        store.take(all[1], 2, tag);
    }
    assert!(!store.has_taken(2, 7) && store.has_taken(2, 100), "the last thousand are remembered");
}

#[test]
fn inbound_identifiers_from_another_node_are_kept_until_released() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(record("phone"));
    let reached = [Reached::All, Reached::There(Origin { node: 65_535, message: u32::MAX }.into())];
    let all = [7, 1].into_iter().zip(reached);
    let all: Vec<_> = all.map(|(packet_id, reached)| Inbound { packet_id, hash: 1, reached }).collect();
    all.iter().for_each(|inbound| store.note_inbound(no, *inbound));
    assert_eq!(Inbound::unpack(&Inbound::pack(&all)).unwrap(), all);
    assert_eq!(Inbound::unpack(&[1]), None);
    drop(store);
    twice(dir.path(), |store| assert_eq!(store.all_inbound(no), all));
    open(dir.path()).released(no, 7).wait().unwrap();
    twice(dir.path(), |store| assert_eq!(store.all_inbound(no), all[1..]));
}

#[test]
fn inherited_messages_keep_their_packet_identifiers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(record("c"));
    // The identifiers wrap around.
    let sent = [(49_150, Stage::Received), (49_151, Stage::Sent), (1, Stage::Sent), (7, Stage::Sent)];
    for (packet_id, stage) in sent {
        let number = store.inherit(&[1; 10], LATER, to(no, 2), Some(packet_id), &HashSet::new(), stage).unwrap();
        assert!(number.is_some(), "{packet_id}");
    }
    for packet_id in [7, 0, 49_152, u16::MAX] {
        assert_eq!(
            store.inherit(b"x", LATER, to(no, 2), Some(packet_id), &HashSet::new(), Stage::Sent),
            Ok(None),
            "{packet_id}"
        );
    }
    let waits = store.inherit(b"waits", LATER, to(no, 1), None, &HashSet::new(), Stage::Queued).unwrap().unwrap();
    store.so_far().wait().unwrap();
    drop(store);

    let store = open(dir.path());
    let no = store.find("c").unwrap();
    let queue = store.session(no).unwrap().queue;
    let found: Vec<_> = queue.iter().map(|owed| (owed.packet_id(), owed.stage)).collect();
    assert_eq!(found[..4], sent);
    assert_eq!((store.under_way(no), found[4].1), (4, Stage::Queued));
    assert_eq!(store.deliver(no, waits as u32), Some(found[4].0));
    sent.iter().for_each(|(packet_id, _)| store.acknowledged(no, *packet_id));
    assert_eq!(store.status().owed, 1);
}

#[test]
fn an_unsent_message_takes_no_promised_identifier() {
    let store = Store::open(StoreConfig { durability: Durability::Memory, ..config("unused".as_ref()) }).unwrap();
    let no = store.begin(record("c"));
    let promised = HashSet::from([2, 3]);
    for sent in [None, None, Some(2), None, Some(3), None] {
        let stage = if sent.is_some() { Stage::Sent } else { Stage::Queued };
        assert!(store.inherit(b"x", LATER, to(no, 2), sent, &promised, stage).unwrap().is_some());
    }
    let queue = store.session(no).unwrap().queue;
    let ids: Vec<_> = queue.iter().map(|owed| owed.packet_id()).collect();
    assert_eq!((ids[2], ids[4]), (2, 3));
    assert_eq!(HashSet::<u16>::from_iter(ids).len(), 6, "no identifier stands for two messages");
}

#[test]
fn a_refused_message_leaves_no_receipt() {
    let dir = tempfile::tempdir().unwrap();
    let no = open(dir.path()).begin(record("c"));
    let origin = |node| Some(Origin { node, message: 7 });
    let heard = Some(Arrived { node: 2, boot: 1, number: 1 });
    // From its own node, through a third node, and resent here by its publisher.
    let ways = [(heard, origin(2)), (heard, origin(3)), (None, origin(4))];
    let come = |store: &Store| {
        ways.map(|(heard, origin)| {
            let notes = Notes { heard, origin, ..Notes::default() };
            store.publish_with(b"x", LATER, &[to(no, 1)], notes).and_then(|(_, commit)| commit.wait())
        })
    };
    let known = |store: &Store| ways.map(|(_, origin)| store.has_origin(origin.unwrap()));
    let store = Store::open(StoreConfig { reserve_bytes: u64::MAX, ..config(dir.path()) }).unwrap();
    assert!(come(&store).iter().all(Result::is_err));
    assert_eq!(known(&store), [false; 3]);
    drop(store);
    let store = open(dir.path());
    assert_eq!(known(&store), [false; 3]);
    assert!(come(&store).iter().all(Result::is_ok));
    assert_eq!(known(&store), [true; 3]);
}

#[test]
fn notes_are_committed_with_their_message() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(SessionRecord { will_pending: true, ..record("phone") });
    let notes = Notes { will_of: Some(no), heard: Some(Arrived { node: 2, boot: 3, number: 4 }), ..Notes::default() };
    store.publish_with(b"will", LATER, &[to(no, 1)], notes).unwrap().1.wait().unwrap();
    drop(store);
    twice(dir.path(), |store| {
        assert!(!store.record(no).unwrap().will_pending);
        assert!(store.has_heard(2, 3, 4) && !store.has_heard(2, 9, 4));
        assert_eq!(store.heard()[&2].numbers, [4]);
    });
}

#[test]
fn queries_tell_unsent_from_unacknowledged_messages() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    assert!(!store.has_sessions());
    let no = store.begin(record("phone"));
    store.subscribe(no, "a/#", &[]).wait().unwrap();
    let [sent, unsent] = [b"1", b"2"].map(|message| store.publish(message, LATER, &[to(no, 1)], None).unwrap().0);
    store.deliver(no, sent as u32).unwrap();
    assert!(store.has_sessions());
    assert_eq!(store.filters(no), ["a/#"]);
    assert_eq!(store.owes(no), (1, 1));
    assert_eq!(store.oldest_queued(no).unwrap().message, unsent);
    assert!(store.is_longer(no, 0) && !store.is_longer(no, 1));
    assert!(store.is_owed(no, sent as u32) && !store.is_owed(no, store.next_message() as u32));
}

#[test]
fn retained_topics_are_listed_after_a_given_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for topic in ["b", "a", "c"] {
        store.retain(topic, LATER, b"x").unwrap().wait().unwrap();
    }
    assert_eq!(store.retained_after("a"), [("b".into(), LATER), ("c".into(), LATER)]);
}
