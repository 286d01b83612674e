//! A single node: durability, disk faults and expiry.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ciqadamq_session_log::*;
use tempfile::TempDir;

use crate::node::*;

#[test]
fn messages_survive_a_kill_and_a_new_node_id() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    node.put("a", b"in a segment");
    node.checkpoint();
    node.put("b", b"in the log");
    drop(node);
    let node = Node::single(config(4, dir.path()));
    assert!(node.has("a", b"in a segment") && node.has("b", b"in the log"));
    assert_eq!((node.live(), node.log.members(), node.log.availability()), (vec![4], vec![4], Availability::Leased));
}

#[test]
fn only_entries_that_need_it_are_synced_and_all_are_written() {
    for (durability, needs_sync, expected) in
        [(Durability::Fsync, true, 5), (Durability::Fsync, false, 0), (Durability::Interval, true, 0)]
    {
        let (dir, syncs) = (TempDir::new().unwrap(), Arc::new(AtomicUsize::new(0)));
        let config = LogConfig { durability, flush_every: Duration::from_secs(600), ..config(0, dir.path()) };
        let (node, counter) = (Node::single(config.clone()), syncs.clone());
        node.driver.0.lock().needs_sync = needs_sync;
        node.hook.set(move |operation, _| {
            counter.fetch_add(usize::from(operation == "sync"), SeqCst);
            Ok(())
        });
        assert!((0..5).all(|n| node.put("a", &[n])));
        assert_eq!(syncs.load(SeqCst), expected);
        drop(node);
        assert!(Node::single(config).has("a", &[4]));
    }
}

#[test]
fn a_failing_disk_keeps_entries_in_memory_until_it_recovers() {
    for (failing, kind, text) in
        [("write", ErrorKind::StorageFull, "is full"), ("sync", ErrorKind::Other, "cannot write")]
    {
        let dir = TempDir::new().unwrap();
        let node = Node::single(config(0, dir.path()));
        node.hook.set(move |operation, _| if operation == failing { Err(kind.into()) } else { Ok(()) });
        assert!(!node.put("a", &[1; 200_000]) && !node.put("b", b"2"));
        assert!(node.log.fault().unwrap().to_string().contains(text));
        assert_eq!(node.log.availability(), Availability::Leased);
        node.hook.clear();
        eventually(|| node.log.fault().is_none());
        assert!(node.put("c", b"3"));
        drop(node);
        let node = Node::single(config(0, dir.path()));
        assert!(node.has("a", &[1; 200_000]) && node.has("b", b"2") && node.has("c", b"3"));
    }
}

#[test]
fn a_node_is_not_ready_while_its_disk_hangs() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = parking_lot::Mutex::new(released);
    node.hook.set(move |operation, _| {
        if operation == "sync" {
            released.lock().recv().ok();
        }
        Ok(())
    });
    node.propose("a", b"1", u32::MAX);
    eventually(|| node.reports("sessions", "commits nothing"));
    assert!(!node.health.is_ready());
    drop(release);
    eventually(|| node.health.is_ready() && node.has("a", b"1"));
}

#[test]
fn low_space_is_a_fault_but_does_not_stop_writes() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(LogConfig { reserve_bytes: u64::MAX, ..config(0, dir.path()) });
    assert!(matches!(node.log.fault(), Some(Fault::DiskFull(_))));
    assert!(node.put("a", b"1"));
}

#[test]
fn expiry_frees_the_disk_of_an_idle_node_and_handles_stay_valid() {
    let dir = TempDir::new().unwrap();
    let idle_after = Duration::from_millis(200);
    let node = Node::single(LogConfig { checkpoint_bytes: 64 << 20, idle_after, ..config(0, dir.path()) });
    for n in 0..30 {
        node.propose(&n.to_string(), &[n; 100_000], 1);
    }
    node.put("kept", b"kept");
    eventually(|| node.payload("kept").unwrap().cached().is_none() && node.log.status().disk_bytes > 3_000_000);
    let deadline = node.log.state().next_deadline().unwrap();
    eventually(|| std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 > deadline + 300);
    let handle = node.payload("0").expect("expiry is not enabled yet");
    node.log.enable_expiry();
    eventually(|| size(&dir.path().join("raft/payloads")) < 300_000 && node.payload("0").is_none());
    assert!(node.has("kept", b"kept") && *handle.read().unwrap().0 == [0; 100_000]);
    // The handle keeps its whole file on the disk.
    drop(handle);
    eventually(|| node.log.status().disk_bytes < 300_000);
}

/// The message fills its log file, so the next one is allocated with 16 MiB. Its checkpoint leaves no garbage.
#[test]
fn an_idle_node_frees_the_log_files_of_a_burst() {
    let dir = TempDir::new().unwrap();
    let (idle_after, flush_every) = (Duration::from_millis(500), Duration::from_secs(600));
    let node = Node::single(LogConfig { idle_after, flush_every, ..config(0, dir.path()) });
    let payload = vec![1; 4 << 20];
    assert!(node.put("large", &payload));
    eventually(|| size(&dir.path().join("raft/log")) == 128 << 10);
    drop(node);
    assert!(Node::single(config(0, dir.path())).has("large", &payload));
}

#[test]
fn memory_mode_creates_no_file() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(LogConfig { durability: Durability::Memory, ..config(0, dir.path()) });
    assert!(node.put("a", &[1; 100_000]));
    eventually(|| node.log.status().checkpoints > 0);
    assert!(node.has("a", &[1; 100_000]) && files(dir.path()).is_empty());
}

#[test]
fn the_metrics_report_the_size() {
    let (dir, registry) = (TempDir::new().unwrap(), prometheus::Registry::new());
    let node = Node::single(config(0, dir.path()));
    node.log.register_metrics(&registry).unwrap();
    let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
    assert!(text.contains("ciqadamq_sessions_raft_role{role=\"leader\"} 1"), "{text}");
    assert!(text.contains("ciqadamq_sessions_raft_log_bytes 131"), "{text}");
}

#[test]
fn a_step_of_the_wall_clock_changes_neither_the_log_time_nor_expiry() {
    const DAY: i64 = 86_400_000;
    let dir = TempDir::new().unwrap();
    let step = Arc::new(AtomicI64::new(0));
    let mut config = config(0, dir.path());
    let (system, offset) = (config.wall_clock.clone(), step.clone());
    config.wall_clock = Arc::new(move || system() + offset.load(SeqCst));
    let node = Node::single(config);
    node.log.enable_expiry();
    node.propose("lasting", b"1", 3600);
    for offset in [DAY, -DAY] {
        step.store(offset, SeqCst);
        eventually(|| node.reports("clock", "differs"));
        assert!((node.log.clock_skew() - offset).abs() < 1000);
        node.propose("brief", b"1", 1);
        node.put("later", b"1");
        eventually(|| node.payload("brief").is_none());
        assert!(node.has("lasting", b"1"));
        step.store(0, SeqCst);
        eventually(|| !node.reports("clock", ""));
    }
}

#[test]
fn the_queries_of_a_publisher_do_not_wait_for_the_state() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    let (entered, is_applying) = std::sync::mpsc::channel();
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    node.driver.0.lock().pause = Some((entered, resumed));
    node.propose("a", b"1", u32::MAX);
    is_applying.recv().unwrap();

    let (sender, results) = std::sync::mpsc::channel();
    let log = node.log.clone();
    std::thread::spawn(move || sender.send((log.estimate("a"), log.version(), log.is_full(), log.fault().is_some())));
    let results = results.recv_timeout(Duration::from_secs(30));
    drop(resume);
    assert_eq!(results, Ok((Some(Default::default()), ciqadamq_session_state::LATEST_VERSION, false, false)));
}
