//! Damaged payloads in a cluster.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ciqadamq_core::NodeId;
use ciqadamq_session_log::Durability::Fsync;
use ciqadamq_session_log::inspect;

use crate::cluster::{Cluster, FETCH, member_call};
use crate::node::*;

fn damage(cluster: &Cluster, id: NodeId, topic: &str) {
    corrupt(&cluster.payload_dir(id), topic.as_bytes());
}

/// Asserts that the node has kept its store, and that the store on its disk becomes intact.
#[track_caller]
fn assert_repaired_on_disk(cluster: &mut Cluster, id: NodeId, topic: &str) {
    eventually(|| cluster[id].payload(topic).unwrap().cached().is_none());
    let marker = format!("after the repair of node {id}");
    cluster.store(&[&marker]);
    cluster.kill(id);
    assert_eq!(inspect::check(&config(id, &cluster.dir(id))).unwrap().damage, [""; 0]);
    assert_eq!(files(&cluster.dir(id)).len(), 1, "the store was set aside");
    cluster.start(id);
}

#[test]
fn each_node_repairs_another_damaged_message_after_a_restart_of_all() {
    let mut cluster = Cluster::new(3, Fsync);
    let topics = ["message one", "message two", "message three"];
    cluster.store(&topics);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).zip(topics).for_each(|(id, topic)| damage(&cluster, id, topic));
    (1..=3).for_each(|id| cluster.start(id));
    for node in cluster.nodes.values() {
        eventually(|| node.damage_counts() == [1, 1, 0]);
        assert!(topics.iter().all(|topic| node.has(topic, topic.as_bytes())));
        eventually(|| node.reports("session-store-damage", "1 repaired"));
    }
    assert_repaired_on_disk(&mut cluster, 2, topics[1]);
    cluster.check();
}

#[test]
fn a_node_without_its_payload_files_fetches_them_even_if_one_is_larger_than_a_reply() {
    let mut cluster = Cluster::new(3, Fsync);
    let large = b"0123456".repeat(650_000);
    cluster[1].put("large", &large);
    cluster.store(&["message"]);
    cluster.kill(1);
    fs::remove_dir_all(cluster.payload_dir(1)).unwrap();
    cluster.start(1);
    eventually(|| cluster[1].can_read("large", &large) && cluster[1].can_read("message", b"message"));
    assert_repaired_on_disk(&mut cluster, 1, "large");
    cluster.check();
}

#[test]
fn the_scrub_finds_damage_that_nobody_reads() {
    let mut cluster = Cluster::stopped(3, Fsync);
    cluster.configure = Box::new(|config| config.scrub_every = Duration::from_millis(100));
    (1..=3).for_each(|id| cluster.start(id));
    let content = [&b"unread"[..], &[1; 1 << 20]].concat();
    cluster[1].put("unread", &content);
    eventually(|| cluster[1].payload("unread").unwrap().cached().is_none());
    cluster[1].checkpoint();
    damage(&cluster, 1, "unread");
    eventually(|| cluster[1].damage_counts() == [1, 1, 0]);
    assert!(cluster[1].has("unread", &content));
}

#[test]
fn a_reader_gets_a_copy_but_not_from_another_history() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    cluster.kill(1);
    damage(&cluster, 1, "message");
    cluster.world.lock().filter = Some(Box::new(|body, _| {
        if let Some((FETCH, fields)) = member_call(body) {
            // The index, the leader's term and node, and the tag of the digest.
            let (_, digest) = postcard::take_from_bytes::<(u64, u64, u64, u8)>(fields).unwrap();
            let at = body.len() - digest.len();
            body[at] ^= 1;
        }
        Ok(())
    }));
    cluster.start(1);
    let node = &cluster[1];
    node.put("a", b"1");
    let payload = node.payload("message").unwrap();
    assert!(payload.read().is_err() && node.run(payload.repaired()).is_err());
    assert_eq!(node.damage_counts(), [1, 0, 0]);

    cluster.world.lock().filter = None;
    assert_eq!(*node.run(payload.repaired()).unwrap().0, *b"message");
}

/// The absent node needs a snapshot, which lacks both messages.
#[test]
fn a_message_is_dropped_only_when_every_member_has_said_that_it_has_no_copy() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["one good copy", "no good copy"]);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=2).for_each(|id| damage(&cluster, id, "one good copy"));
    (1..=3).for_each(|id| damage(&cluster, id, "no good copy"));
    let fetches = Arc::new(AtomicUsize::new(0));
    let counter = fetches.clone();
    (1..=2).for_each(|id| cluster.start(id));
    cluster[1].put("a", b"1");
    cluster.world.lock().filter = Some(Box::new(move |body, _| {
        counter.fetch_add(usize::from(matches!(member_call(body), Some((FETCH, _)))), SeqCst);
        Ok(())
    }));
    (1..=2).for_each(|id| cluster.purge_log(id));
    // Each node asks both others in each attempt.
    eventually(|| fetches.load(SeqCst) >= 8);
    assert!((1..=2).all(|id| cluster[id].damage_counts() == [2, 0, 0]));

    cluster.start(3);
    for node in cluster.nodes.values() {
        eventually(|| node.can_read("one good copy", b"one good copy") && node.payload("no good copy").is_none());
    }
    eventually(|| cluster.nodes.values().map(|node| node.damage_counts()[2]).sum::<u64>() == 1);
    assert!(cluster[3].driver.0.lock().installs > 0);
    assert!((1..=3).all(|id| files(&cluster.dir(id)).len() == 1), "a store was set aside");
    cluster.check();
}
