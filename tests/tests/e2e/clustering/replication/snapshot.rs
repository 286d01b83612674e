//! A crash interrupts the transfer of a session snapshot. The user store's own tests cover its raft group.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{BrokerOptions, Cluster, Role, Signal, Version, WAIT};

use super::devices::Devices;
use super::files;

/// Together 16 MiB, so that the transfer has many parts.
const MESSAGES: u8 = 64;

fn payload(number: u8) -> Vec<u8> {
    vec![number; 256 << 10]
}

#[test]
fn install_survives_a_kill_of_the_receiver_and_of_the_sender() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().set("mqtt.checkpoint_bytes", 1 << 20));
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

        pause_during_install(&mut cluster, receiver);
        let victim = if role == Role::Leader { leader } else { receiver };
        cluster.kill(victim);
        cluster.resume_if_stopped(receiver);
        cluster[victim].spawn();
        cluster.wait_ready();

        let ready = cluster[receiver].rest.get("/ready").text();
        assert!(!ready.contains("damage"), "{ready}");
        devices.check(&cluster[receiver]);
        let (mut client, _) = cluster[receiver].connect_when_available(&bulk);
        (0..MESSAGES).for_each(|n| assert!(client.message().payload == payload(n), "message {n} differs"));
    }
}

/// Starts the node and lets it run in short steps, until it has a part of a snapshot on disk.
fn pause_during_install(cluster: &mut Cluster, node: u8) {
    let incoming = cluster[node].dir().join("data/sessions/raft/incoming");
    assert!(files(&incoming).is_empty(), "an earlier transfer left files behind");
    cluster[node].spawn();
    let deadline = Instant::now() + 4 * WAIT;
    loop {
        cluster[node].signal(Signal::Stop);
        if !files(&incoming).is_empty() {
            return;
        }
        cluster[node].signal(Signal::Continue);
        assert!(Instant::now() < deadline, "node {node} received no snapshot");
        thread::sleep(Duration::from_millis(5));
    }
}
