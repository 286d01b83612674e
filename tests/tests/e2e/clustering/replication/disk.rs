//! A full or damaged session disk affects only its own node.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Outcome, Role, SmallDisk, Version, WAIT, eventually_within};

use super::devices::{Devices, PAYLOAD};
use super::files;
use super::node_loss::survives;

#[test]
fn a_full_disk_is_reported_and_the_node_recovers() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    let disks = [1, 2, 3].map(|node| SmallDisk::mount(&cluster[node], "sessions"));
    cluster.ids().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    let mut devices = Devices::create(&cluster[1]);
    for role in Role::BOTH {
        let [victim, second, third] = cluster.by_role(role);
        let online = devices.load(&cluster[victim]);
        let mut backend = devices.backend(&cluster[second]);
        let disk = &disks[usize::from(victim) - 1];
        disk.fill_but(1 << 20);
        eventually_within(4 * WAIT, "the node with the full disk is unready", || {
            backend.publish_burst([Publish::new("filler", vec![1; 256 << 10], 1).retained()]);
            (!cluster[victim].is_ready()).then_some(())
        });
        cluster.wait_why(victim, "session-store: the disk of the session store is full");
        for mut device in online {
            device.auto_ack = false;
            device.expect_closed();
        }
        devices.check(&cluster[third]);
        devices.publish(&cluster[second], 10);
        disk.empty();
        cluster.wait_ready();
        devices.check(&cluster[victim]);
    }
}

#[test]
fn a_purge_frees_a_cluster_whose_disks_are_all_below_their_reserve() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new().set("mqtt.checkpoint_bytes", 1 << 20));
    let disks = [1, 2, 3].map(|node| SmallDisk::mount_with(&cluster[node], "sessions", SmallDisk::SIZE_FOR_PURGE));
    cluster.ids().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    let root = cluster[1].superuser("root");
    let (mut device, _) = cluster[1].connect_when_available(&root.connect(Version::V5, "device").persistent(600));
    device.subscribe(&["queue"]);
    device.disconnect();
    cluster[1].rest.wait_offline("device");
    let backend = |node: &Broker| node.connect_when_available(&root.connect(Version::V5, "")).0;
    let message = Publish::new("queue", vec![1; 500_000], 1);
    let mut publisher = backend(&cluster[1]);
    (0..80).for_each(|_| publisher.publish_burst([message.clone()]));
    disks.iter().for_each(|disk| disk.wait_for_checkpoint(80 * 500_000));

    disks[..2].iter().for_each(|disk| disk.fill_but(44 << 20));
    cluster.wait_why(3, "too few other nodes have free space");
    assert_eq!(backend(&cluster[3]).publish(&message), Outcome::Acked(0x97));
    disks[2].fill_but(44 << 20);
    cluster.wait_why(3, "less than 64 MiB is free");
    cluster.wait_ready();

    assert_eq!(cluster[1].rest.delete("/api/v1/sessions/device/messages").json()["purged"], 80);
    for node in cluster.nodes() {
        let is_writable = || node.rest.metric("ciqadamq_session_store_writable", &[]) == 1.0;
        eventually_within(4 * WAIT, "the disk has space", || is_writable().then_some(()));
    }
    backend(&cluster[2]).publish_burst([message]);
}

/// The later messages fit the disk only in place of the purged ones.
#[test]
fn a_purge_frees_the_node_with_the_smaller_disk() {
    const MESSAGE_BYTES: usize = 500_000;
    const LATER: u8 = 20;
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new().set("mqtt.checkpoint_bytes", 1 << 20));
    let _disk = SmallDisk::mount_with(&cluster[3], "sessions", "size=96m");
    cluster.ids().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    let root = cluster[1].superuser("root");
    let session = |name| root.connect(Version::V5, name).persistent(600);
    for name in ["purged", "kept"] {
        let (mut device, _) = cluster[1].connect_when_available(&session(name));
        device.subscribe(&[name]);
        device.disconnect();
        cluster[1].rest.wait_offline(name);
    }
    let (mut backend, _) = cluster[1].connect_when_available(&root.connect(Version::V5, "").keep_alive(600));
    (0..80).for_each(|_| backend.publish_burst([Publish::new("purged", vec![0; MESSAGE_BYTES], 1)]));
    (0..LATER).for_each(|number| backend.publish_burst([Publish::new("kept", vec![number; MESSAGE_BYTES], 1)]));
    cluster.wait_why(3, "less than 64 MiB is free");

    assert_eq!(cluster[1].rest.delete("/api/v1/sessions/purged/messages").json()["purged"], 80);
    eventually_within(12 * WAIT, "the node has space and has caught up", || {
        let disk_bytes = cluster[3].rest.metric("ciqadamq_session_store_disk_bytes", &[]);
        (disk_bytes < 20e6 && cluster[3].is_ready()).then_some(())
    });
    let (mut device, _) = cluster[3].connect_when_available(&session("kept"));
    (0..LATER).for_each(|number| assert!(device.message().payload == vec![number; MESSAGE_BYTES]));
}

/// Node 3 has free space, but cannot vote before the other two have committed its new store.
#[test]
fn a_node_uses_its_reserve_while_another_copies_the_store() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    let disk = SmallDisk::mount(&cluster[2], "sessions");
    cluster.ids().for_each(|node| cluster[node].spawn());
    cluster.wait_ready();
    let mut devices = Devices::create(&cluster[1]);
    devices.publish(&cluster[1], 10);
    disk.fill_but(44 << 20);
    cluster.wait_why(2, "this node does not follow the session log");

    // A paused node 1 cannot add the new store before node 2 has seen it.
    cluster.stop(1);
    cluster.kill(3);
    fs::remove_dir_all(cluster[3].dir().join("data/sessions")).unwrap();
    cluster[3].spawn();
    cluster.wait_why(3, "sessions");
    cluster.resume(1);

    eventually_within(6 * WAIT, "the nodes with space take messages", || {
        let is_writable = |node: &Broker| node.rest.metric("ciqadamq_session_store_writable", &[]) == 1.0;
        [1, 3].into_iter().all(|node| cluster[node].is_ready() && is_writable(&cluster[node])).then_some(())
    });
    devices.publish(&cluster[1], 10);
    devices.check(&cluster[3]);
    cluster.wait_why(2, "this node does not follow the session log");
}

#[test]
fn damaged_log_is_set_aside_and_the_node_rejoins() {
    survives(
        |cluster, [victim, ..]| {
            // A login follows the messages in the log, so that their damage cannot pass for a torn write.
            cluster[victim]
                .client(&cluster[victim].user(&ciqadamq_tests::random_token()), ciqadamq_tests::mqtt::Version::V5, "")
                .disconnect();
            cluster.kill(victim);
            let mut damaged = false;
            for path in files(&cluster[victim].dir().join("data/sessions/raft/log")) {
                let mut bytes = fs::read(&path).unwrap();
                if let Some(at) = bytes.windows(PAYLOAD.len()).position(|window| window == PAYLOAD.as_bytes()) {
                    bytes[at] ^= 1;
                    fs::write(path, bytes).unwrap();
                    damaged = true;
                }
            }
            assert!(damaged, "the log contains no message");
        },
        |cluster, [victim, ..]| {
            cluster[victim].start_again();
            cluster.wait_why(victim, "session-store-damage");
            let kept = files(&cluster[victim].dir().join("data/sessions"));
            assert!(kept.iter().any(|path| path.to_string_lossy().contains("raft.corrupt-")), "{kept:?}");
        },
    );
}
