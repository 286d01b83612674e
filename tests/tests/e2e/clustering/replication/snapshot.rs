//! A crash interrupts the transfer of a session snapshot. The user store's own tests cover its raft group.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Cluster, Detour, Role, Version, WAIT, eventually_within};

use super::devices::{Devices, PAYLOAD};
use super::files;

const MESSAGES: u8 = 64;
/// 16 MiB, so that the transfer has many parts.
const BULK_BYTES: usize = 16 << 20;

fn payload(number: u8) -> Vec<u8> {
    vec![number; BULK_BYTES / usize::from(MESSAGES)]
}

#[test]
fn install_survives_a_kill_of_the_receiver_and_of_the_sender() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new().set("mqtt.checkpoint_bytes", 1 << 20));
    let detours: Vec<_> = cluster.ids().map(|node| cluster.detour_api(node)).collect();
    cluster.launch();
    let mut devices = Devices::create(&cluster[1]);
    for role in [Role::Follower, Role::Leader] {
        let [leader, receiver, _] = cluster.by_role(Role::Leader);
        let topic = format!("{role:?}");
        let bulk = devices.root.connect(Version::V5, &topic).persistent(600);
        cluster[leader].connect_when_available(&bulk).0.subscribe(&[&topic]);
        cluster.kill(receiver);
        devices.publish(&cluster[leader], 20);
        let mut backend = devices.backend(&cluster[leader]);
        (0..MESSAGES).for_each(|n| backend.publish_burst([Publish::new(&topic, payload(n), 1)]));
        cluster.wait_log_purged(leader, PAYLOAD);

        let detour = &detours[usize::from(receiver) - 1];
        stall_transfer(&mut cluster, receiver, detour);
        let victim = if role == Role::Leader { leader } else { receiver };
        cluster.kill(victim);
        detour.open();
        cluster[victim].spawn();
        cluster.wait_ready();

        let ready = cluster[receiver].rest.get("/ready").text();
        assert!(!ready.contains("damage"), "{ready}");
        devices.check(&cluster[receiver]);
        let (mut client, _) = cluster[receiver].connect_when_available(&bulk);
        (0..MESSAGES).for_each(|n| assert!(client.message().payload == payload(n), "message {n} differs"));
    }
}

/// Starts the node, and waits until it has a part of a snapshot on disk. Its detour holds back the second half.
fn stall_transfer(cluster: &mut Cluster, node: u8, detour: &Detour) {
    let incoming = cluster[node].dir().join("data/sessions/raft/incoming");
    assert!(files(&incoming).is_empty(), "an earlier transfer left files behind");
    detour.close_after(BULK_BYTES / 2);
    cluster[node].spawn();
    eventually_within(4 * WAIT, "the node has a part of a snapshot", || files(&incoming).pop());
}
