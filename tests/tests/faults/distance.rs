//! The network of a fault run with a round trip between the nodes.

use std::time::{Duration, Instant};

use ciqadamq_tests::{Cluster, Traffic, Version, eventually};

const ROUND_TRIP: Duration = Duration::from_millis(20);

#[test]
fn nodes_in_zones_commit_across_the_relay_and_recover_from_a_partition() {
    let mut cluster = Cluster::prepare_with(3, Some(ROUND_TRIP), |_| Traffic::options());
    assert!(cluster.zones().unwrap().measure_round_trip().unwrap() >= ROUND_TRIP);
    cluster.launch();
    let account = cluster[1].superuser("backend");
    let device = account.connect(Version::V5, "device").persistent(3600);
    cluster[3].connect_when_available(&device).0.subscribe(&["news"]);

    cluster.cut_off(3);
    eventually("the partitioned node is not ready", || (!cluster[3].is_ready()).then_some(()));
    let (mut backend, _) = cluster[1].connect_when_available(&account.connect(Version::V5, "backend"));
    let began = Instant::now();
    backend.publish_ok("news", "far", 1);
    assert!(began.elapsed() >= ROUND_TRIP, "a commit needs another node");

    cluster.mend(3);
    cluster.wait_ready();
    assert_eq!(cluster[3].connect_when_available(&device).0.message().text(), "far");
}
