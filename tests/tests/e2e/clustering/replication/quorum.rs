//! A node without a quorum refuses logins and QoS 1 and 2 messages, and passes QoS 0 on. After a while it disconnects its clients.

use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Cluster, Outcome, Role, Version, WAIT, eventually, eventually_within};

use super::devices::{Devices, TOPIC};

const TOPIC_OF_USER: &str = "chat/ann/m";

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

#[test]
fn a_partitioned_node_disconnects_its_clients_after_the_configured_time() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().set("mqtt.disconnect_without_quorum_secs", 1));
    let [partitioned, healthy, _] = cluster.by_role(Role::Follower);
    let (root, user) = (cluster[healthy].superuser("backend"), cluster[healthy].user("ann"));
    let logins = [
        (user.connect(Version::V5, "phone").persistent(600), TOPIC_OF_USER),
        (user.connect(Version::V311, "tablet").persistent(600), TOPIC_OF_USER),
        (root.connect(Version::V5, "worker").persistent(600), "$share/workers/chat/#"),
    ];
    let stranded = logins.each_ref().map(|(connect, filter)| {
        let (mut client, _) = cluster[partitioned].connect_when_available(&connect.clone().keep_alive(600));
        client.subscribe(&[filter]);
        client
    });
    let (mut clean, _) = cluster[partitioned].connect_when_available(&user.connect(Version::V5, "tab").keep_alive(600));

    cluster.cut_off(partitioned);
    eventually("the node disconnects its clients", || {
        cluster[partitioned].log().contains("no quorum: disconnecting all clients").then_some(())
    });
    assert_eq!(stranded.map(|mut client| client.expect_closed()), [Some(0x80), None, Some(0x80)]);
    assert_eq!(clean.expect_closed(), Some(0x80));

    let (mut backend, _) = cluster[healthy].connect_when_available(&root.connect(Version::V5, "backend"));
    backend.publish_ok(TOPIC_OF_USER, "hello", 1);
    for (connect, _) in &logins {
        let (mut client, connack) = cluster[healthy].connect_when_available(connect);
        assert!(connack.session_present);
        client.expect(TOPIC_OF_USER, "hello");
    }
}

/// This test waits for the real timer.
#[test]
fn a_partitioned_node_without_settings_stops_serving_a_deleted_user() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    let [partitioned, healthy, _] = cluster.by_role(Role::Follower);
    let logins =
        ["ann", "bob"].map(|userid| cluster[healthy].user(userid).connect(Version::V5, userid).keep_alive(600));
    let phones = logins.each_ref().map(|login| cluster[partitioned].connect_when_available(login).0);

    cluster.cut_off(partitioned);
    eventually("the others delete the user", || {
        matches!(cluster[healthy].rest.delete("/api/v1/users/ann-token").status, 204 | 404).then_some(())
    });
    eventually_within(Duration::from_secs(30) + WAIT, "the node disconnects its clients", || {
        cluster[partitioned].log().contains("no quorum: disconnecting all clients").then_some(())
    });
    assert_eq!(phones.map(|mut phone| phone.expect_closed()), [Some(0x80); 2]);

    let [deleted, other] = &logins;
    cluster[partitioned].connect(deleted).unavailable();
    assert_eq!(cluster[healthy].connect(deleted).refused(), 0x86);
    cluster[healthy].connect_when_available(other);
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
        node.connect(&connect).unavailable();
        node.connect(&connect.persistent(600)).unavailable();
    }
    for (mut client, message) in refused {
        let outcome = client.publish(&message);
        assert!(matches!(outcome, Outcome::Acked(0x80) | Outcome::Closed(_)), "{outcome:?} for {message:?}");
    }
    publisher.publish_ok("clean", "delivered", 0);
    subscriber.expect("clean", "delivered");
    nodes
}
