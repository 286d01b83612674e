//! Clusters that keep sessions off the disk.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Role, Version};

use super::devices::{Devices, PAYLOAD};
use super::files;

/// The payload of the retained messages. Without persistence, rmqtt-retainer keeps them in its own files.
const RETAINED: &str = "on";

#[test]
fn memory_durability_replicates_without_the_disk() {
    replicates(&BrokerOptions::new().set("mqtt.durability", "memory"), Role::Leader);
}

#[test]
fn disabled_persistence_replicates_without_the_disk() {
    replicates(&BrokerOptions::new().set("mqtt.persist_messages", false), Role::Follower);
}

fn replicates(options: &BrokerOptions, survivor: Role) {
    let mut cluster = Cluster::start(3, |_| options.clone());
    let mut devices = Devices::create(&cluster[1]);
    retain(&devices, &cluster[1], "state/before");
    let _online = devices.load(&cluster[1]);
    devices.check(&cluster[2]);

    devices.publish(&cluster[3], 20);
    assert_no_payload_on_disk(&cluster);
    for node in cluster.by_role::<3>(Role::Leader) {
        cluster[node].restart();
        expect_retained(&devices, &cluster[node], "state/before");
    }
    assert_no_payload_on_disk(&cluster);
    devices.check(&cluster[3]);

    // A majority loses its memory. The old state may be gone, but the nodes must form one cluster again.
    let [survivor, second, third] = cluster.by_role(survivor);
    [second, third].into_iter().for_each(|node| cluster.kill(node));
    [second, third].into_iter().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    let connect = devices.root.connect(Version::V5, "after").persistent(600);
    cluster[second].connect_when_available(&connect).0.subscribe(&["state/after"]);
    retain(&devices, &cluster[third], "state/after");
    let (mut client, connack) = cluster[survivor].connect_when_available(&connect);
    assert!(connack.session_present);
    client.expect("state/after", RETAINED);
    cluster.nodes().iter().for_each(|node| expect_retained(&devices, node, "state/after"));
    assert_no_payload_on_disk(&cluster);
}

fn retain(devices: &Devices, node: &Broker, topic: &str) {
    devices.backend(node).publish_burst([Publish::new(topic, RETAINED, 1).retained()]);
}

#[track_caller]
fn expect_retained(devices: &Devices, node: &Broker, topic: &str) {
    let mut client = devices.backend(node);
    client.subscribe(&[topic]);
    assert!(client.expect(topic, RETAINED).retain);
}

#[track_caller]
fn assert_no_payload_on_disk(cluster: &Cluster) {
    for path in cluster.nodes().iter().flat_map(|node| files(node.dir())) {
        // A running node may have deleted the file.
        let bytes = fs::read(&path).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(PAYLOAD), "{} contains a payload", path.display());
    }
}
