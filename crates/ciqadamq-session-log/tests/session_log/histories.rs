//! A snapshot lacks a payload, and its receiver has one with the same identifier.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use ciqadamq_core::{ClusterPart, NodeId, PeerError};
use ciqadamq_session_log::Durability::Fsync;

use crate::cluster::{Cluster, FETCH, ORIGIN, member_call, snapshot_step};
use crate::node::*;

/// Keeps the nodes from repairing payloads. With `hides_terms`, a snapshot has no terms, as if its sender's file of them
/// were damaged.
fn block_repairs(cluster: &Cluster, hides_terms: bool) {
    cluster.world.lock().filter = Some(Box::new(move |body, _| {
        if hides_terms && let Some((ORIGIN, fields)) = snapshot_step(body) {
            const NO_TERMS_AND_LACKS_PAYLOADS: [u8; 2] = [0, 1];
            body.truncate(body.len() - fields.len());
            body.extend(NO_TERMS_AND_LACKS_PAYLOADS);
        }
        match member_call(body) {
            Some((FETCH, _)) => Err(PeerError::Unavailable("blocked".into())),
            _ => Ok(()),
        }
    }));
}

/// Starts nodes 1 and 2 with older copies of their files.
fn rewind(cluster: &mut Cluster, older: [BTreeMap<PathBuf, Vec<u8>>; 2]) {
    (1..=2).for_each(|id| fs::remove_dir_all(cluster.dir(id)).unwrap());
    for (path, bytes) in older.into_iter().flatten() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    (1..=2).for_each(|id| cluster.start(id));
}

/// Damages a message on these nodes, and starts them.
fn restart_with_damage(cluster: &mut Cluster, ids: [NodeId; 2], content: &[u8]) {
    for id in ids {
        cluster.kill(id);
        corrupt(&cluster.payload_dir(id), content);
    }
    ids.into_iter().for_each(|id| cluster.start(id));
}

#[test]
fn a_payload_that_could_not_be_compared_is_not_kept_and_does_not_return_at_a_restart() {
    let mut cluster = Cluster::new(3, Fsync);
    // No compaction merges segments of this size, so the message is not in the last one.
    for topic in ["real message", "next message"] {
        cluster[1].propose(topic, topic.as_bytes(), u32::MAX);
        cluster[1].put(&format!("large/{topic}"), &[1; 1 << 20]);
        cluster.store(&[&format!("after/{}", &topic[..4])]);
    }
    cluster.kill(3);
    replace_payload(&cluster.payload_dir(3), b"real message", b"other secret");
    block_repairs(&cluster, true);
    restart_with_damage(&mut cluster, [1, 2], b"real message");
    (1..=2).for_each(|id| cluster.purge_log(id));

    cluster.start(3);
    eventually(|| cluster[3].driver.0.lock().installs > 0);
    assert!(cluster[3].payload("real message").unwrap().read().is_err());
    cluster.kill(3);
    cluster.start(3);
    assert!(cluster[3].payload("real message").unwrap().read().is_err());
    assert!(cluster[3].has("next message", b"next message"));
}

#[test]
fn a_node_that_returns_to_a_rewound_majority_reports_the_divergence_and_leaks_no_payload() {
    let mut cluster = Cluster::new(3, Fsync);
    (1..=3).for_each(|id| cluster.kill(id));
    let older = [1, 2].map(|id| read_tree(&cluster.dir(id)).unwrap());
    (1..=3).for_each(|id| cluster.start(id));
    cluster.store(&["for alice"]);
    (1..=2).for_each(|id| cluster.kill(id));
    let forgotten_term = cluster[3].log.raft().term;
    cluster.kill(3);
    rewind(&mut cluster, older);
    cluster.store(&["for bob"]);
    // The majority's term is to be the higher one. Elections take a varying number of terms.
    while cluster[1].log.raft().term <= forgotten_term {
        (1..=2).for_each(|id| cluster.kill(id));
        (1..=2).for_each(|id| cluster.start(id));
        assert!(cluster[1].put("next term", b"1"));
    }
    block_repairs(&cluster, false);
    restart_with_damage(&mut cluster, [1, 2], b"for bob");
    (1..=2).for_each(|id| cluster.purge_log(id));

    cluster.start(3);
    eventually(|| cluster[3].payload("for bob").is_some());
    assert!(cluster[3].payload("for bob").unwrap().read().is_err());
    assert!(cluster[3].reports("session-divergence", "diverged"));
    cluster.check();
}

#[test]
fn a_node_with_a_higher_term_leaves_a_rewound_majority_alone_and_rejoins() {
    let mut cluster = Cluster::new(3, Fsync);
    (1..=3).for_each(|id| cluster.kill(id));
    let older = [1, 2].map(|id| read_tree(&cluster.dir(id)).unwrap());
    // Each start begins a term.
    for start in 0..10 {
        (1..=3).for_each(|id| cluster.start(id));
        cluster.store(&[&format!("for alice {start}")]);
        (1..=3).for_each(|id| cluster.kill(id));
    }
    rewind(&mut cluster, older);
    cluster.store(&["for bob"]);
    (1..=2).for_each(|id| cluster.purge_log(id));

    cluster.start(3);
    assert!(cluster[1].put("beside the returned node", b"1"));
    eventually(|| cluster[3].reports("session-divergence", "diverged"));
    cluster.check();
    assert!(["for bob", "beside the returned node"].iter().all(|name| cluster[3].payload(name).is_some()));
    assert!(cluster[3].payload("for alice 0").is_none());
}

#[test]
fn the_last_copy_of_a_message_is_taken_from_the_log_that_a_snapshot_replaces() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster[3].put("message", b"only in the log");
    cluster.kill(3);
    assert_eq!(size(&cluster.payload_dir(3)), 0);
    cluster.store(&["later"]);
    restart_with_damage(&mut cluster, [1, 2], b"only in the log");
    (1..=2).for_each(|id| cluster.purge_log(id));
    block_repairs(&cluster, false);

    cluster.start(3);
    eventually(|| cluster[3].driver.0.lock().installs > 0);
    cluster.kill(3);
    cluster.start(3);
    cluster.world.lock().filter = None;
    for node in cluster.nodes.values() {
        eventually(|| node.can_read("message", b"only in the log"));
    }
    cluster.check();
}
