//! Dead, paused and partitioned nodes, and failing disks.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ciqadamq_core::ClusterPart;
use ciqadamq_session_log::Availability::*;
use ciqadamq_session_log::Durability::Fsync;

use crate::cluster::Cluster;
use crate::node::eventually;

#[test]
fn five_nodes_survive_the_death_of_the_leader_and_a_follower() {
    let mut cluster = Cluster::new(5, Fsync);
    let [leader, follower, survivor, _, _] = cluster.roles();
    cluster.kill(leader);
    cluster.kill(follower);
    cluster.check();
    eventually(|| cluster[survivor].live().len() == 3);
    cluster.start(leader);
    cluster.start(follower);
    cluster.check();
    assert!(cluster.nodes.values().all(|node| !node.driver.0.lock().was_down));
}

#[test]
fn a_paused_node_is_marked_down_and_disturbs_nobody_when_it_resumes() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, follower, _] = cluster.roles();
    let pause = cluster[leader].pause();
    cluster[follower].put("a", b"1");
    eventually(|| !cluster[follower].live().contains(&leader));
    let term = cluster[follower].log.raft().term;
    assert_eq!(cluster[leader].log.availability(), Waiting);
    drop(pause);
    assert_eq!(cluster[leader].run(cluster[leader].log.settled()), Leased);
    assert!(cluster[leader].has("a", b"1"));
    cluster.check();
    assert_eq!(cluster[follower].log.raft().term, term);
    assert!(cluster.nodes.iter().all(|(id, node)| node.driver.0.lock().was_down == (*id == leader)));
}

#[test]
fn a_partitioned_follower_loses_its_lease_before_the_barrier_and_deposes_nobody() {
    let cluster = Cluster::new(3, Fsync);
    let [_, near, far] = cluster.roles().map(|id| &cluster[id]);
    let term = near.log.raft().term;
    cluster.world.lock().partitioned.insert(far.log.process().node);
    near.put("a", b"1");
    let index = near.log.state().applied();
    near.run(near.log.applied_everywhere(index));
    assert_eq!(far.run(far.log.settled()), NoQuorum);
    cluster.world.lock().partitioned.clear();
    cluster.check();
    assert_eq!(near.log.raft().term, term);
}

#[test]
fn a_partitioned_leader_repeats_its_overwritten_proposal() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, follower, _] = cluster.roles();
    cluster.world.lock().partitioned.insert(leader);
    cluster[leader].propose("a", b"late", u32::MAX);
    cluster[follower].put("a", b"early");
    assert!(cluster[leader].payload("a").is_none());
    cluster.world.lock().partitioned.clear();
    cluster.check();
    cluster.kill(leader);
    cluster.start(leader);
    cluster.check();
    assert!(cluster.nodes.values().all(|node| node.has("a", b"late")));
}

#[test]
fn a_leader_without_a_quorum_reports_it_and_marks_no_node_down() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, second, third] = cluster.roles().map(|id| &cluster[id]);
    let pauses = (second.pause(), third.pause());
    eventually(|| leader.log.availability() == NoQuorum && leader.reports("sessions", "no quorum"));
    drop(pauses);
    cluster.check();
    assert!(cluster.nodes.values().all(|node| !node.driver.0.lock().was_down));
}

#[test]
fn a_node_with_a_disk_fault_is_excluded_and_recovers() {
    let cluster = Cluster::new(3, Fsync);
    for role in [0, 1] {
        let nodes = cluster.roles::<3>().map(|id| &cluster[id]);
        nodes[role].hook.set(|_, _| Err(ErrorKind::StorageFull.into()));
        assert!(nodes[2].put("a", b"1"));
        eventually(|| nodes[role].log.availability() == Excluded && nodes[role].reports("sessions", "is full"));
        nodes[role].hook.clear();
        cluster.check();
    }
}

#[test]
fn a_sync_slower_than_every_timeout_causes_no_election() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, followers @ ..] = cluster.roles::<3>().map(|id| &cluster[id]);
    let term = leader.log.raft().term;
    for follower in followers {
        let is_slow = AtomicBool::new(true);
        follower.hook.set(move |operation, _| {
            if operation == "sync" && is_slow.swap(false, SeqCst) {
                std::thread::sleep(Duration::from_millis(3500));
            }
            Ok(())
        });
    }
    cluster.check();
    assert!(cluster.nodes.values().all(|node| node.log.raft().term == term && !node.driver.0.lock().was_down));
}

#[test]
fn an_idle_follower_helps_to_replace_a_leader_that_commits_nothing() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, busy, _] = cluster.roles();
    cluster.world.lock().loses_proposals = Some(leader);
    assert!(cluster[busy].put("a", b"1"));
    assert_ne!(cluster[busy].log.raft().leader, Some(leader));
    cluster.check();
}

#[test]
fn a_node_through_which_nothing_commits_is_not_ready() {
    let mut cluster = Cluster::new(3, Fsync);
    let [leader, follower, other] = cluster.roles();
    cluster.kill(other);
    cluster.world.lock().loses_proposals = Some(leader);
    cluster[follower].propose("a", b"1", u32::MAX);
    eventually(|| cluster[follower].reports("sessions", "commits nothing"));
    assert!(!cluster[follower].health.is_ready());
    // The follower cannot elect another leader, so it does not hinder this one.
    assert!(cluster[leader].put("b", b"2"));
    cluster.world.lock().loses_proposals = None;
    cluster.check();
    assert!(cluster[leader].has("a", b"1"));
}
