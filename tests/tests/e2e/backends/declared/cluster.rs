//! Declared groups on three nodes.

use ciqadamq_tests::{BrokerOptions, Cluster, Role, eventually};

use super::*;

#[test]
fn a_group_waits_for_cluster_version_7_and_survives_the_loss_of_its_workers_node() {
    let held = |node| if node == 3 { BrokerOptions::new().set("cluster.version_max", 6) } else { BrokerOptions::new() };
    let mut cluster = Cluster::start_lean(3, held);
    let (backend, ann) = (cluster[1].superuser("backend"), cluster[1].user("ann"));
    for response in [cluster[1].rest.put(PATH, &json!({})), cluster[1].rest.delete(PATH)] {
        assert!(response.status == 503 && response.text().contains("cluster version 7"), "{}", response.text());
    }
    cluster[3].set("cluster.version_max", 7);
    cluster[3].restart();
    eventually("the group can be declared", || (cluster[2].rest.put(PATH, &json!({})).status < 300).then_some(()));
    cluster.wait_session_voters(&[1, 2, 3]);

    let [leader, second, third] = cluster.by_role(Role::Leader);
    let mut worker = cluster[leader].clean_client(&backend, "worker");
    worker.auto_ack = false;
    worker.subscribe(&[SHARED]);
    send(&mut cluster[second].clean_client(&ann, "phone"), 0..20);
    worker.expect(TOPIC, "0");
    cluster.kill(leader);
    eventually("the worker is gone", || (cluster[second].rest.group("workers")["members"] == 0).then_some(()));
    send(&mut cluster[third].clean_client(&ann, "tablet"), 20..40);
    assert_eq!(work_off(&cluster[second], &backend), numbers(0..40));
}
