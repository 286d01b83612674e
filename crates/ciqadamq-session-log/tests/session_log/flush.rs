//! What waits in memory for the disk follows the memory limit.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ciqadamq_session_log::{Durability, LogConfig};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::node::*;

/// Large messages wait at 4 MiB of unflushed payloads, and entries at 8 MiB.
const MEMORY_BYTES: u64 = 64 << 20;
const PICTURE_BYTES: usize = 1 << 20;
const MOMENT: Duration = Duration::from_millis(500);

fn small_node(config: &mut LogConfig) {
    config.memory_bytes = MEMORY_BYTES;
    config.checkpoint_bytes = 1 << 30;
    config.idle_after = Duration::from_secs(3600);
}

/// Holds up every new segment until the result is dropped.
fn hold_segments(node: &Node) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let released = Mutex::new(released);
    node.hook.set(move |operation, path| {
        if operation == "create" && path.extension().is_some_and(|extension| extension == "seg") {
            released.lock().recv().unwrap_err();
        }
        Ok(())
    });
    release
}

fn put_pictures(node: &Node, numbers: Range<usize>) {
    numbers.for_each(|number| assert!(node.put(&number.to_string(), &vec![5; PICTURE_BYTES])));
}

fn pictures(node: &Node) -> usize {
    node.log.state().all_retained().filter(|(topic, _)| topic.parse::<usize>().is_ok()).count()
}

#[test]
fn a_slow_flush_holds_up_large_messages_first_and_all_entries_later() {
    let dir = TempDir::new().unwrap();
    let mut config = config(1, dir.path());
    small_node(&mut config);
    let node = Node::single(config);
    let release = hold_segments(&node);
    put_pictures(&node, 0..3);
    assert!(node.run(node.log.wait_for_flush(MOMENT)));
    put_pictures(&node, 3..4);
    assert!(!node.run(node.log.wait_for_flush(MOMENT)));
    assert!(node.put("text", b"hello"));

    put_pictures(&node, 4..8);
    node.propose("8", b"hello", u32::MAX);
    std::thread::sleep(MOMENT);
    assert_eq!(pictures(&node), 8);

    drop(release);
    eventually(|| pictures(&node) == 9);
    assert!(node.run(node.log.wait_for_flush(PATIENCE)));
}

#[test]
fn a_follower_with_a_slow_flush_falls_behind_instead_of_filling_its_memory() {
    let cluster = Cluster::configured(3, Durability::Fsync, small_node);
    let [leader, slow, _] = cluster.roles();
    let release = hold_segments(&cluster[slow]);
    put_pictures(&cluster[leader], 0..32);
    // An append may arrive before the last one is applied.
    assert!(pictures(&cluster[slow]) <= 14, "{}", pictures(&cluster[slow]));
    drop(release);
    eventually(|| pictures(&cluster[slow]) == 32);
}

#[test]
fn a_log_that_syncs_by_the_clock_also_syncs_by_its_size() {
    let dir = TempDir::new().unwrap();
    let mut config = LogConfig { durability: Durability::Interval, ..config(1, dir.path()) };
    small_node(&mut config);
    config.flush_every = Duration::from_secs(3600);
    let node = Node::single(config);
    let (unsynced, most) = (AtomicUsize::new(0), Arc::new(AtomicUsize::new(0)));
    let seen = most.clone();
    node.hook.set(move |operation, path| {
        match operation {
            _ if path.parent().is_none_or(|dir| !dir.ends_with("log")) => {}
            "write" => drop(seen.fetch_max(unsynced.fetch_add(1, SeqCst) + 1, SeqCst)),
            "sync" => unsynced.store(0, SeqCst),
            _ => {}
        }
        Ok(())
    });
    put_pictures(&node, 0..12);
    assert!((1..=4).contains(&most.load(SeqCst)), "{most:?} writes were not synced");
}
