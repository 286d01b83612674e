//! Helpers that several tests share.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ciqadamq_session_store::{Durability, Inbound, Recipient, SessionNo, SessionRecord, Stage, Store, StoreConfig};

/// Bytes in front of the first frame of a segment.
pub const HEADER: usize = 48;

/// An expiry time that is never reached.
pub const LATER: i64 = i64::MAX;

/// Small segments, so that a test sees many.
pub fn config(path: &Path) -> StoreConfig {
    StoreConfig {
        segment_bytes: 64 << 10,
        checkpoint_bytes: 1 << 30,
        cache_bytes: 1 << 20,
        reserve_bytes: 0,
        durability: Durability::Fsync,
        ..StoreConfig::at(path)
    }
}

pub fn open(path: &Path) -> Store {
    Store::open(config(path)).unwrap()
}

pub fn record(client_id: &str) -> SessionRecord {
    SessionRecord { client_id: client_id.into(), expiry_secs: 3600, ..SessionRecord::default() }
}

pub fn to(session: SessionNo, qos: u8) -> Recipient {
    Recipient { session, qos, retain: false, subscription_ids: None }
}

/// A session in a comparable form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seen {
    pub subscriptions: BTreeMap<String, Vec<u8>>,
    /// The payload (`None` after PUBREC), the QoS and the stage of each entry.
    pub queue: Vec<(Option<Vec<u8>>, u8, Stage)>,
    pub inbound: Vec<Inbound>,
}

/// A store's contents in a comparable form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct All {
    pub sessions: BTreeMap<String, Seen>,
    pub retained: BTreeMap<String, Vec<u8>>,
}

pub fn all(store: &Store) -> All {
    let mut all = All::default();
    for no in store.sessions() {
        let session = store.session(no).unwrap();
        let mut ids = std::collections::HashSet::new();
        let queue = session.queue.iter().map(|owed| {
            assert!(ids.insert(owed.packet_id()), "a packet identifier stands for two messages");
            let payload = owed.holds_message().then(|| store.message(owed.message).expect("an owed message is there"));
            (payload, owed.qos, owed.stage)
        });
        let seen = Seen {
            queue: queue.collect(),
            subscriptions: session.subscriptions.into_iter().collect(),
            inbound: session.inbound,
        };
        all.sessions.insert(session.record.client_id.clone(), seen);
    }
    for (topic, _) in store.retained() {
        let message = store.retained_message(&topic).expect("a retained message is there");
        all.retained.insert(topic, message);
    }
    all
}

/// Copies a store as a crash would leave it: the log ends at `upto`, and `rest` supplies the bytes after that.
pub fn crash(from: &Path, to: &Path, upto: u64, rest: impl Fn(usize) -> u8) {
    copy(from, to);
    let log = to.join("log");
    // That file may name a segment that did not exist at `upto`.
    fs::remove_file(log.join("newest")).ok();
    for path in files(&log) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let Some(base) = name.strip_suffix(".log").map(|n| u64::from_str_radix(n, 16).unwrap()) else { continue };
        let mut bytes = fs::read(&path).unwrap();
        if base > upto {
            // This segment did not exist yet. Keep one that starts at `upto`, because a checkpoint may refer to it.
            fs::remove_file(&path).unwrap();
            continue;
        }
        let keep = HEADER + (upto - base) as usize;
        for (at, byte) in bytes.iter_mut().enumerate().skip(keep) {
            *byte = rest(at);
        }
        fs::write(&path, bytes).unwrap();
    }
}

/// Copies a store as a power cut would leave it: `keeps` chooses which blocks after `durable` survive.
pub fn power_cut(from: &Path, to: &Path, durable: u64, mut keeps: impl FnMut() -> bool) {
    // Smaller than a disk's blocks, so that a few commands span many.
    const BLOCK: usize = 64;
    copy(from, to);
    for path in files(&to.join("log")) {
        let name = path.file_name().unwrap().to_str().unwrap();
        let Some(base) = name.strip_suffix(".log").map(|n| u64::from_str_radix(n, 16).unwrap()) else { continue };
        let mut bytes = fs::read(&path).unwrap();
        let first = HEADER + durable.saturating_sub(base) as usize;
        for (n, block) in bytes.chunks_mut(BLOCK).enumerate() {
            // The start of the first affected block was already durable.
            let front = first.saturating_sub(n * BLOCK).min(block.len());
            if front < block.len() && !keeps() {
                block[front..].fill(0);
            }
        }
        fs::write(&path, bytes).unwrap();
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in files(from) {
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}

pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).collect();
    all.sort();
    all
}

/// A small tmpfs that is mounted on a directory, and unmounted on drop.
#[cfg(target_os = "linux")]
pub struct SmallDisk(pub PathBuf);

#[cfg(target_os = "linux")]
impl SmallDisk {
    /// Panics if mounting is not allowed.
    pub fn mount(at: &Path, size: &str) -> Self {
        let mount = std::process::Command::new("mount").args(["-t", "tmpfs", "-o", size, "tmpfs"]).arg(at).status();
        assert!(mount.is_ok_and(|status| status.success()), "this test needs the right to mount a tmpfs");
        Self(at.to_owned())
    }
}

#[cfg(target_os = "linux")]
impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a store may still be open.
        std::process::Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}
