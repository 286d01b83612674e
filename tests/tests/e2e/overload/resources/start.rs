//! A start needs little more memory than the node had before.

use std::time::Duration;

use ciqadamq_tests::mqtt::{self, Event, Packet, Publish};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cgroup, Cluster, Version, eventually_within};

use super::alarm::{run, status};

/// Longer than the allocator keeps freed memory, whose release can end an alarm.
const STANDSTILL: Duration = Duration::from_secs(2);
const USERS: usize = 100;
const DEVICES_PER_USER: usize = 8;

#[test]
fn a_single_node_does_not_read_its_whole_log_into_memory() {
    let mut node = Broker::start(with_long_log());
    let empty_kb = write_log(&node);
    node.kill9();
    node.start_again();
    assert_small_start(&node, empty_kb);
}

#[test]
fn a_cluster_node_does_not_read_its_whole_log_into_memory() {
    let mut cluster = Cluster::start_lean(2, |_| with_long_log());
    let empty_kb = write_log(&cluster[1]);
    cluster.ids().for_each(|node| cluster.kill(node));
    cluster.ids().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    cluster.nodes().iter().for_each(|node| assert_small_start(node, empty_kb));
}

fn with_long_log() -> BrokerOptions {
    BrokerOptions::new().set("limits.memory_bytes", "256MB")
}

/// Queues 55 MB, which is too little for a checkpoint. Returns the node's peak memory before that.
fn write_log(node: &Broker) -> u64 {
    let root = node.superuser("root");
    let (mut device, _) = node.connect_when_available(&root.connect(Version::V5, "device").persistent(600));
    device.subscribe(&["queue"]);
    device.disconnect();
    node.rest.wait_offline("device");
    let empty_kb = node.peak_kb().unwrap();
    let (mut backend, _) = node.connect_when_available(&root.connect(Version::V5, ""));
    (0..110).for_each(|_| backend.publish_burst(vec![Publish::new("queue", vec![1; 100_000], 1); 5]));
    empty_kb
}

#[track_caller]
fn assert_small_start(node: &Broker, empty_kb: u64) {
    let added_kb = node.peak_kb().unwrap().saturating_sub(empty_kb);
    println!("the start took {added_kb} kB more than an empty node");
    assert!(added_kb < 35_000, "the start took {added_kb} kB more than an empty node");
    assert_eq!(node.rest.delete("/api/v1/sessions/device/messages").status, 200);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_node_in_alarm_starts_again_and_can_be_purged() {
    let cgroup = Cgroup::with_memory(128 << 20);
    let options = BrokerOptions::new().cgroup(&cgroup).set("mqtt.max_mqueue_len", 30_000);
    // The worker's login must fit too, so the hashes have their default size.
    let mut node = Broker::start(options.set("auth.argon2.m_cost", 19_456));
    let root = node.superuser("root");
    let devices = (0..USERS * DEVICES_PER_USER).map(|number| (format!("device-{number}"), number % USERS));
    for (client_id, user) in devices.clone() {
        let (mut device, _) = node.connect(&root.connect(Version::V5, &client_id).persistent(3600)).accepted();
        device.subscribe(&[&format!("chat/{user}")]);
        device.disconnect();
    }

    // At the first alarm, much of the log has no checkpoint yet.
    let mut acknowledged = fill(&node, &root, Duration::from_millis(300));
    node.kill9();
    node.start_again();
    acknowledged += fill(&node, &root, 5 * STANDSTILL);
    println!("{acknowledged} messages; {}", status(&node));
    let refusal = run(&node, &["backup", "backup"]);
    assert!(refusal.contains("memory alarm"), "{refusal}");
    let used_bytes = |node: &Broker| node.rest.metric("ciqadamq_memory_used_bytes", &[]);
    let before = used_bytes(&node);
    node.restart();
    println!("used before and after the restart: {before} and {} bytes", used_bytes(&node));
    node.connect(&root.connect(Version::V5, "worker")).accepted();

    println!("{}", run(&node, &["store", "status", "--limit", "3"]));
    let purge = |client_id| node.rest.delete(&format!("/api/v1/sessions/{client_id}/messages")).json();
    let purged: u64 = devices.map(|(client_id, _)| purge(client_id)["purged"].as_u64().unwrap()).sum();
    assert!(purged as usize >= acknowledged * DEVICES_PER_USER, "{purged} of {acknowledged}");
    eventually_within(60 * STANDSTILL, "the problem ends", || (!status(&node).contains("memory")).then_some(()));
    node.client(&root, Version::V5, "backend").publish_ok("chat/0", "again", 1);
    assert_eq!(cgroup.kills(), 0);
}

/// Publishes short messages until the alarm has paused that for `pause`. Returns how many were acknowledged.
fn fill(node: &Broker, root: &Account, pause: Duration) -> usize {
    let (mut backend, _) = node.connect(&root.connect(Version::V5, "").keep_alive(0)).accepted();
    let mut acknowledged = 0;
    loop {
        let encode = |user| {
            let message = Publish::new(format!("chat/{user}"), "see you at the station", 1);
            mqtt::publish(Version::V5, &message, backend.packet_id())
        };
        let packets: Vec<_> = (0..USERS).flat_map(encode).collect();
        backend.send(&packets);
        let sent = acknowledged + USERS;
        while acknowledged < sent {
            match backend.next(pause) {
                Event::Packet(Packet::Ack { code: 0, .. }) => acknowledged += 1,
                Event::Timeout if node.rest.has_memory_alarm() => return acknowledged,
                Event::Timeout => {}
                other => panic!("after {acknowledged} messages: {other:?}"),
            }
        }
    }
}
