//! A client sends a QoS 2 message again on another node, because its PUBREC was lost: it is delivered once.

use ciqadamq_tests::mqtt::{Connect, Publish};
use ciqadamq_tests::{Account, Client, Cluster, Version};

const TOPIC: &str = "chatsync";

/// Connects one persistent subscriber to each node.
fn readers(cluster: &Cluster, root: &Account) -> Vec<Client> {
    cluster
        .ids()
        .map(|n| {
            let connect = root.connect(Version::V5, &format!("reader{n}")).persistent(600);
            let (mut reader, _) = cluster[n].connect_when_available(&connect);
            assert_eq!(reader.try_subscribe(&[(TOPIC, 2)]), [2]);
            reader
        })
        .collect()
}

/// Publishes an end marker, and checks that each reader gets exactly the `expected` messages before it.
#[track_caller]
fn all_get(cluster: &Cluster, root: &Account, readers: &mut [Client], version: Version, expected: &[&str]) {
    let mut publisher = cluster[1].client(root, Version::V5, "ends");
    for (n, reader) in readers.iter_mut().enumerate() {
        let end = format!("end {version:?} {n}");
        publisher.publish_ok(TOPIC, &end, 2);
        let seen: Vec<_> = reader.until(TOPIC, &end).iter().map(|message| message.text()).collect();
        let seen: Vec<_> = seen.iter().map(String::as_str).filter(|text| text.parse::<u16>().is_ok()).collect();
        assert_eq!(seen, expected, "reader {n}");
    }
}

fn again(connect: &Connect, cluster: &Cluster, node: u8, ids: std::ops::Range<u16>) -> Client {
    let (mut phone, connack) = cluster[node].connect(connect).accepted();
    assert!(connack.session_present);
    for id in ids {
        phone.publish_and_hold(&Publish { dup: true, ..message(id) }, id);
    }
    phone
}

fn message(id: u16) -> Publish {
    Publish::new(TOPIC, id.to_string(), 2)
}

pub(crate) fn a_qos_2_message_sent_again_on_another_node_is_delivered_once(cluster: &Cluster) {
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let mut readers = readers(cluster, &root);
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = cluster[1].connect(&connect).accepted();
        (1..4).for_each(|id| phone.publish_and_hold(&message(id), id));
        // The client moves to node 2 while it is still connected, to node 3 after it has gone offline, and back to node
        // 1.
        let moved = again(&connect, cluster, 2, 1..4);
        drop(phone);
        moved.cut();
        cluster[2].rest.wait_offline("phone");
        again(&connect, cluster, 3, 1..4).cut();
        let mut phone = again(&connect, cluster, 1, 1..4);
        (1..4).for_each(|id| phone.release(id));
        // A released packet identifier can be reused.
        phone.publish_and_hold(&message(1), 1);
        phone.release(1);
        all_get(cluster, &root, &mut readers, version, &["1", "2", "3", "1"]);
        phone.disconnect();
        cluster[1].rest.delete("/api/v1/sessions/phone");
        cluster[1].rest.wait_gone("phone");
    }
}

#[test]
fn a_qos_2_message_resent_on_another_node_after_a_crash_reaches_every_subscriber_once() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    for version in Version::COMMON {
        // These connections acknowledge nothing.
        let _readers = readers(&cluster, &root);
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = cluster[1].connect(&connect).accepted();
        phone.publish_and_hold(&message(1), 1);
        // Only two nodes have the second message.
        cluster.stop(3);
        phone.publish_and_hold(&message(2), 2);
        cluster.kill(1);
        drop(phone);
        cluster.resume(3);
        cluster[1].spawn();
        cluster.wait_ready();
        // A node that was marked down has closed its connections.
        let mut readers = readers(&cluster, &root);
        let mut phone = again(&connect, &cluster, 2, 1..3);
        (1..3).for_each(|id| phone.release(id));
        all_get(&cluster, &root, &mut readers, version, &["1", "2"]);
        for node in cluster.ids() {
            assert_eq!(cluster[node].rest.delete(&format!("/api/v1/sessions/reader{node}")).status, 204);
        }
        phone.disconnect();
        cluster[2].rest.delete("/api/v1/sessions/phone");
        cluster[2].rest.wait_gone("phone");
    }
}
