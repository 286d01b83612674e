//! The name of a stopped container does not resolve, and its lookup fails only after a long time.

use std::fs;

use ciqadamq_tests::{BrokerOptions, Cluster, Host, Version};

#[test]
fn two_nodes_start_without_waiting_for_the_name_of_the_third() {
    let host = Host::build();
    let mut cluster = Cluster::prepare(3, |_| host.run(BrokerOptions::new()));
    for n in cluster.ids() {
        let config = fs::read_to_string(cluster[n].config()).unwrap();
        let named = config.replace("@127.0.0.", "@test-node-").replace("//127.0.0.", "//test-node-");
        fs::write(cluster[n].config(), named).unwrap();
        cluster[n].spawn();
    }
    cluster.wait_ready();
    let root = cluster[1].superuser("root");
    cluster.ids().for_each(|n| cluster.kill(n));

    host.set_unresolved_node(Some(3));
    cluster[1].spawn();
    cluster[2].spawn();
    for n in [1, 2] {
        cluster[n].wait_ready().unwrap();
    }
    assert!(host.delayed_lookups() > 0);

    // The third node joins the routing raft that the others have started.
    host.set_unresolved_node(None);
    cluster[3].spawn();
    cluster.wait_ready();
    let mut subscriber = cluster[3].connect_when_available(&root.connect(Version::V5, "subscriber")).0;
    subscriber.subscribe(&["news"]);
    cluster[1].connect_when_available(&root.connect(Version::V5, "publisher")).0.publish_ok("news", "back", 1);
    subscriber.expect("news", "back");
    let leader = cluster.routes_leader(3);
    assert!(leader.is_some() && leader == cluster.routes_leader(1), "{leader:?}");
}
