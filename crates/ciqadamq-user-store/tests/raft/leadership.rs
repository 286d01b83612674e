//! Leadership moves to a node through which the others can commit. These tests use the broker's own timing.

use std::time::Duration;

use ciqadamq_core::{ClusterPart, NodeId, UserDirectory};
use ciqadamq_user_store::Timing;
use tokio::time::{Instant, sleep};

use crate::support::{Cluster, create};

/// A cluster in which every node has heard from every other.
async fn cluster(nodes: &[NodeId]) -> Cluster {
    let cluster = Cluster { timing: Timing::default(), ..Cluster::new(nodes) }.started().await;
    cluster.users(1).execute(create("before")).await.unwrap();
    sleep(2 * Timing::default().heartbeat).await;
    cluster
}

/// Creates a user on each of these nodes at once. No attempt may fail.
async fn take_users(cluster: &Cluster, nodes: &[NodeId]) {
    let since = Instant::now();
    let changes = nodes.iter().map(|node| cluster.users(*node).execute(create(&format!("on{node}"))));
    for outcome in futures::future::join_all(changes).await {
        outcome.unwrap();
    }
    println!("nodes {nodes:?} took users after {:?}", since.elapsed());
}

async fn a_leader_whose_writes_take(delay: Duration) {
    let cluster = cluster(&[1, 2, 3]).await;
    let [slow, b, c] = cluster.by_role().await;
    cluster.users(slow).delay_writes(delay);
    take_users(&cluster, &[b, c]).await;
    cluster.agreed_leader(&[b, c], |leader| leader != slow).await;
    cluster.metric_is(slow, "resignations_total{cause=\"slow_disk\"}", 1.0).await;
    assert!(cluster.nodes[&slow].metric("disk_delay_seconds") >= 0.6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_slow_disk_is_replaced() {
    a_leader_whose_writes_take(Duration::from_millis(800)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_hung_disk_is_replaced() {
    a_leader_whose_writes_take(Duration::from_secs(3600)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_a_hung_disk_refuses_logins_instead_of_delaying_changes() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [a, b, hung] = cluster.by_role().await;
    cluster.users(hung).delay_writes(Duration::from_secs(3600));
    take_users(&cluster, &[a]).await;
    take_users(&cluster, &[b]).await;
    assert!(cluster.users(hung).get("before").is_err(), "{}", cluster.nodes[&hung].reason());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_be_called_is_replaced() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [old, b, c] = cluster.by_role().await;
    cluster.net.block_calls(b, old);
    cluster.net.block_calls(c, old);
    take_users(&cluster, &[b, c]).await;
    cluster.agreed_leader(&[b, c], |leader| leader != old).await;
    cluster.net.heal();
    assert_eq!(cluster.equal().await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_receives_nothing_is_replaced() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [old, b, c] = cluster.by_role().await;
    cluster.net.cut_one_way(b, old);
    cluster.net.cut_one_way(c, old);
    take_users(&cluster, &[b, c]).await;
    cluster.metric_is(old, "resignations_total{cause=\"no_quorum\"}", 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_that_reaches_both_others_takes_over() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [old, cut, middle] = cluster.by_role().await;
    cluster.net.separate(old, cut);
    take_users(&cluster, &[cut]).await;
    take_users(&cluster, &[old, middle]).await;
    cluster.agreed_leader(&[1, 2, 3], |leader| leader == middle).await;
    cluster.metric_is(old, "resignations_total{cause=\"partial_partition\"}", 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_call_the_leader_gets_another() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [old, blocked, middle] = cluster.by_role().await;
    cluster.net.block_calls(blocked, old);
    take_users(&cluster, &[blocked, middle]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_hears_no_leader_starts_no_term() {
    let cluster = cluster(&[1, 2, 3]).await;
    let [a, b, deaf] = cluster.by_role().await;
    cluster.net.block_calls(a, deaf);
    cluster.net.block_calls(b, deaf);
    let term = cluster.users(deaf).raft().term;
    // Long enough for two elections.
    sleep(3 * Timing::default().election.1).await;
    take_users(&cluster, &[a, b]).await;
    assert_eq!(cluster.users(deaf).raft().term, term);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_succeeds_with_a_slow_voter() {
    for slow_is_first in [true, false] {
        let mut cluster = cluster(&[1, 2, 3]).await;
        let [dead, b, c] = cluster.by_role().await;
        let [slow, fast] = if slow_is_first { [b.min(c), b.max(c)] } else { [b.max(c), b.min(c)] };
        cluster.users(slow).delay_writes(Duration::from_secs(1));
        let since = Instant::now();
        cluster.crash(dead).await;
        cluster.agreed_leader(&[slow, fast], |leader| leader == fast).await;
        println!("the fast node leads after {:?}", since.elapsed());
        take_users(&cluster, &[fast]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_hands_over_first() {
    for nodes in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let mut cluster = cluster(nodes).await;
        let old = cluster.agreed_leader(nodes, |_| true).await;
        let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != old).collect();
        let since = Instant::now();
        cluster.users(old).hand_over().await;
        println!("one of {} nodes handed over in {:?}", nodes.len(), since.elapsed());
        assert_eq!(cluster.nodes[&old].metric("resignations_total{cause=\"stopping\"}"), 1.0);
        // A leader that has not resigned would keep its place for as long as it runs.
        cluster.agreed_leader(nodes, |leader| leader != old).await;
        cluster.stop(old).await;
        take_users(&cluster, &others).await;
    }
}
