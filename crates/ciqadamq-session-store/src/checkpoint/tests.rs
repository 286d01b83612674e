//! Checkpoints and rewrites of sled that fail, crash or run concurrently with changes.

mod saving;

use std::path::Path;

use super::*;
use crate::{Recipient, SessionRecord, Store, StoreConfig};

const LATER: i64 = i64::MAX;

fn open(path: &Path) -> Store {
    let (segment_bytes, cache_bytes, reserve_bytes) = (64 << 10, 1 << 20, 0);
    Store::open(StoreConfig { segment_bytes, cache_bytes, reserve_bytes, ..StoreConfig::at(path) }).unwrap()
}

fn begin(store: &Store, client_id: &str) -> u64 {
    store.begin(SessionRecord { client_id: client_id.into(), expiry_secs: 3600, ..SessionRecord::default() })
}

fn publish(store: &Store, session: u64, message: &[u8]) -> u64 {
    let recipient = Recipient { session, qos: 1, retain: false, subscription_ids: None };
    let (id, commit) = store.publish(message, LATER, &[recipient], None).unwrap();
    commit.wait().unwrap();
    id
}

/// A store with one message in sled and one in the log, and a session in sled that has ended since.
fn filled(path: &Path) -> (Store, [u64; 2]) {
    let store = open(path);
    let (no, over) = (begin(&store, "c"), begin(&store, "over"));
    let in_base = publish(&store, no, b"in sled");
    store.checkpoint().unwrap();
    store.end(over);
    let in_log = publish(&store, no, b"in the log");
    (store, [in_base, in_log])
}

fn rewrite_now(store: &Store, written: impl Fn() -> Result<(), Refusal>) -> Result<(), Refusal> {
    let disk = store.inner.disk.as_ref().unwrap();
    let old = disk.base.lock().clone();
    let cut = disk.journal.lock().rotate().unwrap();
    rewrite(&store.inner, disk, &old, cut, &written)?;
    disk.journal.lock().forget_before(cut).unwrap();
    Ok(())
}

/// A flush of the log that succeeds once and then fails, at the checkpoint's last step.
fn fails_at_the_end() -> impl Fn() -> Result<(), Refusal> {
    let calls = std::cell::Cell::new(0);
    move || {
        calls.set(calls.get() + 1);
        if calls.get() > 1 { Err(Refusal::Closed) } else { Ok(()) }
    }
}

fn assert_sound(store: &Store, ids: [u64; 2]) {
    let messages = ids.map(|id| store.message(id));
    assert_eq!(messages, [Some(b"in sled".to_vec()), Some(b"in the log".to_vec())]);
    assert!(store.find("c").is_some() && store.find("over").is_none());
}

#[test]
fn a_failed_rewrite_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    assert!(rewrite_now(&store, fails_at_the_end()).is_err());
    assert_eq!(generations(dir.path()).unwrap(), [1]);
    assert_sound(&store, ids);
    // The next checkpoint writes all changes, including the ended session.
    store.checkpoint().unwrap();
    assert_sound(&store, ids);
    drop(store);
    assert_sound(&open(dir.path()), ids);
}

#[test]
fn a_sled_that_refuses_writes_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    store.inner.disk.as_ref().unwrap().base.lock().break_down();
    store.checkpoint().unwrap();
    assert_eq!(generations(dir.path()).unwrap(), [2]);
    assert_sound(&store, ids);
    // The new one is sound.
    store.checkpoint().unwrap();
    assert_eq!(generations(dir.path()).unwrap(), [2]);
    drop(store);
    assert_sound(&open(dir.path()), ids);
}

#[test]
fn a_checkpoint_that_fails_leaves_messages_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    let disk = store.inner.disk.as_ref().unwrap();
    let cut = disk.journal.lock().rotate().unwrap();
    assert!(fold(&store.inner, disk, cut, fails_at_the_end()).is_err());
    let place = store.inner.core.lock().state.messages[&ids[1]].place;
    assert!(matches!(place, Place::Log(_)), "{place:?}");
    store.checkpoint().unwrap();
    assert_sound(&store, ids);
    drop(store);
    assert_sound(&open(dir.path()), ids);
}

#[test]
fn a_change_reaches_the_log_before_sled() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    let disk = store.inner.disk.as_ref().unwrap();
    let base = disk.base.lock().clone();
    let cut = disk.journal.lock().rotate().unwrap();
    let knew = std::cell::RefCell::new(Vec::new());
    fold(&store.inner, disk, cut, || {
        knew.borrow_mut().push(base.message(&Key::Message(ids[1])).is_ok());
        writer::flush(&store.inner)
    })
    .unwrap();
    assert_eq!(*knew.borrow(), [false, true]);
    assert_sound(&store, ids);
}

#[test]
fn messages_can_be_read_while_sled_is_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    rewrite_now(&store, || {
        assert_sound(&store, ids);
        writer::flush(&store.inner)
    })
    .unwrap();
    assert_sound(&store, ids);
    drop(store);
    assert_sound(&open(dir.path()), ids);
}

#[test]
fn a_rewrite_replaces_the_sled_that_it_has_read() {
    let dir = tempfile::tempdir().unwrap();
    let (store, ids) = filled(dir.path());
    // A directory that a failed rewrite could not remove.
    std::fs::create_dir(base_path(dir.path(), 2)).unwrap();
    rewrite_now(&store, || writer::flush(&store.inner)).unwrap();
    assert_eq!(generations(dir.path()).unwrap(), [2, 3]);
    assert_sound(&store, ids);
    drop(store);
    assert_sound(&open(dir.path()), ids);
    assert_eq!(generations(dir.path()).unwrap(), [3]);
}

#[test]
fn changes_during_a_recovery_checkpoint_are_logged() {
    let dir = tempfile::tempdir().unwrap();
    let (path, killed) = (dir.path().join("store"), dir.path().join("killed"));
    let (store, _) = filled(&path);
    let inner = &store.inner;
    // The fault makes the writer sleep for a second, so it does not interfere.
    inner.core.lock().fault = Some(Refusal::Closed);
    let before = begin(&store, "before");
    let frames = std::cell::RefCell::new(Vec::new());
    recover(inner, || {
        if frames.borrow().is_empty() {
            begin(&store, "meanwhile");
            store.end(before);
        } else {
            begin(&store, "later");
        }
        let mut frame = inner.core.lock().take_frame();
        assert!(!frame.bytes.is_empty(), "it is for the log");
        let mut journal = inner.disk.as_ref().unwrap().journal.lock();
        journal.append(&mut frame.bytes).and_then(|()| journal.sync()).unwrap();
        frames.borrow_mut().push(frame);
        Ok(())
    })
    .unwrap();
    // A copy of the open store simulates `kill -9`.
    copy(&path, &killed);
    let found = open(&killed);
    assert!(found.find("meanwhile").is_some() && found.find("later").is_some() && found.find("before").is_none());
}

/// Flushes sled, which it may also do by itself at any moment.
fn write_out(store: &Store) {
    let base = store.inner.disk.as_ref().unwrap().base.lock().clone();
    base.finish(base.meta().unwrap().unwrap()).unwrap();
}

#[test]
fn a_crash_in_a_checkpoint_after_a_clean_start_leaves_only_the_new_session() {
    let dir = tempfile::tempdir().unwrap();
    let (path, killed) = (dir.path().join("store"), dir.path().join("killed"));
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
    // sled now has both the old and the new sessions, but no longer the messages.
    let keys: Vec<Key> = new.iter().map(|no| Key::Session(*no)).chain(gone).collect();
    write(&store.inner, disk, &base, &base, disk.segments.end(), &keys, &|| Ok(())).unwrap();
    write_out(&store);
    copy(&path, &killed);
    let found = open(&killed);
    assert_eq!(found.sessions(), new);
    assert!(names.iter().zip(&new).all(|(name, no)| found.find(name) == Some(*no)));
    // The next checkpoint also removes the old sessions from sled.
    new.iter().for_each(|no| found.end(*no));
    found.checkpoint().unwrap();
    drop(found);
    assert_eq!(open(&killed).sessions(), Vec::<u64>::new());
}

#[test]
fn a_crash_in_a_recovery_checkpoint_leaves_no_queue_with_a_missing_message() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = open(&path);
    let sessions: Vec<u64> = (0..8).map(|n| begin(&store, &format!("c{n}"))).collect();
    let recipient = |no: &u64| Recipient { session: *no, qos: 1, retain: false, subscription_ids: None };
    let mut owed = Vec::new();
    for no in sessions.iter().cycle().take(2 * PORTION) {
        owed.push((*no, store.publish(b"x", LATER, &[recipient(no)], None).unwrap().0));
    }
    store.checkpoint().unwrap();
    // With a fault, the following changes are in memory only.
    store.inner.core.lock().fault = Some(Refusal::Closed);
    owed.iter().for_each(|(no, id)| store.drop_queued(*no, *id as u32));
    let inner = &store.inner;
    let copies = std::cell::Cell::new(0);
    recover(inner, || {
        copies.set(copies.get() + 1);
        write_out(&store);
        copy(&path, &dir.path().join(format!("killed{}", copies.get())));
        Ok(())
    })
    .unwrap();
    assert!(copies.get() > 3, "{copies:?}");
    (1..=copies.get()).for_each(|n| drop(open(&dir.path().join(format!("killed{n}")))));
}

#[test]
fn a_change_is_durable_in_the_log_before_it_reaches_sled() {
    let dir = tempfile::tempdir().unwrap();
    let (durability, flush_every) = (crate::Durability::Interval, std::time::Duration::from_secs(3600));
    let store = Store::open(StoreConfig { durability, flush_every, ..StoreConfig::at(dir.path()) }).unwrap();
    let disk = store.inner.disk.as_ref().unwrap();
    let no = begin(&store, "c");
    store.flush().unwrap();
    let cut = disk.journal.lock().rotate().unwrap();
    store.end(no);
    let kept = begin(&store, "kept");
    let durable = std::cell::RefCell::new(Vec::new());
    fold(&store.inner, disk, cut, || {
        writer::flush(&store.inner)?;
        let is_in_sled = disk.base.lock().message(&Key::Session(kept)).is_ok();
        durable.borrow_mut().push((is_in_sled, disk.journal.lock().has_unproven_end()));
        Ok(())
    })
    .unwrap();
    assert_eq!(*durable.borrow(), [(false, false), (true, true)]);
}

/// Copies an open store, and starts again if a file disappears meanwhile.
pub(super) fn copy(from: &Path, to: &Path) {
    while let Err(error) = try_copy(from, to) {
        assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
        std::fs::remove_dir_all(to).unwrap();
    }
}

fn try_copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            try_copy(&from, &to)?;
        } else {
            std::fs::copy(&from, &to)?;
        }
    }
    Ok(())
}
