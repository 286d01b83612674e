//! Crosses the fixed limits of the log at their real sizes. The work is continued, and nothing is lost.
//!
//! The other modules cross the sizes of a call, a snapshot's batch, a segment and the kept log.

use std::fs;
use std::ops::Range;

use ciqadamq_session_log::Durability::Fsync;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::node::*;

fn propose_numbers(node: &Node, numbers: Range<usize>, content: &[u8]) {
    for number in numbers {
        node.propose(&number.to_string(), content, u32::MAX);
    }
}

fn retained(node: &Node) -> usize {
    node.log.state().all_retained().count()
}

#[test]
fn a_burst_on_every_node_is_spread_over_batches_entries_and_appends() {
    let cluster = Cluster::new(3, Fsync);
    let content = [5; 100_000];
    for (turn, node) in cluster.nodes.values().enumerate() {
        propose_numbers(node, turn * 20..(turn + 1) * 20, &content);
    }
    for node in cluster.nodes.values() {
        (0..60).for_each(|number| eventually(|| node.has(&number.to_string(), &content)));
    }
}

#[test]
fn a_repair_takes_as_many_calls_as_it_needs() {
    let mut cluster = Cluster::new(3, Fsync);
    propose_numbers(&cluster[1], 0..5000, b"text");
    cluster.store(&["the last message"]);
    cluster.kill(1);
    fs::remove_dir_all(cluster.payload_dir(1)).unwrap();
    cluster.start(1);
    eventually(|| cluster[1].damage_counts()[1] > 5000);
    assert!(cluster[1].has("0", b"text") && cluster[1].has("4999", b"text"));
    assert_eq!(cluster[1].damage_counts()[2], 0);
}

#[test]
fn lost_payloads_are_dropped_and_counted_over_several_entries() {
    let mut cluster = Cluster::new(3, Fsync);
    propose_numbers(&cluster[1], 0..10_100, b"text");
    cluster.store(&["the last message"]);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| fs::remove_dir_all(cluster.payload_dir(id)).unwrap());
    (1..=3).for_each(|id| cluster.start(id));
    eventually(|| cluster.nodes.values().map(|node| node.damage_counts()[2]).sum::<u64>() > 10_100);
    // The last filler may still be in the log.
    eventually(|| retained(&cluster[1]) <= 1);
    assert!(cluster[1].put("new", b"text"));
}

#[test]
fn proposals_wait_for_a_checkpoint_that_is_far_behind_and_then_commit() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(1, dir.path()));
    let (release, is_held) = node.hook.hold("checkpoint.new");
    let content = vec![5; 1 << 20];
    node.put("first", &content);
    is_held.recv_timeout(PATIENCE).unwrap();
    propose_numbers(&node, 0..80, &content);
    eventually(|| retained(&node) >= 64);
    assert!(retained(&node) < 80);
    drop(release);
    assert!(node.put("last", b"text"));
    assert!((0..80).all(|number| node.has(&number.to_string(), &content)));
}
