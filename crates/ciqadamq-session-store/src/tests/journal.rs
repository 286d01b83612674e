//! Logs without a store, after power cuts, failed writes and damage. Each frame is filled with its number.

use std::fs;

use proptest::prelude::*;

use super::{Saved, change, segments};
use crate::error::Fault;
use crate::journal::{FRAME, HEADER, HEADER_FIRST, Journal};

const STORE: u64 = 1;
/// The unit that a disk writes atomically.
const PAGE: usize = 4096;

fn replayed(log: &Saved) -> Result<Vec<u8>, Fault> {
    let mut found = Vec::new();
    Journal::new(&log.dir, STORE).replay(0, true, |frame, _| {
        found.push(frame[0]);
        Ok(())
    })?;
    Ok(found)
}

/// How many frames were synced, and the offset after them.
fn durable(log: &Saved) -> (usize, u64) {
    let text = fs::read_to_string(log.dir.join("durable")).unwrap();
    let (count, offset) = text.split_once(' ').unwrap();
    (count.parse().unwrap(), offset.parse().unwrap())
}

/// Edits the segment that has this offset. `edit` also gets the offset's place in the file.
fn change_at(log: &Saved, offset: u64, edit: impl FnOnce(&mut [u8], usize)) {
    let (base, segment) = segments(&log.dir).into_iter().rfind(|(base, _)| *base <= offset).unwrap();
    change(&segment, |bytes| edit(bytes, (HEADER + offset - base) as usize));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn losing_any_unsynced_pages_is_not_damage(kept in prop::collection::vec(any::<bool>(), 16)) {
        let log = Saved::log("log-unsynced");
        let (count, offset) = durable(&log);
        change_at(&log, offset, |bytes, first| {
            for (at, byte) in bytes.iter_mut().enumerate().skip(first) {
                if !kept[at / PAGE] {
                    *byte = 0;
                }
            }
        });
        let found = replayed(&log).unwrap();
        prop_assert!(found.len() >= count, "{count} were synced, and there are {found:?}");
        prop_assert!(found.iter().enumerate().all(|(n, frame)| n == usize::from(*frame)), "{found:?}");
    }

    #[test]
    fn a_flipped_bit_in_a_durable_frame_is_damage(place in any::<prop::sample::Index>(), bit in 0..8u8) {
        let log = Saved::log("log-synced");
        let offset = place.index(durable(&log).1 as usize) as u64;
        change_at(&log, offset, |bytes, at| bytes[at] ^= 1 << bit);
        let outcome = replayed(&log);
        prop_assert!(matches!(outcome, Err(Fault::Corrupt(_))), "{outcome:?}");
    }
}

#[test]
fn unsynced_frames_that_have_survived_are_read() {
    let log = Saved::log("log-unsynced");
    assert!(durable(&log).0 < 29);
    assert_eq!(replayed(&log).unwrap(), Vec::from_iter(0..29));
}

/// The third frame holds frame heads with another store's id and correct offsets. They claim that the second is durable.
#[test]
fn a_frame_forged_in_a_payload_is_ignored() {
    let log = Saved::log("log-forged");
    change_at(&log, durable(&log).1, |bytes, at| bytes[at + FRAME] ^= 1);
    assert_eq!(replayed(&log).unwrap(), [1]);
}

/// The sync of the second frame has failed, and the store has gone on in a new segment.
#[test]
fn a_gap_from_a_failed_fsync_ends_the_log() {
    let log = Saved::log("log-gap");
    assert_eq!(replayed(&log).unwrap(), [1, 2, 3, 4]);
    change_at(&log, durable(&log).1, |bytes, at| bytes[at..].fill(0));
    assert_eq!(replayed(&log).unwrap(), [1]);
}

#[test]
fn a_log_of_another_version_is_named() {
    let log = Saved::log("log-forged");
    change_at(&log, 0, |bytes, _| {
        bytes[8..12].copy_from_slice(&1u32.to_le_bytes());
        let sum = crc32fast::hash(&bytes[..HEADER_FIRST - 4]);
        bytes[HEADER_FIRST - 4..HEADER_FIRST].copy_from_slice(&sum.to_le_bytes());
    });
    assert!(matches!(replayed(&log), Err(Fault::Version(_))));
    // A changed version number with a wrong checksum is damage.
    change_at(&log, 0, |bytes, _| bytes[8] ^= 4);
    assert!(matches!(replayed(&log), Err(Fault::Corrupt(_))));
}
