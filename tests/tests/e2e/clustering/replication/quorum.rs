//! A node without a quorum refuses logins and QoS 1 and 2 messages, and passes QoS 0 on.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Cluster, Outcome, Role, Version, eventually};

use super::devices::{Devices, TOPIC};

#[test]
fn minority_refuses_clients_and_keeps_qos_0_traffic() {
    let mut cluster = Cluster::start_default();
    let mut devices = Devices::create(&cluster[1]);
    devices.publish(&cluster[1], 10);
    let [survivor, second, third] = isolate(&mut cluster, &devices, Role::Leader, |cluster, node| cluster.stop(node));
    cluster.resume(second);
    cluster.resume(third);
    cluster.wait_ready();
    // This also fails if a refused message is delivered.
    devices.check(&cluster[survivor]);
    isolate(&mut cluster, &devices, Role::Follower, Cluster::kill);
}

/// Fails all nodes but one with this role, and checks that one.
fn isolate(cluster: &mut Cluster, devices: &Devices, role: Role, fail: fn(&mut Cluster, u8)) -> [u8; 3] {
    let nodes @ [survivor, second, third] = cluster.by_role(role);
    let [mut subscriber, mut publisher] = [(); 2].map(|()| devices.backend(&cluster[survivor]));
    subscriber.subscribe(&["clean", "$share/w/jobs"]);
    let refused = [
        Publish::new(TOPIC, "refused", 1),
        Publish::new(TOPIC, "refused", 2),
        Publish::new("clean", "refused", 1),
        Publish::new("clean", "refused", 2),
        Publish::new("jobs", "refused", 1),
        Publish::new("state", "refused", 1).retained(),
    ];
    let refused = refused.map(|message| (devices.backend(&cluster[survivor]), message));
    fail(cluster, second);
    fail(cluster, third);
    let node = &cluster[survivor];
    eventually("/ready reports that the session log has no quorum", || {
        let ready = node.rest.get("/ready");
        let reported = ready.json()["reasons"]["sessions"].as_str().is_some_and(|text| text.contains("quorum"));
        (ready.status == 503 && reported).then_some(())
    });
    for version in Version::COMMON {
        let connect = devices.root.connect(version, "late");
        assert_eq!(node.connect(&connect).refused(), version.pick(0x88, 3));
        assert_eq!(node.connect(&connect.persistent(600)).refused(), version.pick(0x88, 3));
    }
    for (mut client, message) in refused {
        let outcome = client.publish(&message);
        assert!(matches!(outcome, Outcome::Acked(0x80) | Outcome::Closed(_)), "{outcome:?} for {message:?}");
    }
    publisher.publish_ok("clean", "delivered", 0);
    subscriber.expect("clean", "delivered");
    nodes
}
