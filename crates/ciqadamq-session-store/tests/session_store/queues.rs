//! Queues: order, identifiers, expiry, limits, one copy.

use std::sync::Arc;

use ciqadamq_session_store::{
    Durability, Inbound, PACKET_IDS, Reached, Refusal, SessionRecord, Stage, Store, StoreConfig,
};

use crate::support::{LATER, all, config, copy, open, record, to};

#[test]
fn a_queue_comes_back_in_its_order_with_its_identifiers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(record("c"));
    let mut tickets = Vec::new();
    for n in 0..100u8 {
        tickets.push(store.publish(&[n], LATER, &[to(no, 1 + n % 2)], None).unwrap().0 as u32);
    }
    let sent: Vec<u16> = tickets[..10].iter().map(|t| store.deliver(no, *t).unwrap()).collect();
    store.received(no, sent[1]).wait().unwrap();
    store.acknowledged(no, sent[0]);
    drop(store);

    let store = open(dir.path());
    let session = store.session(store.find("c").unwrap()).unwrap();
    let payloads: Vec<_> = session.queue.iter().skip(1).map(|o| store.message(o.message).unwrap()[0]).collect();
    assert_eq!(payloads, (2..100).collect::<Vec<u8>>());
    assert_eq!(session.queue[0].stage, Stage::Received);
    assert!(store.message(session.queue[0].message).is_none(), "after PUBREC only the identifier is owed");
    let ids: Vec<_> = session.queue.iter().take(9).map(|o| o.packet_id()).collect();
    assert_eq!(ids, sent[1..], "the same identifiers as before");
    // An unsent message gets an unused identifier.
    let next = store.deliver(no, tickets[10]).unwrap();
    assert!(!sent.contains(&next));
}

#[test]
fn messages_that_may_have_been_sent_before_a_kill_are_marked() {
    let dir = tempfile::tempdir().unwrap();
    let path = |n: u8| dir.path().join(n.to_string());
    let store = open(&path(0));
    let online = store.begin(SessionRecord { receive_maximum: 2, ..record("online") });
    let offline = store.begin(SessionRecord { receive_maximum: 2, disconnected_at: Some(0), ..record("offline") });
    for qos in [2, 1, 2, 2, 2] {
        let (message, _) = store.publish(b"x", LATER, &[to(online, qos), to(offline, qos)], None).unwrap();
        if store.owed(online) == 1 {
            store.deliver(online, message as u32);
        }
    }
    store.flush().unwrap();
    copy(&path(0), &path(1));
    let perhaps_sent = |store: &Store, client_id: &str| -> Vec<bool> {
        store.session(store.find(client_id).unwrap()).unwrap().queue.iter().map(|owed| owed.perhaps_sent).collect()
    };
    for n in 1..4 {
        // Repeat after a checkpoint, and after another message that cannot have been sent.
        let store = open(&path(n));
        assert_eq!(perhaps_sent(&store, "online")[..5], [false, false, true, true, false], "start {n}");
        assert!(!perhaps_sent(&store, "online")[5..].contains(&true), "start {n}");
        assert!(!perhaps_sent(&store, "offline").contains(&true), "start {n}");
        store.publish(b"x", LATER, &[to(online, 2)], None).unwrap().1.wait().unwrap();
        store.checkpoint().unwrap();
        copy(&path(n), &path(n + 1));
    }
    let store = open(&path(4));
    let sent = store.session(online).unwrap().queue[2].message;
    store.deliver(online, sent as u32);
    assert_eq!(perhaps_sent(&store, "online")[..4], [false, false, false, true]);
}

#[test]
fn one_message_for_a_thousand_sessions_is_kept_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let sessions: Vec<_> = (0..1000).map(|n| store.begin(record(&format!("c{n}")))).collect();
    let recipients: Vec<_> = sessions.iter().map(|no| to(*no, 1)).collect();
    let (id, commit) = store.publish(&[1; 10_000], LATER, &recipients, None).unwrap();
    commit.wait().unwrap();
    let status = store.status();
    assert_eq!((status.messages, status.owed, status.bytes), (1, 1000, 10_000));
    for no in &sessions {
        let packet_id = store.deliver(*no, id as u32).unwrap();
        store.acknowledged(*no, packet_id);
    }
    assert_eq!((store.status().messages, store.status().bytes), (0, 0));
}

#[test]
fn the_identifier_of_an_unacknowledged_message_is_not_reused() {
    let store = Store::open(StoreConfig { durability: Durability::Memory, ..config("unused".as_ref()) }).unwrap();
    let no = store.begin(record("c"));
    let (first, _) = store.publish(b"old", LATER, &[to(no, 1)], None).unwrap();
    let held = store.deliver(no, first as u32).unwrap();
    for _ in 0..60_000 {
        let (id, _) = store.publish(b"new", LATER, &[to(no, 1)], None).unwrap();
        let packet_id = store.deliver(no, id as u32).unwrap();
        assert_ne!(packet_id, held);
        store.acknowledged(no, packet_id);
    }
    store.acknowledged(no, held);
    assert_eq!(store.status().owed, 0);
}

#[test]
fn an_identifier_that_is_never_given_out_acknowledges_nothing() {
    let store = Store::open(StoreConfig { durability: Durability::Memory, ..config("unused".as_ref()) }).unwrap();
    let no = store.begin(record("c"));
    let [last, first] = [PACKET_IDS as u16, 1];
    for sent in 1..=last + 1 {
        let (number, _) = store.publish(b"x", LATER, &[to(no, 2)], None).unwrap();
        let packet_id = store.deliver(no, number as u32).unwrap();
        if sent < last {
            store.acknowledged(no, packet_id);
        }
    }
    for packet_id in [0, last + 1, u16::MAX] {
        store.received(no, packet_id).wait().unwrap();
        store.acknowledged(no, packet_id);
    }
    assert!(store.session(no).unwrap().queue.iter().all(|owed| owed.stage == Stage::Sent));
    assert_eq!(store.status().owed, 2);
    store.acknowledged(no, first);
    assert_eq!(store.session(no).unwrap().queue[0].packet_id(), last);
}

#[test]
fn so_far_syncs_writes_that_had_no_waiter() {
    let dir = tempfile::tempdir().unwrap();
    let hour = std::time::Duration::from_secs(3_600);
    let store = Store::open(StoreConfig { flush_every: hour, ..config(dir.path()) }).unwrap();
    store.begin(record("c"));
    let began = std::time::Instant::now();
    while store.status().commits == 0 {
        assert!(began.elapsed().as_secs() < 10, "it is not written");
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    // The first wait needs a commit to sync the earlier write. Later waits have nothing to sync.
    store.so_far().wait().unwrap();
    assert_eq!(store.status().commits, 2);
    store.so_far().wait().unwrap();
    store.flush().unwrap();
    assert_eq!(store.status().commits, 2);
    store.close();
    assert_eq!(store.so_far().wait(), Err(Refusal::Closed));
    drop(store);
    assert!(all(&open(dir.path())).sessions.contains_key("c"));
}

#[test]
fn a_message_for_a_full_queue_is_counted() {
    let store = Store::open(StoreConfig { durability: Durability::Memory, ..config("unused".as_ref()) }).unwrap();
    let (full, other, ended) =
        (store.begin(record("full")), store.begin(record("other")), store.begin(record("ended")));
    store.end(ended);
    let to_all = [to(full, 1), to(other, 1), to(ended, 1)];
    for _ in 0..PACKET_IDS {
        drop(store.publish(b"x", LATER, &to_all[..1], None).unwrap());
    }
    assert_eq!(store.status().unkept, 0);
    store.publish(b"x", LATER, &to_all, None).unwrap().1.wait().unwrap();
    assert_eq!((store.status().unkept, store.owed(full), store.owed(other)), (1, PACKET_IDS as usize, 1));
    // A message that no queue takes does not count as stored.
    drop(store.publish(b"x", LATER, &to_all[..1], None).unwrap());
    drop(store.publish(b"x", LATER, &[], None).unwrap());
    assert_eq!(store.status().stored, PACKET_IDS + 1);
}

#[test]
fn the_sweep_drops_expired_messages_unless_they_were_sent() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(record("c"));
    let (sent, _) = store.publish(b"sent", 1000, &[to(no, 2)], None).unwrap();
    store.deliver(no, sent as u32).unwrap();
    for n in 0..10 {
        drop(store.publish(b"waits", 1000 + n, &[to(no, 1)], None).unwrap());
    }
    drop(store.retain("t", 1005, b"retained").unwrap());
    assert!(store.sweep(999).is_empty());
    assert_eq!(store.status().owed, 11);
    assert_eq!(store.sweep(1005), ["t"]);
    assert_eq!(store.status().owed, 1 + 4);
    assert_eq!(store.status().expired, 6);
}

#[test]
fn a_full_store_refuses_messages_until_there_is_room() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(StoreConfig { max_messages: 3, max_bytes: 100, ..config(dir.path()) }).unwrap();
    let no = store.begin(record("c"));
    let ids: Vec<_> = (0..3).map(|_| store.publish(&[0; 10], LATER, &[to(no, 1)], None).unwrap().0).collect();
    assert_eq!(store.refusal(), Some(Refusal::Full("max_messages")));
    assert_eq!(store.publish(b"x", LATER, &[to(no, 1)], None).err(), Some(Refusal::Full("max_messages")));
    store.drop_queued(no, ids[0] as u32);
    assert_eq!(store.refusal(), None);
    assert_eq!(store.publish(&[0; 90], LATER, &[to(no, 1)], None).err(), Some(Refusal::Full("max_bytes")));
    assert!(store.publish(&[0; 80], LATER, &[to(no, 1)], None).is_ok());
    assert_eq!(store.status().refused, 2);
    // A message without recipients takes no room.
    let inbound = Inbound { packet_id: 1, hash: 1, reached: Reached::Here(0) };
    assert!(store.publish(&[0; 200], LATER, &[], Some((no, inbound))).is_ok());
}

#[test]
fn a_new_session_inherits_nothing_from_the_old_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let no = store.begin(record("c"));
    drop(
        store
            .publish(
                b"x",
                LATER,
                &[to(no, 2)],
                Some((no, Inbound { packet_id: 1, hash: 1, reached: Reached::Here(0) })),
            )
            .unwrap(),
    );
    store.subscribe(no, "f", b"").wait().unwrap();
    let anew = store.begin(record("c"));
    assert_ne!(no, anew);
    assert_eq!(all(&store).sessions["c"], Default::default());
    drop(store);
    assert_eq!(all(&open(dir.path())).sessions["c"], Default::default());
}

#[test]
fn many_publishers_share_a_commit() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    let no = store.begin(record("c"));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    let before = store.status().commits;
    let tasks: Vec<_> = (0..64)
        .map(|_| {
            let store = store.clone();
            runtime.spawn(async move {
                for _ in 0..20 {
                    store.publish(&[1; 100], LATER, &[to(no, 1)], None).unwrap().1.done().await.unwrap();
                }
            })
        })
        .collect();
    runtime.block_on(async {
        for task in tasks {
            task.await.unwrap();
        }
    });
    let commits = store.status().commits - before;
    assert_eq!(store.status().owed, 64 * 20);
    assert!(commits < 64 * 20 / 4, "{commits} commits for {} messages", 64 * 20);
}

#[test]
fn disk_space_is_freed_after_messages_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(StoreConfig { segment_bytes: 1 << 20, ..config(dir.path()) }).unwrap();
    let no = store.begin(record("c"));
    let mut ids = Vec::new();
    for _ in 0..120 {
        ids.push(store.publish(&vec![3; 1 << 20], LATER, &[to(no, 1)], None).unwrap().0);
    }
    store.checkpoint().unwrap();
    let full = store.status().disk_bytes;
    assert!(full > 100 << 20, "{full}");
    ids.iter().for_each(|id| store.drop_queued(no, *id as u32));
    // The first checkpoint deletes the messages from sled. The second finds sled mostly garbage and rewrites it.
    store.checkpoint().unwrap();
    store.checkpoint().unwrap();
    let empty = store.status().disk_bytes;
    assert!(empty < 10 << 20, "{empty} bytes for nothing");
    // Space is also freed automatically when the messages expire.
    for _ in 0..120 {
        drop(store.publish(&vec![3; 1 << 20], 1_000, &[to(no, 1)], None).unwrap());
    }
    store.checkpoint().unwrap();
    assert!(store.status().disk_bytes > 100 << 20);
    let began = std::time::Instant::now();
    while store.status().disk_bytes > 10 << 20 {
        assert!(began.elapsed().as_secs() < 30, "{} bytes for nothing", store.status().disk_bytes);
        store.sweep(2_000);
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    drop(store);
    assert_eq!(all(&open(dir.path())).sessions.len(), 1);
}
