//! Formation, membership changes and lost stores.

use std::sync::Arc;

use ciqadamq_core::ClusterPart;
use ciqadamq_session_log::Availability::Excluded;
use ciqadamq_session_log::Durability::{Fsync, Memory};

use crate::cluster::Cluster;
use crate::node::*;

#[test]
fn formation_waits_for_all_members_and_names_an_old_one() {
    let mut cluster = Cluster::stopped(3, Fsync);
    (1..=2).for_each(|id| cluster.start(id));
    eventually(|| cluster[1].reports("sessions", "waiting for node 3"));
    cluster.world.lock().services.insert(3, (Arc::default(), cluster[1].runtime.handle().clone()));
    eventually(|| cluster.nodes.values().all(|node| node.reports("sessions", "node 3 runs an older version")));
    assert_eq!(cluster[1].log.raft().last_log_index, None);
    cluster.start(3);
    cluster[3].put("first", b"first content");
    cluster.check();
}

#[test]
fn a_single_node_keeps_its_log_when_a_node_with_another_log_joins_and_the_cluster_shrinks_again() {
    let mut cluster = Cluster::stopped(0, Fsync);
    Node::single(config(0, &cluster.dir(2))).put("first", b"first content");
    Node::single(config(1, &cluster.dir(1))).checkpoint();
    cluster.world.lock().voters = vec![2];
    (1..=3).for_each(|id| cluster.start(id));
    eventually(|| cluster[1].reports("sessions", "member of the user directory"));
    for voters in [vec![2], vec![1, 2], vec![1, 2, 3], vec![1, 3], vec![1]] {
        cluster.world.lock().voters = voters;
        cluster.check();
    }
    (1..=3).for_each(|id| cluster.kill(id));
    let node = Node::single(config(0, &cluster.dir(1)));
    assert!(node.has("first", b"first content") && node.payload("filler").is_none());
    assert_eq!(files(&cluster.dir(1)).len(), 2, "the foreign log is kept");
}

#[test]
fn a_leader_that_missed_its_removal_leaves_and_can_be_added_again() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, second, third] = cluster.roles();
    cluster.world.lock().stale.insert(leader, vec![1, 2, 3]);
    cluster.world.lock().voters = vec![second, third];
    cluster.check();
    eventually(|| cluster[leader].log.availability() == Excluded);
    cluster.world.lock().voters = vec![1, 2, 3];
    cluster.world.lock().stale.clear();
    cluster.check();
}

#[test]
fn dead_nodes_are_removed_even_if_the_log_has_lost_its_quorum() {
    let mut cluster = Cluster::new(3, Fsync);
    for id in [3, 1] {
        cluster.kill(id);
        cluster.world.lock().voters.retain(|voter| *voter != id);
        cluster.check();
    }
}

#[test]
fn a_founder_that_lost_its_disk_rejoins_the_same_group() {
    let mut cluster = Cluster::new(3, Fsync);
    (1..=3).for_each(|id| cluster.kill(id));
    std::fs::remove_dir_all(cluster.dir(1)).unwrap();
    (1..=2).for_each(|id| cluster.start(id));
    eventually(|| cluster[2].reports("sessions", "no quorum: waiting for node 3"));
    cluster.start(3);
    cluster.check();
}

#[test]
fn a_follower_restored_from_a_backup_is_replaced_once_the_leader_has_removed_it() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, follower, _] = cluster.roles();
    let (term, file) = (cluster[leader].log.raft().term, files(&cluster.dir(follower).join("raft/log")).remove(0));
    let backup = std::fs::read(&file).unwrap();
    cluster.check();
    cluster.kill(follower);
    std::fs::write(file, backup).unwrap();
    // A leader that cannot confirm the voters changes no members.
    cluster.world.lock().stale.insert(leader, vec![1, 2, 3]);
    cluster.start(follower);
    eventually(|| cluster[follower].reports("sessions", "once the leader has removed it"));
    eventually(|| !cluster[leader].live().contains(&follower));
    assert_eq!(files(&cluster.dir(follower)).len(), 1, "the store was set aside");
    cluster.world.lock().stale.clear();
    cluster.check();
    assert!(cluster[follower].reports("session-store-damage", "acknowledged"));
    assert_eq!(files(&cluster.dir(follower)).len(), 2);
    assert_eq!(cluster[leader].log.raft().term, term);
}

#[test]
fn of_two_nodes_the_intact_one_continues_the_group() {
    let mut cluster = Cluster::new(2, Fsync);
    let [_, follower] = cluster.roles();
    let file = files(&cluster.dir(follower).join("raft/log")).remove(0);
    let backup = std::fs::read(&file).unwrap();
    cluster.check();
    cluster.kill(follower);
    std::fs::write(file, backup).unwrap();
    cluster.start(follower);
    eventually(|| cluster[follower].reports("session-store-damage", "raft.corrupt-"));
    cluster.check();
}

#[test]
fn no_empty_log_is_founded_until_an_operator_discards_the_stores_that_were_set_aside() {
    let mut cluster = Cluster::new(3, Fsync);
    (1..=3).for_each(|id| cluster.kill(id));
    std::fs::remove_dir_all(cluster.dir(1)).unwrap();
    (2..=3).for_each(|id| std::fs::write(cluster.dir(id).join("raft/meta"), "").unwrap());
    (1..=3).for_each(|id| cluster.start(id));
    for id in 2..=3 {
        let obstacle = format!("node {id} has set its store aside");
        eventually(|| cluster.nodes.values().all(|node| node.reports("sessions", &obstacle)));
        assert!(cluster.nodes.values().all(|node| node.log.raft().last_log_index.is_none()));
        (2..=3).for_each(|id| cluster.kill(id));
        ciqadamq_session_log::inspect::discard(&config(id, &cluster.dir(id))).unwrap();
        (2..=3).for_each(|id| cluster.start(id));
    }
    cluster[1].put("first", b"first content");
    cluster.check();
}

#[test]
fn a_cluster_without_stores_continues_from_a_salvaged_one() {
    let mut cluster = Cluster::new(3, Fsync);
    cluster.store(&["message"]);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| std::fs::write(cluster.dir(id).join("raft/meta"), "").unwrap());
    ciqadamq_session_log::inspect::salvage(&config(2, &cluster.dir(2))).unwrap();
    (1..=3).for_each(|id| cluster.start(id));
    cluster.check();
}

#[test]
fn in_memory_mode_a_majority_forms_the_group_and_one_survivor_continues_it() {
    let mut cluster = Cluster::stopped(3, Memory);
    (2..=3).for_each(|id| cluster.start(id));
    cluster[2].put("first", b"first content");
    cluster[2].put("large", &[1; 100_000]);
    for restarted in [&[1][..], &[3], &[1, 3], &[2, 3]] {
        restarted.iter().for_each(|id| cluster.kill(*id));
        restarted.iter().for_each(|id| cluster.start(*id));
        cluster.check();
    }
    assert!(cluster[2].has("large", &[1; 100_000]));
}

#[test]
fn in_memory_mode_a_survivor_that_missed_a_new_formation_serves_nobody() {
    let mut cluster = Cluster::new(3, Memory);
    cluster.world.lock().partitioned.insert(1);
    (2..=3).for_each(|id| cluster.kill(id));
    (2..=3).for_each(|id| cluster.start(id));
    cluster[2].put("new", b"1");
    cluster.world.lock().partitioned.clear();
    eventually(|| cluster[1].reports("sessions", "restart this node") && cluster[1].has("new", b"1"));
    assert_eq!(cluster[1].log.availability(), Excluded);
}
