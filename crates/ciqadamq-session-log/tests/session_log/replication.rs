//! Entries, snapshots and the barrier in a healthy cluster.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak, mpsc};

use ciqadamq_session_log::Availability::Leased;
use ciqadamq_session_log::Durability::Fsync;
use ciqadamq_session_log::SessionLog;

use crate::cluster::Cluster;
use crate::node::*;

#[test]
fn concurrent_writes_survive_checkpoints_and_a_kill_of_all_nodes() {
    let mut cluster = Cluster::new(3, Fsync);
    std::thread::scope(|scope| {
        for (id, node) in &cluster.nodes {
            scope.spawn(move || assert!((0..100).all(|n| node.put(&format!("{id}/{}", n % 50), &[n; 2000]))));
        }
    });
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.start(id));
    for node in cluster.nodes.values() {
        node.run(node.log.joined());
        assert!((1..=3).all(|id| (0..50).all(|n| node.has(&format!("{id}/{n}"), &[n + 50; 2000]))));
    }
}

#[test]
fn callers_of_the_barrier_share_its_calls() {
    let cluster = Cluster::new(3, Fsync);
    let node = &cluster[2];
    node.put("a", b"1");
    let (index, calls) = (node.log.state().applied(), cluster.world.lock().calls);
    node.run(futures::future::join_all((0..1000).map(|_| node.log.applied_everywhere(index))));
    assert!(cluster.nodes.values().all(|node| node.log.availability() != Leased || node.has("a", b"1")));
    assert!(cluster.world.lock().calls - calls < 500);
}

#[test]
fn a_message_larger_than_a_call_travels_in_entries_and_snapshots() {
    let mut cluster = Cluster::new(3, Fsync);
    let ([leader, follower, late], large) = (cluster.roles(), b"0123456".repeat(1_300_000));
    cluster.kill(late);
    cluster[follower].put("large", &large);
    eventually(|| !cluster.dir(leader).join("raft/log/0000000000000000.log").exists());
    cluster.start(late);
    cluster.check();
    assert!(cluster[late].has("large", &large) && cluster[late].driver.0.lock().installs > 0);
}

#[test]
fn a_kill_at_any_step_of_a_snapshot_install_leaves_a_valid_store() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, _, late] = cluster.roles();
    cluster.kill(late);
    cluster.purge_log(leader);
    let pause = cluster[leader].pause();
    cluster.start(late);
    let kills = cluster[late].hook.record_kills(&cluster.dir(late), || 0);
    drop(pause);
    eventually(|| cluster[late].health.is_ready());
    cluster.kill(late);
    let mut kills: Vec<_> = kills.try_iter().map(|(copy, _)| copy).collect();
    let interrupted = kills.remove(kills.iter().position(|copy| copy.path().join("raft/incoming").exists()).unwrap());
    for copy in kills {
        let is_installed = copy.path().join("raft/checkpoint").exists();
        let node = Node::single(config(late, copy.path()));
        assert!(node.has("first", b"first content"), "{:?}", node.health);
        assert_eq!(node.has("filler", &[7; 70_000]), is_installed);
    }
    // The leader must forget the progress of the node's real directory.
    cluster.kill(leader);
    std::fs::remove_dir_all(cluster.dir(late)).unwrap();
    std::fs::rename(interrupted.path(), cluster.dir(late)).unwrap();
    cluster.start(late);
    cluster.check();
    assert!(cluster[late].has("filler", &[7; 70_000]));
}

/// Both the encoded state and the late node's own are large, and the first install fails.
#[test]
fn a_large_snapshot_travels_in_pieces_and_replaces_an_unloaded_replica() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, _, late] = cluster.roles();
    let topic = |number: usize| format!("{number}/{}", "x".repeat(60_000));
    cluster[leader].put(&topic(0), b"early");
    cluster[late].checkpoint();
    cluster[late].checkpoint();
    cluster.kill(late);
    (1..80).for_each(|number| assert!(cluster[leader].put(&topic(number), b"late")));
    let log_files = files(&cluster.dir(leader).join("raft/log"));
    eventually(|| cluster[leader].put("large", &[1; 1 << 20]) && log_files.iter().all(|file| !file.exists()));

    let pause = cluster[leader].pause();
    cluster.start(late);
    let log = Arc::downgrade(&cluster[late].log);
    let (sender, sizes) = mpsc::channel();
    let has_failed = AtomicBool::new(false);
    cluster[late].hook.set(move |operation, path| {
        if operation == "create" && path.ends_with("checkpoint.new") && sender.send(count_retained(&log)).is_ok() {
            return if has_failed.swap(true, SeqCst) { Ok(()) } else { Err(io::Error::other("the first one fails")) };
        }
        Ok(())
    });
    drop(pause);
    eventually(|| cluster[late].health.is_ready());
    cluster.check();
    assert!(cluster[late].has(&topic(0), b"early") && (1..80).all(|number| cluster[late].has(&topic(number), b"late")));
    // The failed install, the checkpoint of the reloaded replica that ends the fault, and the second install.
    let is_loaded: Vec<_> = sizes.try_iter().take(3).map(|retained| retained > 0).collect();
    assert_eq!(is_loaded, [false, true, false]);
}

fn count_retained(log: &Weak<SessionLog>) -> usize {
    log.upgrade().map_or(0, |log| log.state().all_retained().len())
}
