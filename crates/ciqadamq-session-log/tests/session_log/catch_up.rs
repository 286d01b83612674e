//! A node that was absent gets what it has missed, once.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ciqadamq_core::{ClusterPart as _, NodeId, PeerError};
use ciqadamq_session_log::Durability::Fsync;

use crate::cluster::{Cluster, FINISH, snapshot_step};
use crate::node::*;

const STORED_BYTES: usize = 1 << 20;
/// The size of the filler of [`Node::checkpoint`].
const FILLER_BYTES: usize = 70_000;

/// A cluster with a large message, its leader, and a follower that has the message and is stopped.
fn with_absent_node() -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, _, late] = cluster.roles();
    cluster[leader].put("stored", &[1; STORED_BYTES]);
    cluster.store(&["last message"]);
    cluster.kill(late);
    (cluster, leader, late)
}

/// Starts the absent node. Returns the bytes that it has received, and the snapshots that it has installed.
fn catch_up(cluster: &mut Cluster, late: NodeId) -> (usize, usize) {
    cluster.world.lock().received.clear();
    cluster.start(late);
    cluster.check();
    assert!(cluster[late].has("stored", &[1; STORED_BYTES]) && cluster[late].has("filler", &[7; FILLER_BYTES]));
    assert_eq!(cluster[late].damage_counts(), [0; 3]);
    let received = cluster.world.lock().received[&late];
    (received, cluster[late].driver.0.lock().installs)
}

#[test]
fn the_log_is_kept_for_a_short_absence() {
    let (mut cluster, leader, late) = with_absent_node();
    (0..2).for_each(|_| cluster[leader].checkpoint());
    let (received, installs) = catch_up(&mut cluster, late);
    assert!(received < 2 * 2 * FILLER_BYTES && installs == 0, "{received} bytes and {installs} snapshots");
}

#[test]
fn the_log_is_kept_for_a_leader_that_has_crashed() {
    let mut cluster = Cluster::new(3, Fsync);
    let [crashed, ..] = cluster.roles::<3>();
    cluster[crashed].put("stored", &[1; STORED_BYTES]);
    cluster.store(&["last message"]);
    // The followers have then heard what the leader has applied.
    let calls = cluster.world.lock().calls;
    eventually(|| cluster.world.lock().calls > calls + 30);
    cluster.kill(crashed);
    cluster.nodes.values().for_each(|node| assert!(node.put("elected", b"1")));
    let [leader, _] = cluster.roles();
    (0..2).for_each(|_| cluster[leader].checkpoint());
    let (received, installs) = catch_up(&mut cluster, crashed);
    assert_eq!(installs, 0, "{received} bytes");
}

#[test]
fn the_log_that_is_kept_for_an_absent_node_has_few_files() {
    let mut cluster = Cluster::configured(3, Fsync, |config| {
        config.checkpoint_bytes = 1 << 20;
        config.idle_after = Duration::from_millis(100);
    });
    let [leader, _, late] = cluster.roles();
    cluster[leader].put("stored", &[1; 3 * STORED_BYTES]);
    cluster.check();
    cluster.kill(late);
    for _ in 0..12 {
        let checkpoints = cluster[leader].log.status().checkpoints;
        cluster[leader].put("flow", &[2; 140_000]);
        eventually(|| cluster[leader].log.status().checkpoints > checkpoints);
    }
    let log_files = files(&cluster.dir(leader).join("raft/log"));
    assert!(log_files.len() <= 7, "{log_files:?}");
    cluster.start(late);
    cluster.check();
    assert_eq!(cluster[late].driver.0.lock().installs, 0);
    eventually(|| size(&cluster.dir(leader).join("raft/log")) < 1 << 20);
}

#[test]
fn a_snapshot_brings_only_the_payloads_that_the_node_lacks() {
    let (mut cluster, leader, late) = with_absent_node();
    cluster.purge_log(leader);
    let (received, installs) = catch_up(&mut cluster, late);
    assert!(received < STORED_BYTES / 2 && installs == 1, "{received} bytes and {installs} snapshots");
    cluster.kill(late);
    catch_up(&mut cluster, late);
}

#[test]
fn a_node_keeps_none_of_its_payloads_if_one_names_another_message() {
    let (mut cluster, leader, late) = with_absent_node();
    let own = b"last message";
    replace_payload(&cluster.payload_dir(late), own, b"other secret");
    cluster.purge_log(leader);
    let (received, _) = catch_up(&mut cluster, late);
    assert!(cluster[late].has("last message", own) && received > STORED_BYTES);
}

#[test]
fn an_interrupted_transfer_goes_on_with_the_payloads_that_have_arrived() {
    let (mut cluster, leader, late) = with_absent_node();
    fs::remove_dir_all(cluster.dir(late)).unwrap();
    cluster.purge_log(leader);
    let mut failures = 2;
    cluster.world.lock().filter = Some(Box::new(move |body, _| {
        let fails = matches!(snapshot_step(body), Some((FINISH, _))) && failures > 0;
        failures -= usize::from(fails);
        if fails { Err(PeerError::Unreachable("connection reset".into())) } else { Ok(()) }
    }));
    let (received, _) = catch_up(&mut cluster, late);
    assert!((STORED_BYTES..2 * STORED_BYTES).contains(&received), "{received} bytes");
}

#[test]
fn an_install_that_outlasts_its_call_is_reported_and_not_repeated() {
    let (mut cluster, leader, late) = with_absent_node();
    cluster.purge_log(leader);
    cluster.world.lock().filter = Some(Box::new(|body, limit| {
        if matches!(snapshot_step(body), Some((FINISH, _))) {
            *limit = Duration::from_millis(200);
        }
        Ok(())
    }));
    cluster.world.lock().partitioned.insert(late);
    cluster.start(late);
    let (release, is_held) = cluster[late].hook.hold("checkpoint.new");
    cluster.world.lock().partitioned.clear();
    is_held.recv_timeout(PATIENCE).unwrap();
    eventually(|| cluster[late].log.raft().problem.is_some_and(|problem| problem == "installing a snapshot"));
    // This is more than is kept for an absent node.
    (0..6).for_each(|_| cluster[leader].checkpoint());
    drop((release, is_held));
    cluster.check();
    assert_eq!(cluster[late].driver.0.lock().installs, 1);
}

#[test]
fn a_leader_keeps_its_store_and_quorum_if_the_log_kept_for_an_absent_node_is_damaged() {
    let mut cluster = Cluster::configured(3, Fsync, |config| {
        config.checkpoint_bytes = 1 << 20;
        config.idle_after = Duration::from_millis(100);
    });
    let [leader, _, late] = cluster.roles();
    let log = cluster.dir(leader).join("raft/log");
    cluster[leader].put("stored", &[1; STORED_BYTES]);
    eventually(|| size(&log) == 128 << 10);
    cluster.kill(late);
    let store = |text: &str| {
        let topic = text.to_uppercase();
        cluster[leader].put(&topic, &padded(text));
        eventually(|| contains(&cluster.dir(leader).join("raft/checkpoint"), &topic));
    };
    // These rounds each fill a log file. The next file has room for all the other rounds.
    ["in a sealed file", "second round"].into_iter().for_each(store);
    // The log goes on in a full file until the next one is prepared, which can take longer than a checkpoint.
    eventually(|| {
        cluster[leader].put("probe", b"after the rotation");
        let newest = files(&log).pop().unwrap();
        contains(&newest, "after the rotation") && !contains(&newest, "second round")
    });
    ["in the current file", "fourth round", "the last entry"].into_iter().for_each(store);
    cluster[leader].put("c", b"after the checkpoint");
    cluster.kill(leader);
    assert!(contains(files(&log).last().unwrap(), "in the current file"));
    ["in a sealed file", "in the current file", "the last entry"]
        .iter()
        .for_each(|text| corrupt(&log, text.as_bytes()));

    cluster.start(leader);
    cluster.check();
    let node = &cluster[leader];
    assert!(
        node.has("IN A SEALED FILE", &padded("in a sealed file"))
            && node.has("THE LAST ENTRY", &padded("the last entry"))
    );
    assert!(node.has("c", b"after the checkpoint"));
    assert_eq!(files(&cluster.dir(leader)).len(), 1, "the store was set aside");
    cluster.start(late);
    cluster.check();
}

/// Content that is large enough to cause a checkpoint on an idle node.
fn padded(start: &str) -> Vec<u8> {
    [start.as_bytes(), &[0xaa; 132_000]].concat()
}

fn contains(file: &Path, text: &str) -> bool {
    fs::read(file).unwrap().windows(text.len()).any(|window| window == text.as_bytes())
}
