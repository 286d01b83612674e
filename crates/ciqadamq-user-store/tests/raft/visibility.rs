//! A slow node shows every acknowledged change, or refuses the read.

use std::time::Duration;

use ciqadamq_core::{NodeId, UserDirectory};
use ciqadamq_user_store::Timing;
use tokio::time::{Instant, sleep};

use crate::support::{Cluster, create, delete, eventually};

/// A change takes two writes, so it is applied after more than a second although no single write takes that long.
const SLOW_WRITE: Duration = Duration::from_millis(800);
/// Too slow to be waited for, but fast enough to catch up within one attempt.
const VERY_SLOW_WRITE: Duration = Duration::from_millis(1100);

async fn cluster() -> Cluster {
    Cluster { timing: Timing::default(), ..Cluster::new(&[1, 2, 3]) }.started().await
}

/// Waits for the first read that the node does not refuse, and returns whether it finds the user.
async fn first_read_finds(cluster: &Cluster, node: NodeId, username: &str) -> bool {
    let found = std::cell::Cell::new(false);
    let read = || cluster.users(node).get(username).map(|user| found.set(user.is_some())).is_ok();
    eventually(&|| format!("a read on node {node}: {}", cluster.nodes[&node].reason()), read).await;
    found.get()
}

async fn assert_changes_are_visible(cluster: &Cluster, through: NodeId, slow: NodeId) {
    cluster.users(through).execute(create("alice")).await.unwrap();
    assert!(first_read_finds(cluster, slow, "alice").await, "the new user is unknown");
    cluster.ready(&[through]).await;
    cluster.users(through).execute(delete("alice")).await.unwrap();
    assert!(!first_read_finds(cluster, slow, "alice").await, "the deleted user can log in");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_node_shows_the_changes_that_it_acknowledged() {
    let cluster = cluster().await;
    let [_, _, slow] = cluster.by_role().await;
    cluster.users(slow).delay_writes(SLOW_WRITE);
    assert_changes_are_visible(&cluster, slow, slow).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_node_shows_the_changes_that_another_node_acknowledged() {
    let cluster = cluster().await;
    let [leader, _, slow] = cluster.by_role().await;
    cluster.users(slow).delay_writes(SLOW_WRITE);
    assert_changes_are_visible(&cluster, leader, slow).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_left_refuses_reads_and_is_not_awaited_until_it_returns() {
    let mut cluster = cluster().await;
    let [leader, follower, leaving] = cluster.by_role().await;
    cluster.users(leader).execute(create("alice")).await.unwrap();
    cluster.users(leaving).leave().await;
    // Its address falls silent, as that of a container does.
    cluster.net.isolate(leaving);
    cluster.net.awaited.lock().clear();
    cluster.users(follower).execute(delete("alice")).await.unwrap();
    cluster.users(leader).execute(create("bob")).await.unwrap();
    assert_eq!(*cluster.net.awaited.lock(), [leader, follower].into());
    assert!(cluster.users(leaving).get("alice").is_err(), "the deleted user can log in");

    cluster.stop(leaving).await;
    cluster.net.heal();
    cluster.start(leaving).await;
    cluster.ready(&[leaving]).await;
    cluster.users(leaving).delay_writes(SLOW_WRITE);
    assert_changes_are_visible(&cluster, follower, leaving).await;
    assert!(cluster.net.awaited.lock().contains(&leaving));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_during_its_own_change_refuses_reads() {
    let cluster = cluster().await;
    let [_, _, hung] = cluster.by_role().await;
    cluster.users(hung).execute(create("alice")).await.unwrap();
    cluster.users(hung).delay_writes(Duration::from_secs(3600));
    cluster.users(hung).execute(delete("alice")).await.unwrap();
    assert!(cluster.users(hung).get("alice").is_err(), "the deleted user can log in");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_keep_up_is_not_ready_and_never_shows_an_older_state() {
    let cluster = cluster().await;
    let [leader, _, slow] = cluster.by_role().await;
    cluster.users(slow).delay_writes(VERY_SLOW_WRITE);
    let is_ready = || cluster.nodes[&slow].health.is_ready();
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut count = 0;
    // The changes go on while it catches up, so it ends that with some of them missing.
    for awaited in [false, true] {
        while is_ready() != awaited {
            assert!(Instant::now() < deadline, "ready is still {}: {}", !awaited, cluster.nodes[&slow].reason());
            count += 1;
            let name = format!("user{count}");
            cluster.users(leader).execute(create(&name)).await.unwrap();
            sleep(Duration::from_millis(100)).await;
            assert!(!matches!(cluster.users(slow).get(&name), Ok(None)), "{name} is unknown");
        }
    }
    cluster.users(slow).delay_writes(Duration::ZERO);
    assert!(first_read_finds(&cluster, slow, &format!("user{count}")).await);
    assert_eq!(cluster.equal().await.len(), count);
}
