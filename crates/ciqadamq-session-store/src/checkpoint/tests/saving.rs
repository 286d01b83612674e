//! Saves stores for the reader's tests in the directory `CIQADAMQ_STORES`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use ciqadamq_codec::{encode_message, encode_options};
use rmqtt::codec::types::Publish as Packet;
use rmqtt::types::{From, Id, Publish, QoS, Subscribe};

use super::*;
use crate::command::Command;
use crate::{Inbound, Leaving, Millis, Origin, Owed, Reached, Stage};

fn out(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("CIQADAMQ_STORES").unwrap()).join(name)
}

fn message(payload: &'static str, created_at: Millis) -> Vec<u8> {
    let (qos, topic, payload) = (QoS::ExactlyOnce, "t".into(), payload.into());
    let packet = Packet { dup: false, retain: false, qos, topic, packet_id: None, payload, properties: None };
    encode_message(&From::from_system(Id::from(1, "p".into())), &Publish::from(packet).create_time(created_at)).unwrap()
}

fn record(client_id: &str) -> SessionRecord {
    SessionRecord { client_id: client_id.into(), expiry_secs: u32::MAX, receive_maximum: 2, ..Default::default() }
}

fn to(session: u64, qos: u8) -> Recipient {
    Recipient { session, qos, retain: false, subscription_ids: None }
}

fn queue(store: &Store, session: u64, message: &[u8], copies: usize) {
    drop(store.publish(message, LATER, &vec![to(session, 2); copies], None).unwrap());
}

/// Saves the store as it is, and again after a checkpoint.
fn twice(name: &str, fill: impl FnOnce(&Store)) {
    fill(&open(&out(name)));
    let checkpointed = out(&format!("{name}-checkpointed"));
    copy(&out(name), &checkpointed);
    open(&checkpointed).checkpoint().unwrap();
}

/// What the running store holds, as text.
fn contents(store: &Store) -> String {
    let sum = |bytes: Vec<u8>| format!("{} bytes {:08x}", bytes.len(), crc32fast::hash(&bytes));
    let mut text = String::new();
    for no in store.sessions() {
        let session = store.session(no).unwrap();
        let subscriptions = BTreeMap::from_iter(&session.subscriptions);
        let inbound = Vec::from_iter(session.inbound.iter().map(|it| (it.packet_id, it.hash)));
        writeln!(text, "session {} {subscriptions:?} {inbound:?}", session.record.client_id).unwrap();
        for owed in &session.queue {
            let content = owed.holds_message().then(|| sum(store.message(owed.message).unwrap()));
            writeln!(text, "  {} QoS {} {:?} {content:?}", owed.packet_id(), owed.qos, owed.stage).unwrap();
        }
    }
    for (topic, _) in store.retained() {
        writeln!(text, "retained {topic} {}", sum(store.retained_message(&topic).unwrap())).unwrap();
    }
    text
}

/// Saves a copy of the open store, which is what `kill -9` leaves.
fn kill(store: &Store, path: &Path, name: &str) {
    copy(path, &out(name));
    fs::write(out(name).join("contents"), contents(store)).unwrap();
}

#[test]
#[ignore = "writes fixtures"]
fn save_records() {
    twice("online-queue", |store| queue(store, store.begin(record("c")), &message("m", 1), 5));
    twice("shared-filters", |store| {
        let session = store.begin(record("c"));
        for (key, filter) in [("t", "$share/a/t"), ("$share/b/t", "$share/b/t"), ("$share//t", "t")] {
            let options = Subscribe::from_v3(&filter.into(), QoS::AtLeastOnce, true, true).unwrap().opts;
            drop(store.subscribe(session, key, &encode_options(&options).unwrap()));
        }
    });
    twice("unreadable", |store| {
        store.begin(SessionRecord { arriving: true, ..record("arriving") });
        store.begin(SessionRecord { disconnected_at: Some(0), expiry_secs: 3600, ..record("expired") });
        store.begin(SessionRecord { connection: vec![9], ..record("unreadable") });
        queue(store, store.begin(record("\0outbox/2/1/1")), &[9], 1);
        let session = store.begin(record("c"));
        queue(store, session, &[9], 1);
        queue(store, session, &message("m", 1), 1);
    });
    let cleared = [("", 2, LATER), ("expired", 3, 4), ("", 1, LATER)];
    for (name, messages) in [("retained-cleared", cleared), ("retained-set", [("m", 2, LATER); 3])] {
        twice(name, |store| {
            for (topic, (payload, created_at, expires_at)) in ["a", "b", "c"].into_iter().zip(messages) {
                drop(store.retain(topic, expires_at, &message(payload, created_at)).unwrap());
            }
        });
    }
    twice("receipts", |store| {
        store.begin(SessionRecord { leaving: Some(Leaving { to: 3, tag: 8 }), ..record("c") });
        let reached = Reached::There(Origin { node: 2, message: 5 });
        for command in [
            Command::Heard { node: 2, boot: 3, number: 4, origin: Some(5) },
            Command::Origin(Origin { node: 2, message: 6 }),
            Command::Taken { node: 2, tag: 7 },
            Command::Inbound { no: 1, inbound: Inbound { packet_id: 1, hash: 9 << 32, reached } },
        ] {
            store.inner.core.lock().push(command);
        }
    });
    twice("long-queue", |store| {
        store.begin(record("c"));
        let recipients = (0..50_000).map(|seq| (1, Owed::new(1, seq, 2, false, None))).collect();
        let message = &message("m", 1);
        store.inner.core.lock().push(Command::Publish { id: 1, expires_at: 0, recipients, inbound: None, message });
    });
    twice("perhaps-sent", |store| {
        let online = store.begin(record("online"));
        let offline = store.begin(SessionRecord { disconnected_at: Some(0), ..record("offline") });
        for qos in [2, 1, 2, 2, 2] {
            let (number, _) = store.publish(b"x", LATER, &[to(online, qos), to(offline, qos)], None).unwrap();
            if store.owed(online) == 1 {
                store.deliver(online, number as u32);
            }
        }
    });
    twice("segments", |store| {
        let no = store.begin(record("c"));
        (0..50u8).for_each(|n| drop(publish(store, no, &[n; 3000])));
    });
    drop(open(&out("empty")));
    let store = open(&out("one-commit"));
    publish(&store, store.begin(record("c")), &[1; 3000]);
}

#[test]
#[ignore = "writes fixtures"]
fn save_interrupted_checkpoints() {
    let dir = tempfile::tempdir().unwrap();

    let path = dir.path().join("rewritten");
    let (store, _) = filled(&path);
    fs::create_dir(base_path(&path, 2)).unwrap();
    rewrite_now(&store, || writer::flush(&store.inner)).unwrap();
    kill(&store, &path, "killed-after-rewrite");

    let path = dir.path().join("rewriting");
    let (store, _) = filled(&path);
    rewrite_now(&store, || {
        writer::flush(&store.inner)?;
        if !out("killed-in-rewrite").exists() && generations(&path).unwrap().len() > 1 {
            kill(&store, &path, "killed-in-rewrite");
        }
        Ok(())
    })
    .unwrap();

    let path = dir.path().join("replaced");
    let store = open(&path);
    let names: Vec<String> = (0..16).map(|n| format!("c{n}")).collect();
    let mut gone = Vec::new();
    for name in &names {
        let no = begin(&store, name);
        gone.push(Key::Message(publish(&store, no, b"of the old session")));
    }
    store.checkpoint().unwrap();
    store.sessions().into_iter().for_each(|no| store.change(no, |record| record.expiry_secs = 7));
    let new: Vec<u64> = names.iter().map(|name| begin(&store, name)).collect();
    store.flush().unwrap();
    let disk = store.inner.disk.as_ref().unwrap();
    let base = disk.base.lock().clone();
    let keys: Vec<Key> = new.iter().map(|no| Key::Session(*no)).chain(gone).collect();
    write(&store.inner, disk, &base, &base, disk.segments.end(), &keys, &|| Ok(())).unwrap();
    write_out(&store);
    kill(&store, &path, "killed-with-replaced-sessions");

    let path = dir.path().join("recovering");
    let store = open(&path);
    let sessions: Vec<u64> = (0..8).map(|n| begin(&store, &format!("c{n}"))).collect();
    let mut owed = Vec::new();
    for no in sessions.iter().cycle().take(2 * PORTION) {
        owed.push((*no, store.publish(b"x", LATER, &[to(*no, 1)], None).unwrap().0));
    }
    store.checkpoint().unwrap();
    store.inner.core.lock().fault = Some(Refusal::Closed);
    owed.iter().for_each(|(no, id)| store.drop_queued(*no, *id as u32));
    let copies = std::cell::Cell::new(0);
    recover(&store.inner, || {
        copies.set(copies.get() + 1);
        write_out(&store);
        copy(&path, &out(&format!("recovery-{}", copies.get())));
        Ok(())
    })
    .unwrap();
}

/// Seeded random commands with checkpoints and restarts. Every second history is killed in the middle of a checkpoint.
#[test]
#[ignore = "writes fixtures"]
fn save_histories() {
    for seed in 0..16u64 {
        let dir = tempfile::tempdir().unwrap();
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        let mut below = move |limit: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 16) % limit
        };
        let mut store = open(dir.path());
        for step in 0..300u64 {
            match below(100) {
                0 => store.checkpoint().unwrap(),
                1 => {
                    drop(store);
                    store = open(dir.path());
                }
                _ => random_command(&store, step, &mut below),
            }
        }
        store.flush().unwrap();
        let name = format!("killed-history-{seed}");
        if seed % 2 == 0 {
            kill(&store, dir.path(), &name);
            continue;
        }
        let disk = store.inner.disk.as_ref().unwrap();
        let base = disk.base.lock().clone();
        let cut = disk.journal.lock().rotate().unwrap();
        assert!(fold(&store.inner, disk, cut, fails_at_the_end()).is_err());
        base.finish(base.meta().unwrap().unwrap()).unwrap();
        kill(&store, dir.path(), &name);
    }
}

fn random_command(store: &Store, step: u64, below: &mut impl FnMut(u64) -> u64) {
    let client_id = format!("client{}", below(4));
    let Some(no) = store.find(&client_id) else { return drop(store.begin(record(&client_id))) };
    let session = store.session(no).unwrap();
    let first = |stages: &[Stage]| session.queue.iter().find(|owed| stages.contains(&owed.stage));
    let (filter, topic) = (format!("filter/{}", below(3)), format!("topic/{}", below(3)));
    let payload = [step.to_le_bytes().to_vec(), vec![7; below(3000) as usize]].concat();
    match below(40) {
        0 => drop(store.begin(record(&client_id))),
        1 => store.end(no),
        2..4 => drop(store.subscribe(no, &filter, &[step as u8])),
        4 => drop(store.unsubscribe(no, &filter)),
        5..19 => {
            let recipients = store.sessions().into_iter().filter(|_| below(2) == 0).collect::<Vec<_>>();
            let recipients: Vec<_> = recipients.into_iter().map(|no| to(no, 1 + below(2) as u8)).collect();
            let inbound = Inbound { packet_id: 1 + below(3) as u16, hash: step, reached: Reached::Here(0) };
            drop(store.publish(&payload, LATER, &recipients, (below(3) == 0).then_some((no, inbound))).unwrap());
        }
        19..27 => drop(first(&[Stage::Queued]).map(|owed| store.deliver(no, owed.message as u32))),
        27..30 => drop(first(&[Stage::Sent]).map(|owed| store.received(no, owed.packet_id()))),
        30..34 => drop(first(&[Stage::Sent, Stage::Received]).map(|owed| store.acknowledged(no, owed.packet_id()))),
        34..36 => drop(first(&[Stage::Queued]).map(|owed| store.drop_queued(no, owed.message as u32))),
        36 => drop(session.inbound.first().map(|oldest| store.released(no, oldest.packet_id))),
        37..39 => drop(store.retain(&topic, LATER, &payload).unwrap()),
        _ => drop(store.clear(&topic)),
    }
}
