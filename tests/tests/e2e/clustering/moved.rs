//! A client that changes nodes finds its queue and its open exchanges.

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind};
use ciqadamq_tests::{Cluster, Outcome, Version, WAIT, eventually};

const TOPIC: &str = "chat/ua/x";

fn is_pubrel(event: &Event, id: u16) -> bool {
    matches!(event, Event::Packet(Packet::Ack { kind: kind::PUBREL, id: of, .. }) if *of == id)
}

#[test]
fn a_session_that_moved_survives_a_crash_of_its_new_node() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    for version in Version::COMMON {
        let mut publisher = cluster[3].client(&root, Version::V5, "backend");
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = cluster[1].connect(&connect).accepted();
        assert_eq!(phone.try_subscribe(&[(TOPIC, 2)]), [2]);
        phone.auto_ack = false;
        // One message awaits only PUBCOMP, two are sent but unacknowledged, and twenty are queued.
        let mut sent = Vec::new();
        for n in 0..3 {
            publisher.publish_ok(TOPIC, &n.to_string(), if n == 2 { 1 } else { 2 });
            sent.push(phone.expect(TOPIC, &n.to_string()));
        }
        let owed = sent[0].packet_id.unwrap();
        phone.ack(kind::PUBREC, owed);
        let next = phone.next(WAIT);
        assert!(is_pubrel(&next, owed), "{next:?}");
        phone.cut();
        cluster[1].rest.wait_offline("phone");
        for n in 3..23 {
            publisher.publish_ok(TOPIC, &n.to_string(), 1 + (n % 2) as u8);
        }
        // Move to another node, and kill that node as soon as the client is connected.
        let (phone, connack) = cluster[2].connect(&connect).accepted();
        assert!(connack.session_present);
        cluster.kill(2);
        drop(phone);
        cluster[2].spawn();
        cluster.wait_ready();
        let (mut phone, connack) = cluster[2].connect(&connect).accepted();
        assert!(connack.session_present, "{version:?}");
        phone.auto_ack = false;
        let mut texts = Vec::new();
        let mut released = false;
        while texts.len() < 22 {
            match phone.next(WAIT) {
                Event::Packet(Packet::Publish(message)) => {
                    let of = &sent[(texts.len() + 1).min(2)];
                    if texts.len() < 2 {
                        assert_eq!((message.packet_id, message.dup), (of.packet_id, true), "{version:?}");
                    }
                    texts.push(message.text());
                    phone.ack(if message.qos == 2 { kind::PUBREC } else { kind::PUBACK }, message.packet_id.unwrap());
                }
                Event::Packet(Packet::Ack { kind: kind::PUBREL, id, .. }) => {
                    released |= id == owed;
                    phone.ack(kind::PUBCOMP, id);
                }
                other => panic!("{version:?}, after {texts:?}: {other:?}"),
            }
        }
        assert!(released, "the exchange that was past its PUBREC is not ended");
        let expected: Vec<String> = (1..23).map(|n| n.to_string()).collect();
        assert_eq!(texts, expected, "{version:?}");
        drop(phone);
        cluster[2].rest.delete("/api/v1/sessions/phone");
        cluster[2].rest.wait_gone("phone");
    }
}

#[test]
fn another_node_resends_a_killed_nodes_messages_with_the_same_packet_identifiers() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let mut publisher = cluster[3].client(&root, Version::V5, "backend");
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = cluster[1].connect(&connect).accepted();
    assert_eq!(phone.try_subscribe(&[(TOPIC, 2)]), [2]);
    phone.auto_ack = false;
    let texts = ["0", "1", "2"];
    texts.iter().for_each(|text| publisher.publish_ok(TOPIC, text, 2));
    let sent = texts.map(|text| phone.expect(TOPIC, text));
    cluster.kill(1);
    let (mut phone, connack) = cluster[2].connect_when_available(&connect);
    assert!(connack.session_present);
    for before in sent {
        let again = phone.message();
        assert_eq!((again.text(), again.packet_id, again.dup), (before.text(), before.packet_id, true));
    }
}

pub(crate) fn a_queue_that_overflowed_on_one_node_has_its_newest_in_order_on_another(cluster: &Cluster) {
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let mut publisher = cluster[3].client(&root, Version::V5, "backend");
    let connect = ua.connect(Version::V311, "phone").persistent(600);
    let (mut phone, _) = cluster[1].connect(&connect).accepted();
    phone.subscribe(&[TOPIC]);
    phone.disconnect();
    cluster[1].rest.wait_offline("phone");
    for chunk in (1..=1_500).collect::<Vec<_>>().chunks(100) {
        let ids: Vec<u16> =
            chunk.iter().map(|n| publisher.send_publish(&Publish::new(TOPIC, n.to_string(), 1))).collect();
        for id in ids {
            assert!(matches!(publisher.finish_publish(1, id), Outcome::Acked(0)));
        }
    }
    eventually("500 are counted as dropped", || {
        let dropped = |node| cluster[node].rest.metric("ciqadamq_messages_dropped_total", &["queue_full"]) as u32;
        (cluster.ids().map(dropped).sum::<u32>() == 500).then_some(())
    });
    let (mut phone, connack) = cluster[2].connect(&connect).accepted();
    assert!(connack.session_present);
    for n in 501..=1_500 {
        phone.expect(TOPIC, &n.to_string());
    }
    publisher.publish_ok(TOPIC, "end", 1);
    assert_eq!(phone.until(TOPIC, "end"), []);
}

#[test]
fn after_a_restart_of_all_nodes_a_client_resumes_its_session_on_any_of_them() {
    let mut cluster = Cluster::start_default();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let names: Vec<_> = (0..20).map(|n| format!("phone{n}")).collect();
    let connects: Vec<_> = names.iter().map(|name| ua.connect(Version::V5, name).persistent(600)).collect();
    for connect in &connects {
        let (mut phone, _) = cluster[2].connect(connect).accepted();
        assert_eq!(phone.try_subscribe(&[(TOPIC, 1)]), [1]);
        phone.disconnect();
    }
    for name in &names {
        cluster[2].rest.wait_offline(name);
    }
    let mut publisher = cluster[2].client(&root, Version::V5, "backend");
    for n in 0..3 {
        publisher.publish_ok(TOPIC, &n.to_string(), 1);
    }
    [1, 2, 3].into_iter().for_each(|node| cluster.kill(node));
    [1, 3, 2].into_iter().for_each(|node| cluster[node].spawn());
    // The clients connect as soon as a node accepts them, without waiting for the cluster. A restarted node must hold a
    // client until the sessions are restored.
    for (n, (name, connect)) in names.iter().zip(&connects).enumerate() {
        let (mut phone, connack) = cluster[[1, 3][n % 2]].connect_when_available(connect);
        assert!(connack.session_present, "{name}");
        for n in 0..3 {
            phone.expect(TOPIC, &n.to_string());
        }
    }
    cluster.wait_ready();
}
