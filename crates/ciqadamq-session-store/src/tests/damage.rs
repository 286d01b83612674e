//! Damage is detected. A store is never emptied silently.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_core::Health;

use super::{Saved, change, segments};
use crate::error::Fault;
use crate::journal::HEADER;
use crate::reader::Reader;
use crate::{OldStore, OpenError};

/// The number of segments in the store `segments`, which has 50 messages of 3,000 bytes.
const SEGMENTS: usize = 3;

/// A new copy of that store, and one of its segments.
fn with_segment(index: usize) -> (Saved, PathBuf) {
    let store = Saved::new("segments");
    let mut all = segments(&store.dir.join("log"));
    assert_eq!(all.len(), SEGMENTS);
    (store, all.swap_remove(index).1)
}

#[track_caller]
fn assert_damaged(store: &Saved, damage: &str) {
    let fault = Reader::open(&store.dir).err();
    assert!(matches!(fault, Some(Fault::Corrupt(_))), "{damage}: {fault:?}");
}

#[test]
fn a_flipped_bit_in_the_log_is_found_wherever_it_is() {
    for index in 0..SEGMENTS {
        for at in [3, 40, 45, 5000, 20_000] {
            let (store, segment) = with_segment(index);
            change(&segment, |bytes| bytes[at] ^= 4);
            assert_damaged(&store, &format!("segment {index}, byte {at}"));
        }
    }
}

/// The only message has 3,000 bytes.
#[test]
fn a_flipped_bit_in_the_last_commit_of_a_store_that_was_closed_is_found() {
    let store = Saved::new("one-commit");
    change(&segments(&store.dir.join("log"))[0].1, |bytes| bytes[2000] ^= 4);
    assert_damaged(&store, "the last commit");
}

#[test]
fn a_truncated_segment_is_found() {
    for index in 0..SEGMENTS {
        for len in [HEADER as usize, 20_000, (64 << 10) - 1] {
            let (store, segment) = with_segment(index);
            change(&segment, |bytes| bytes.truncate(len));
            assert_damaged(&store, &format!("segment {index}, {len} bytes"));
        }
    }
}

#[test]
fn a_missing_segment_and_a_missing_sled_are_found() {
    for index in 0..SEGMENTS {
        let (store, segment) = with_segment(index);
        fs::remove_file(segment).unwrap();
        assert_damaged(&store, &format!("segment {index}"));
    }
    let store = Saved::new("segments");
    fs::remove_dir_all(store.dir.join("base.1")).unwrap();
    assert_damaged(&store, "sled");
}

#[test]
fn a_missing_log_is_found() {
    for name in ["segments", "segments-checkpointed", "empty"] {
        let store = Saved::new(name);
        let log = store.dir.join("log");
        segments(&log).iter().for_each(|(_, segment)| fs::remove_file(segment).unwrap());
        assert_damaged(&store, &format!("{name} without segments"));
        fs::remove_dir_all(log).unwrap();
        assert_damaged(&store, &format!("{name} without the directory"));
    }
}

#[test]
fn a_damaged_store_is_set_aside_as_it_is() {
    let (store, segment) = with_segment(0);
    change(&segment, |bytes| bytes[100] ^= 1);
    let damaged = fs::read(&segment).unwrap();
    assert!(OldStore::open(&store.dir, 1, Duration::ZERO, &Health::new()).unwrap().is_none());
    let mut beside = fs::read_dir(store.dir.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
    let aside = beside.find(|path| *path != store.dir).unwrap();
    assert_eq!(fs::read(aside.join("log").join(segment.file_name().unwrap())).unwrap(), damaged);
}

#[test]
fn a_store_that_is_open_cannot_be_opened_again() {
    let store = Saved::new("empty");
    let open = || OldStore::open(&store.dir, 1, Duration::ZERO, &Health::new());
    let _first = open().unwrap().unwrap();
    assert!(matches!(open(), Err(OpenError::Locked { .. })));
}
