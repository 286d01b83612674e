//! The files after kills.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ciqadamq_session_log::*;
use tempfile::TempDir;

use crate::node::*;

#[test]
fn a_kill_at_any_step_of_a_checkpoint_loses_nothing() {
    let (dir, acknowledged) = (TempDir::new().unwrap(), Arc::new(AtomicUsize::new(0)));
    let (node, count) = (Node::single(config(0, dir.path())), acknowledged.clone());
    let kills = node.hook.record_kills(dir.path(), move || count.load(SeqCst));
    for n in 0..2 {
        node.put(&n.to_string(), b"kept");
        acknowledged.store(n + 1, SeqCst);
        node.checkpoint();
    }
    eventually(|| files(&dir.path().join("raft/log")).len() == 1);
    drop(node);
    let kills: Vec<_> = kills.try_iter().collect();
    assert!(kills.len() > 40);
    for (copy, acknowledged) in kills {
        let node = Node::single(config(0, copy.path()));
        assert!(!node.reports("session-store-damage", ""), "{:?}", node.health);
        assert!((0..acknowledged).all(|n| node.has(&n.to_string(), b"kept")));
    }
}

#[test]
fn a_torn_tail_is_cut_even_if_later_pages_reached_the_disk() {
    let dir = TempDir::new().unwrap();
    let config = LogConfig { flush_every: Duration::from_secs(600), ..config(0, dir.path()) };
    let node = Node::single(config.clone());
    node.put("a", b"synced");
    node.driver.0.lock().needs_sync = false;
    node.put("b", b"torn page");
    node.put("c", b"later page");
    drop(node);
    corrupt(&config.path.join("log"), b"torn page");
    for _ in 0..2 {
        let node = Node::single(config.clone());
        assert!(node.has("a", b"synced") && node.payload("b").is_none() && node.payload("c").is_none());
    }
}

#[test]
fn a_locked_read_only_or_newer_store_is_refused_and_kept() {
    let dir = TempDir::new().unwrap();
    let config = config(0, &dir.path().join("sessions"));
    let open = |config: &LogConfig| SessionLog::open(config.clone(), Arc::default()).err().unwrap();
    let node = Node::single(config.clone());
    node.put("a", b"1");
    assert!(matches!(open(&config), OpenError::Locked { .. }));
    drop(node);

    let hook = Arc::new(Hook::default());
    hook.set(|_, _| Err(std::io::ErrorKind::ReadOnlyFilesystem.into()));
    assert!(matches!(open(&LogConfig { disk_hook: Some(hook), ..config.clone() }), OpenError::Io { .. }));

    let meta = fs::read(config.path.join("meta")).unwrap();
    let mut newer = meta[..20].to_vec();
    newer[4] += 1;
    newer.extend(crc32fast::hash(&newer).to_le_bytes());
    fs::write(config.path.join("meta"), newer).unwrap();
    assert!(matches!(open(&config), OpenError::Version { .. }));
    fs::write(config.path.join("meta"), meta).unwrap();
    #[cfg(unix)]
    for path in config.path.ancestors().take(2) {
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o777, 0o700);
    }
    assert!(Node::single(config).has("a", b"1"));
}

#[test]
fn the_header_of_meta_keeps_version_1_until_the_cluster_version_is_raised() {
    let dir = TempDir::new().unwrap();
    let config = config(0, dir.path());
    let state_version_in_meta = || fs::read(config.path.join("meta")).unwrap()[8];
    for (version_max, expected) in [(1, 1), (2, 2), (1, 2)] {
        let node = Node::single(LogConfig { version_max, ..config.clone() });
        node.put(&expected.to_string(), b"kept");
        node.checkpoint();
        assert!(node.has("1", b"kept"));
        assert_eq!((node.log.state().version(), state_version_in_meta()), (expected, expected as u8));
    }
}

#[test]
fn payloads_leave_the_memory_before_a_checkpoint_and_survive_a_kill() {
    let dir = TempDir::new().unwrap();
    let config = LogConfig { checkpoint_bytes: 1 << 20, idle_after: Duration::from_secs(600), ..config(0, dir.path()) };
    let node = Node::single(config.clone());
    node.put("a", &[1; 300_000]);
    eventually(|| node.payload("a").unwrap().cached().is_none());
    assert!(node.has("a", &[1; 300_000]));
    assert_eq!(node.log.status().checkpoints, 0);
    drop(node);

    let node = Node::single(config.clone());
    assert!(node.has("a", &[1; 300_000]));
    node.put("b", &[2; 800_000]);
    eventually(|| node.log.status().checkpoints > 0);
    drop(node);
    let node = Node::single(config);
    assert!(node.has("a", &[1; 300_000]) && node.has("b", &[2; 800_000]));
}

#[test]
fn a_large_segment_opens_by_its_table_of_contents_and_is_verified_later() {
    let dir = TempDir::new().unwrap();
    let config = LogConfig { checkpoint_bytes: 1 << 20, ..config(0, dir.path()) };
    let node = Node::single(config.clone());
    node.put("damaged", b"flip this");
    node.put("large", &[3; 1 << 20]);
    eventually(|| node.log.status().checkpoints > 0);
    drop(node);
    let [segment] = files(&config.path.join("payloads")).try_into().unwrap();
    let intact = fs::read(&segment).unwrap();

    // Without the end of its table the segment is scanned, as one of an earlier version is.
    fs::write(&segment, &intact[..intact.len() - 1]).unwrap();
    let node = Node::single(config.clone());
    assert!(node.has("damaged", b"flip this") && node.has("large", &[3; 1 << 20]));
    assert!(!node.reports("session-store-damage", ""), "{:?}", node.health);
    drop(node);

    fs::write(&segment, intact).unwrap();
    corrupt(&config.path.join("payloads"), b"flip this");
    assert_eq!(inspect::check(&config).unwrap().unreadable_messages, 1);
    let unverified = SessionLog::open(config.clone(), Arc::default()).unwrap();
    assert!(unverified.state().payloads().all(|id| unverified.payload(id).is_some()));
    drop(unverified);
    let node = Node::single(config);
    eventually(|| node.payload("damaged").is_none());
    assert!(node.reports("session-store-damage", "") && node.has("large", &[3; 1 << 20]));
}
