//! Freeing the space of released payloads.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_session_log::*;
use tempfile::TempDir;

use crate::node::*;

struct Store {
    node: Node,
    payloads: PathBuf,
    segments: u8,
    kept_bytes: usize,
    dir: TempDir,
}

impl Store {
    /// Each segment has a message that is kept, and one that [`Self::purge`] removes.
    fn new(segments: u8, kept_bytes: usize, purged_bytes: usize) -> Self {
        let dir = TempDir::new().unwrap();
        let idle_after = Duration::from_millis(200);
        let node = Node::single(LogConfig { checkpoint_bytes: 16 << 20, idle_after, ..config(0, dir.path()) });
        for number in 0..segments {
            let checkpoints = node.log.status().checkpoints;
            node.propose(&format!("kept/{number}"), &vec![number; kept_bytes], u32::MAX);
            node.propose(&format!("purged/{number}"), &vec![0xff; purged_bytes], 1);
            let is_written = || node.payload(&format!("purged/{number}")).is_some_and(|last| last.cached().is_none());
            eventually(|| is_written() && node.log.status().checkpoints > checkpoints);
        }
        Self { node, payloads: dir.path().join("raft/payloads"), segments, kept_bytes, dir }
    }

    fn purge(&self) {
        self.node.log.enable_expiry();
        eventually(|| self.node.payload(&format!("purged/{}", self.segments - 1)).is_none());
    }

    fn wait_until_compact(&self) {
        eventually(|| size(&self.payloads) < u64::from(self.segments) * self.kept_bytes as u64 + 1000);
    }

    fn is_kept_by(&self, node: &Node) -> bool {
        (0..self.segments).all(|number| node.has(&format!("kept/{number}"), &vec![number; self.kept_bytes]))
    }
}

#[test]
fn a_purge_frees_a_disk_that_has_room_for_only_one_segment() {
    let store = Store::new(3, 1_100_000, 1_300_000);
    let payloads = store.payloads.clone();
    let capacity = size(&payloads) + 1_200_000;
    store.node.hook.set(move |operation, path| {
        let is_full =
            matches!(operation, "write" | "sync") && path.starts_with(&payloads) && size(&payloads) > capacity;
        if is_full { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    });
    store.purge();
    store.wait_until_compact();
    assert!(store.is_kept_by(&store.node) && store.node.log.fault().is_none());
}

#[test]
fn a_nearly_full_disk_compacts_a_segment_with_little_garbage() {
    let Store { node, payloads, dir, .. } = Store::new(1, 600_000, 200_000);
    drop(node);
    let idle_after = Duration::from_millis(200);
    let node = Node::single(LogConfig { reserve_bytes: u64::MAX, idle_after, ..config(0, dir.path()) });
    node.log.enable_expiry();
    eventually(|| size(&payloads) < 601_000);
    assert!(node.has("kept/0", &[0; 600_000]));
}

/// The purge releases more than the 64 MiB of log at which proposals wait.
#[test]
fn commits_wait_neither_for_the_checkpoint_after_a_large_purge_nor_for_its_compaction() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(LogConfig { checkpoint_bytes: 16 << 20, ..config(0, dir.path()) });
    for number in 0..17 {
        node.put(&format!("kept/{number}"), &[1; 300_000]);
        node.propose(&format!("purged/{number}"), &vec![2; 4 << 20], 1);
    }
    node.put("last", b"1");
    eventually(|| node.payload("purged/16").unwrap().cached().is_none());
    let deadline = node.log.now() + 1000;
    eventually(|| node.log.now() > deadline);

    let checkpoint = node.hook.hold("checkpoint.new");
    node.log.enable_expiry();
    checkpoint.1.recv_timeout(PATIENCE).unwrap();
    eventually(|| node.payload("purged/16").is_none());
    assert!(node.put("during the checkpoint", b"1"));
    let compaction = node.hook.hold("segment.new");
    drop(checkpoint);
    compaction.1.recv_timeout(PATIENCE).unwrap();
    assert!(node.put("during the compaction", b"1"));
    drop(compaction);
    eventually(|| size(&dir.path().join("raft/payloads")) < 6 << 20);
}

#[test]
fn a_kill_at_any_step_of_a_compaction_loses_nothing() {
    let store = Store::new(2, 100, 1 << 20);
    let kills = store.node.hook.record_kills(store.dir.path(), || 0);
    store.purge();
    store.wait_until_compact();
    store.node.put("last", b"1");
    store.node.hook.clear();
    let is_compacting = |copy: &TempDir| copy.path().join("raft/payloads/segment.new").exists();
    let kills: Vec<_> = kills.try_iter().map(|(copy, _)| copy).skip_while(|copy| !is_compacting(copy)).collect();
    assert!(kills.len() > 5);
    for copy in kills {
        assert_eq!(inspect::check(&config(0, copy.path())).unwrap().damage, [""; 0]);
        assert!(store.is_kept_by(&Node::single(config(0, copy.path()))));
    }
}

#[test]
fn compaction_keeps_a_released_payload_that_the_checkpoint_still_needs() {
    let store = Store::new(1, 100, 200_000);
    let node = &store.node;
    let (release, is_held) = node.hook.hold("segment.new");
    store.purge();
    is_held.recv_timeout(PATIENCE).unwrap();
    node.put("kept/0", b"newer");
    drop((release, is_held));
    store.wait_until_compact();
    node.run(node.log.close());
    assert_eq!(inspect::check(&config(0, store.dir.path())).unwrap().damage, [""; 0]);
}

#[test]
fn compaction_finds_a_damaged_payload_and_goes_on_without_it() {
    let store = Store::new(2, 100, 1 << 20);
    corrupt(&store.payloads, &[1; 100]);
    store.purge();
    eventually(|| store.node.damage_counts() == [1, 0, 1]);
    store.wait_until_compact();
    assert!(store.node.has("kept/0", &[0; 100]) && store.node.payload("kept/1").is_none());
}

#[test]
#[cfg(unix)]
fn a_segment_that_cannot_be_opened_for_a_while_loses_nothing() {
    let store = Store::new(1, 1, 200_000);
    let segment = std::fs::read_dir(&store.payloads).unwrap().next().unwrap().unwrap().path();
    let aside = store.dir.path().join("aside");
    std::fs::rename(&segment, &aside).unwrap();
    // A link to itself cannot be opened, and is not missing either.
    std::os::unix::fs::symlink(&segment, &segment).unwrap();
    let payload = store.node.payload("kept/0").unwrap();
    assert!(payload.read().is_err());
    let wait = async { tokio::time::timeout(Duration::from_secs(1), payload.repaired()).await };
    assert!(store.node.run(wait).is_err(), "the reader did not wait");
    std::fs::rename(&aside, &segment).unwrap();
    assert!(store.is_kept_by(&store.node));
}
