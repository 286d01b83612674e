//! A fault of the disk ends when its cause does, without a restart.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use ciqadamq_session_log::Availability::Excluded;
use ciqadamq_session_log::Durability::Fsync;
use tempfile::TempDir;

use crate::cluster::{Cluster, SIZE, member_call};
use crate::node::*;

#[test]
fn a_node_is_ready_again_after_an_install_and_the_reload_of_its_replica_have_failed() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, _, late] = cluster.roles();
    // The replica is then large enough to be unloaded for an install.
    cluster[leader].put(&"x".repeat(60_000), b"early");
    cluster.store(&["stored"]);
    cluster.kill(late);
    cluster.purge_log(leader);

    cluster.world.lock().partitioned.insert(late);
    cluster.start(late);
    let (is_failing, failed_reads) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (log, has_begun) = (Arc::downgrade(&cluster[late].log), is_failing.clone());
    let out_of_files = || Err(io::Error::other("too many open files in system"));
    cluster[late].hook.set(move |_, path| {
        let is_unloaded = || log.upgrade().is_some_and(|log| log.state().applied() == 0);
        has_begun.fetch_or(path.ends_with("checkpoint.new") && is_unloaded(), SeqCst);
        if has_begun.load(SeqCst) { out_of_files() } else { Ok(()) }
    });
    let counter = failed_reads.clone();
    cluster[late].hook.set_reads(move |path| {
        if !is_failing.load(SeqCst) {
            return Ok(());
        }
        counter.fetch_add(path.ends_with("checkpoint").into(), SeqCst);
        out_of_files()
    });
    cluster.world.lock().partitioned.clear();
    eventually(|| failed_reads.load(SeqCst) > 0);
    cluster[late].hook.clear();
    cluster.check();
    assert_eq!(cluster[late].log.fault(), None);
}

#[test]
fn work_that_a_stop_interrupts_is_no_fault() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    let (release, is_held) = node.hook.hold("0000000000000001.log");
    node.propose("large", &[1; 1 << 20], u32::MAX);
    is_held.recv_timeout(PATIENCE).unwrap();
    let log = node.log.clone();
    let closing = node.runtime.spawn(async move { log.close().await });
    // Nothing shows when the stop has begun to wait for the rotation, or when the rotation has failed.
    eventually(|| node.log.availability() == Excluded);
    std::thread::sleep(Duration::from_millis(300));
    drop((release, is_held));
    node.run(closing).unwrap();
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(node.log.fault(), None);
}

#[test]
fn a_repair_of_many_files_needs_the_space_of_one() {
    let mut cluster = Cluster::new(3, Fsync);
    let topics = ["message one", "message two", "message three", "message four"];
    for (number, topic) in topics.into_iter().enumerate() {
        cluster[1].put(topic, topic.as_bytes());
        cluster[1].put(&format!("large/{number}"), &[1; 1 << 20]);
        eventually(|| cluster[1].payload(&format!("large/{number}")).unwrap().cached().is_none());
    }
    cluster.store(&["last"]);
    cluster.kill(1);
    let payloads = cluster.payload_dir(1);
    topics.iter().for_each(|topic| corrupt(&payloads, topic.as_bytes()));

    let capacity = size(&payloads) + (3 << 19);
    let (hook, was_full) = (Arc::new(Hook::default()), Arc::new(AtomicBool::new(false)));
    let is_full = was_full.clone();
    hook.set(move |operation, path| {
        if operation == "sync" && path.starts_with(&payloads) && size(&payloads) > capacity {
            is_full.store(true, SeqCst);
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    });
    // All damage is then known when the first copy arrives.
    cluster.world.lock().partitioned.insert(1);
    cluster.start_on(1, hook);
    topics.iter().for_each(|topic| assert!(!cluster[1].can_read(topic, topic.as_bytes())));
    eventually(|| cluster[1].damage_counts()[0] == 4);
    cluster.world.lock().partitioned.clear();
    for topic in topics {
        let is_in_file = || cluster[1].payload(topic).unwrap().cached().is_none();
        eventually(|| cluster[1].can_read(topic, topic.as_bytes()) && is_in_file());
    }
    assert!(!was_full.load(SeqCst));
    cluster.check();
}

#[test]
fn a_purge_frees_the_one_disk_that_has_filled_also_after_a_restart() {
    const RESERVE_BYTES: u64 = 1 << 20;
    let mut cluster = Cluster::configured(3, Fsync, |config| {
        config.reserve_bytes = RESERVE_BYTES;
        config.idle_after = Duration::from_millis(200);
    });
    (0..10).for_each(|number| assert!(cluster[1].put(&format!("queue/{number}"), &[1; 300_000])));
    cluster.store(&["kept"]);
    cluster.kill(3);
    let hook = Arc::new(Hook::default());
    *hook.capacity.lock() = Some(3_000_000 + RESERVE_BYTES / 2);
    let questions = Arc::new(AtomicUsize::new(0));
    let counter = questions.clone();
    cluster.world.lock().filter = Some(Box::new(move |body, _| {
        counter.fetch_add(matches!(member_call(body), Some((SIZE, _))).into(), SeqCst);
        Ok(())
    }));
    cluster.start_on(3, hook);
    cluster[1].put("missed", b"missed");
    eventually(|| questions.load(SeqCst) >= 2);
    assert!(cluster[3].reports("sessions", "is full") && cluster[3].has("queue/0", &[1; 300_000]));

    (0..10).for_each(|number| assert!(cluster[1].put(&format!("queue/{number}"), b"purged")));
    cluster.check();
    assert!(["kept", "missed"].iter().all(|topic| cluster[3].has(topic, topic.as_bytes())));
    assert_eq!(files(&cluster.dir(3)).len(), 1, "the old store still takes space");
}
