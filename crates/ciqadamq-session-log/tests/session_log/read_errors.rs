//! An I/O error during a read proves no damage.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};

use ciqadamq_core::PeerError;
use ciqadamq_session_log::Durability::Fsync;
use ciqadamq_session_log::{LogConfig, SessionLog, inspect};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::cluster::{Cluster, FETCH, member_call};
use crate::node::*;

#[test]
fn a_single_node_keeps_the_message_and_its_reader_gets_it_when_the_errors_end() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    node.put("a", b"intact");
    node.checkpoint();
    let failures = node.hook.fail_reads();
    let payload = node.payload("a").unwrap();
    assert!(payload.read().is_err());
    let reader = node.runtime.spawn(async move { payload.repaired().await });
    eventually(|| failures.load(SeqCst) >= 8);
    node.put("b", b"later");
    node.hook.clear();
    assert_eq!(*node.run(reader).unwrap().unwrap().0, *b"intact");
    assert!(node.has("a", b"intact") && !node.reports("session-store-damage", ""));
}

#[test]
fn a_member_that_cannot_read_the_last_copy_does_not_report_it_as_absent() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    let failures = cluster[3].hook.fail_reads();
    for id in 1..=2 {
        cluster.kill(id);
        corrupt(&cluster.payload_dir(id), b"message");
    }
    (1..=2).for_each(|id| cluster.start(id));
    cluster[1].put("a", b"1");
    let before = failures.load(SeqCst);
    eventually(|| failures.load(SeqCst) >= before + 12);
    cluster[1].put("b", b"2");
    cluster[3].hook.clear();
    for node in cluster.nodes.values() {
        eventually(|| node.can_read("message", b"message"));
        assert_eq!(node.damage_counts()[2], 0);
    }
}

#[test]
fn a_file_that_stays_unreadable_is_replaced_by_copies() {
    let cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    let node = &cluster[1];
    let failing = files(&cluster.payload_dir(1));
    node.hook.set_reads(move |path| match failing.iter().any(|file| file == path) {
        true => Err(std::io::Error::other("bad sector")),
        false => Ok(()),
    });
    assert_eq!(*node.run(node.payload("message").unwrap().repaired()).unwrap().0, *b"message");
    eventually(|| node.can_read("first", b"first content"));
    eventually(|| node.can_read("message", b"message") && node.payload("message").unwrap().cached().is_none());
    assert_eq!(node.damage_counts(), [0; 3]);
}

#[test]
fn a_read_error_fails_the_start_and_leaves_the_store_in_place_and_salvageable() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    cluster.kill(1);
    let hook = Arc::new(Hook::default());
    hook.set_reads(|path| match path.extension().is_some_and(|extension| extension == "log") {
        true => Err(std::io::Error::other("bad sector")),
        false => Ok(()),
    });
    let config = LogConfig { is_clustered: true, disk_hook: Some(hook), ..config(1, &cluster.dir(1)) };
    let error = SessionLog::open(config.clone(), Arc::default()).err().unwrap().to_string();
    assert!(error.contains("cannot be read"), "{error}");
    assert_eq!(files(&cluster.dir(1)).len(), 1, "the store was set aside");
    let findings = inspect::check(&config).unwrap();
    assert!(findings.needs_salvage && findings.is_salvageable, "{findings:?}");
}

/// A member confirms only its last 4,096 entries, which a busy cluster writes while one call waits for its time limit.
#[test]
fn a_repair_names_its_current_history_after_a_member_has_kept_it_waiting() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    cluster.kill(1);
    corrupt(&cluster.payload_dir(1), b"message");
    cluster.world.lock().filter = Some(Box::new(|body, _| match member_call(body) {
        Some((FETCH, _)) => Err(PeerError::Unavailable("blocked".into())),
        _ => Ok(()),
    }));
    cluster.start(1);
    cluster.check();

    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    cluster[2].hook.set_reads(move |_| released.lock().recv().or(Ok(())));
    let (sender, calls) = mpsc::channel();
    let mut has_begun = false;
    cluster.world.lock().filter = Some(Box::new(move |body, _| {
        let Some((FETCH, fields)) = member_call(body) else { return Ok(()) };
        let (envelope, _) = postcard::take_from_bytes::<ciqadamq_consensus::Envelope<()>>(&body[1..]).unwrap();
        let (index, _) = postcard::take_from_bytes::<u64>(fields).unwrap();
        let node = envelope.to.unwrap().0;
        has_begun |= node == 2;
        if !has_begun {
            return Err(PeerError::Unavailable("blocked".into()));
        }
        sender.send((node, index)).ok();
        Ok(())
    }));
    let (_, first) = calls.recv_timeout(PATIENCE).unwrap();
    cluster[1].put("meanwhile", b"1");
    let (node, second) = calls.recv_timeout(PATIENCE).unwrap();
    assert!(node == 3 && second > first, "node {node} was asked at {second} after {first}");
    eventually(|| cluster[1].can_read("message", b"message"));
    drop(release);
}
