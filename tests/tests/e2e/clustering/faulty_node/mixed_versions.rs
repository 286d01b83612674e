//! Snapshots and payload files in a cluster in which some nodes run the last release.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Cluster, damage, eventually_within};

use super::site::PATIENCE;
use super::store::{self, Queue};

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_exchanges_snapshots_and_opens_compacted_files() {
    let old = Release::V2_8.binary();
    let mut cluster = Cluster::prepare(3, |_| store::options());
    for node in cluster.ids() {
        cluster[node].binary = Some(old.clone());
        cluster[node].spawn();
    }
    cluster.wait_ready();
    cluster.wait_session_voters(&[1, 2, 3]);
    let queue = Queue::create(&cluster[1]);
    let mut published = 0;

    // Node 3 gets a snapshot from an old node, node 1 from either kind, and the old node 2 from a new one.
    for (absent, binary) in [(3, None), (1, None), (2, Some(old.clone()))] {
        cluster.kill(absent);
        let present: Vec<_> = cluster.ids().filter(|node| *node != absent).collect();
        Queue::publish(&mut queue.backend(&cluster[present[0]]), published..published + 10);
        published += 10;
        present.iter().for_each(|node| queue.checkpoint(&cluster[*node], published - 1));
        let logged = cluster[absent].log().len();
        cluster[absent].binary = binary;
        cluster[absent].spawn();
        cluster.wait_ready();
        assert!(cluster[absent].log()[logged..].contains("installed a snapshot of the sessions"), "node {absent}");
        assert_eq!(queue.read(&cluster[absent]), Vec::from_iter(0..published), "node {absent}");
    }

    eventually_within(PATIENCE, "node 3 has merged payload files that its checkpoint lists", || {
        damage::contents(&store::path(&cluster[3], "payloads")).values().any(Vec::is_empty).then_some(())
    });
    cluster.kill(3);
    cluster[3].binary = Some(old);
    cluster[3].spawn();
    cluster.wait_ready();
    assert_eq!(queue.read(&cluster[3]), Vec::from_iter(0..published));
    for node in cluster.nodes() {
        assert_eq!(node.rest.metric("ciqadamq_sessions_store_damage_total", &[]), 0.0);
        assert!(store::set_aside(node, "raft.").is_empty());
    }
}
