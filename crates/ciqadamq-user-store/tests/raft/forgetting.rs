//! A node whose disk has forgotten entries or its vote.

use std::fs;

use ciqadamq_core::{ClusterPart, NodeId, UserDirectory};
use tokio::time::sleep;

use crate::support::{Cluster, TIMING, create, eventually, names};

/// Copies a node's files while it is stopped, and waits until it is back.
async fn back_up(cluster: &mut Cluster, node: NodeId) {
    cluster.stop(node).await;
    cluster.back_up(node);
    cluster.start(node).await;
    cluster.ready(&[node]).await;
}

/// Creates a user, and waits until every node has it and the probes have reported that.
async fn add_everywhere(cluster: &Cluster, via: NodeId, name: &str) {
    cluster.users(via).execute(create(name)).await.unwrap();
    cluster.equal().await;
    sleep(5 * TIMING.heartbeat).await;
}

/// Puts back the log's database, and leaves the count of its writes as it is.
fn tear_log(cluster: &Cluster, node: NodeId) {
    let log = cluster.path(node).join("raft");
    let old = cluster.path(node).with_extension("backup").join("raft");
    fs::copy(log.join("last-revision"), old.join("last-revision")).unwrap();
    fs::remove_dir_all(&log).unwrap();
    fs::rename(old, log).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_restores_a_rewound_follower_without_the_third_node() {
    let mut cluster = Cluster::of_three().await;
    let [_, rewound, _] = cluster.by_role().await;
    back_up(&mut cluster, rewound).await;
    add_everywhere(&cluster, rewound, "forgotten").await;
    cluster.stop(rewound).await;
    let others: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    let leader = cluster.agreed_leader(&others, |leader| leader != rewound).await;
    cluster.crash(6 - leader - rewound).await;
    cluster.rewind(rewound);
    cluster.start(rewound).await;

    cluster.ready(&[rewound]).await;
    assert_eq!(cluster.users(leader).raft().problem, None);
    cluster.users(rewound).execute(create("later")).await.unwrap();
    assert_eq!(names(&cluster.equal().await), ["forgotten", "later"]);
    assert_eq!(cluster.nodes[&leader].metric("rewound_followers_total"), 1.0);
    cluster.metric_is(rewound, "abstains", 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_node_elects_no_leader_that_lacks_its_entry_even_after_a_restart() {
    let mut cluster = Cluster::of_three().await;
    back_up(&mut cluster, 2).await;
    cluster.net.separate(1, 3);
    cluster.agreed_leader(&[1, 2, 3], |leader| leader == 2).await;
    // Node 3 remembers how far node 2 had come, and then misses the entry.
    add_everywhere(&cluster, 2, "seen").await;
    cluster.net.isolate(3);
    cluster.users(2).execute(create("acknowledged")).await.unwrap();
    cluster.crash(1).await;
    cluster.crash(2).await;
    cluster.net.heal();
    cluster.rewind(2);
    cluster.start(2).await;
    cluster.metric_is(2, "abstains", 1.0).await;
    let mark = cluster.path(2).join("raft/recovering");
    eventually(&|| "the mark on disk".into(), || mark.exists()).await;

    // Now only that file says so.
    for node in [2, 3] {
        cluster.stop(node).await;
    }
    for node in [2, 3] {
        cluster.start(node).await;
    }
    sleep(5 * TIMING.election.1).await;
    assert_eq!([2, 3].map(|node| cluster.users(node).raft().leader), [None, None]);
    assert!(cluster.nodes[&2].reason().contains("may have forgotten"), "{}", cluster.nodes[&2].reason());

    cluster.start(1).await;
    cluster.ready(&[1, 2, 3]).await;
    assert_eq!(names(&cluster.equal().await), ["acknowledged", "seen"]);
    assert!(!mark.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_starts_after_every_log_has_lost_its_end() {
    let mut cluster = Cluster::of_three().await;
    for node in [1, 2, 3] {
        back_up(&mut cluster, node).await;
        add_everywhere(&cluster, node, &format!("n{node}")).await;
    }
    for node in [1, 2, 3] {
        cluster.crash(node).await;
        tear_log(&cluster, node);
    }
    for node in [1, 2] {
        cluster.start(node).await;
        assert_eq!(cluster.nodes[&node].metric("abstains"), 1.0);
    }
    cluster.start(3).await;
    cluster.ready(&[1, 2, 3]).await;
    cluster.users(3).execute(create("later")).await.unwrap();
    assert_eq!(names(&cluster.equal().await), ["later", "n1", "n2", "n3"]);
}
