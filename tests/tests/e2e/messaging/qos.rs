//! Quality of service: levels, duplicates, bursts, order.

use std::thread;

use ciqadamq_tests::mqtt::{Event, Packet, Publish, kind, packet, publish};
use ciqadamq_tests::{Broker, Client, Link, Version, WAIT};

#[test]
fn the_lower_of_both_levels_is_delivered() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        for subscribed in 0..=2 {
            let mut phone = broker.client(&ua, version, "phone");
            assert_eq!(phone.try_subscribe(&[("chat/ua/x", subscribed)]), [subscribed]);
            for published in 0..=2 {
                let text = format!("{subscribed} {published}");
                watcher.client().publish_ok("chat/ua/x", &text, published);
                let message = phone.expect("chat/ua/x", &text);
                assert_eq!(message.qos, subscribed.min(published));
                assert!(!message.dup && !message.retain);
            }
        }
    }
}

#[test]
fn a_session_goes_on_when_its_client_never_completes_one_exchange() {
    const PACKET_IDS: usize = 49_151;
    const BURST: usize = 1000;
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let login = root.connect(Version::V5, "phone").persistent(600).keep_alive(0);
    let mut backend = broker.client(&root, Version::V5, "backend");
    let mut phone = broker.connect(&login).accepted().0;
    phone.auto_ack = false;
    assert_eq!(phone.try_subscribe(&[("inbox", 2)]), [2]);
    backend.publish_ok("inbox", "old", 2);
    let held = phone.expect("inbox", "old").packet_id.unwrap();
    phone.ack(kind::PUBREC, held);
    phone.expect_ack(kind::PUBREL, held);
    phone.cut();

    let mut phone = broker.connect(&login).accepted().0;
    phone.expect_ack(kind::PUBREL, held);
    for _ in 0..PACKET_IDS.div_ceil(BURST) {
        backend.publish_burst(vec![Publish::new("inbox", "", 1); BURST]);
        (0..BURST).for_each(|_| assert_ne!(phone.message().packet_id, Some(held)));
    }
}

#[test]
fn a_qos_2_message_sent_twice_is_delivered_once() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "phone");
        let message = Publish::new("chatsync", "once", 2);
        phone.send(&publish(version, &message, 9));
        assert!(matches!(phone.next(WAIT), Event::Packet(Packet::Ack { kind: kind::PUBREC, id: 9, .. })));
        phone.send(&publish(version, &Publish { dup: true, ..message }, 9));
        assert!(matches!(phone.next(WAIT), Event::Packet(Packet::Ack { kind: kind::PUBREC, id: 9, .. })));
        phone.send(&packet(kind::PUBREL, 2, &9_u16.to_be_bytes()));
        assert!(matches!(phone.next(WAIT), Event::Packet(Packet::Ack { kind: kind::PUBCOMP, id: 9, .. })));
        phone.publish_ok("chatsync", "next", 2);
        let seen: Vec<String> = watcher.seen().into_iter().map(|(_, text)| text).collect();
        assert_eq!(seen, ["once", "next"]);
    }
}

#[test]
fn unacknowledged_messages_are_sent_again() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.subscribe(&["chat/ua/x"]);
        phone.auto_ack = false;
        watcher.publish("chat/ua/x", "unacknowledged");
        phone.expect("chat/ua/x", "unacknowledged");
        phone.cut();
        broker.rest.wait_offline("phone");
        let (mut phone, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present);
        assert!(phone.expect("chat/ua/x", "unacknowledged").dup);
        phone.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

#[test]
fn an_offline_client_gets_all_messages_in_order_when_it_reconnects() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let connect = ua.connect(version, "phone").persistent(600);
        let (mut phone, _) = broker.connect(&connect).accepted();
        assert_eq!(phone.try_subscribe(&[("chat/ua/x", 2)]), [2]);
        phone.disconnect();
        broker.rest.wait_offline("phone");
        for i in 0..50_u8 {
            watcher.client().publish_ok("chat/ua/x", &i.to_string(), 1 + i % 2);
        }
        let (mut phone, _) = broker.connect(&connect).accepted();
        for i in 0..50 {
            phone.expect("chat/ua/x", &i.to_string());
        }
        phone.disconnect();
        broker.rest.delete("/api/v1/sessions/phone");
        broker.rest.wait_gone("phone");
    }
}

/// One client publishes as fast as it can to readers of each kind.
fn burst(qos: u8, count: u32) {
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut readers: Vec<Client> = Vec::new();
    for version in Version::COMMON {
        for link in Link::both() {
            let id = format!("reader{}", readers.len());
            let connect = ciqadamq_tests::Connect::new(version, link, &id).login(&ua.username, &ua.password);
            let (mut reader, _) = broker.connect(&connect).accepted();
            assert_eq!(reader.try_subscribe(&[("chat/ua/x", qos)]), [qos]);
            readers.push(reader);
        }
    }
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    thread::scope(|scope| {
        for mut reader in readers {
            scope.spawn(move || {
                for i in 0..count {
                    reader.expect("chat/ua/x", &i.to_string());
                }
            });
        }
        // Keep at most 200 messages in flight, because real clients have such a limit too.
        for chunk in (0..count).collect::<Vec<_>>().chunks(200) {
            let ids: Vec<u16> =
                chunk.iter().map(|i| publisher.send_publish(&Publish::new("chat/ua/x", i.to_string(), qos))).collect();
            match qos {
                0 => assert!(publisher.ping()),
                _ => finish(&mut publisher, qos, &ids),
            }
        }
    });
    // Count only `queue_full`: messages in transit when a reader leaves are also dropped, with another reason.
    let dropped = broker.rest.metric("ciqadamq_messages_dropped_total", &["queue_full"]);
    assert!(dropped < 0.5, "{dropped} dropped");
}

/// Completes the acknowledgement flows of several messages.
fn finish(publisher: &mut Client, qos: u8, ids: &[u16]) {
    let mut open = ids.len();
    while open > 0 {
        match publisher.next(WAIT) {
            Event::Packet(Packet::Ack { kind: kind::PUBACK | kind::PUBCOMP, .. }) => open -= 1,
            Event::Packet(Packet::Ack { kind: kind::PUBREC, id, .. }) if qos == 2 => publisher.ack(kind::PUBREL, id),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_burst_at_qos_0_arrives_whole_and_in_order() {
    burst(0, 3_000);
}

#[test]
fn a_burst_at_qos_1_arrives_whole_and_in_order() {
    burst(1, 3_000);
}

#[test]
fn a_burst_at_qos_2_arrives_whole_and_in_order() {
    burst(2, 1_500);
}

/// A small QoS 0 message is encoded at once, a large one is queued, and a QoS 1 message may go through the log.
#[test]
fn messages_of_mixed_sizes_and_levels_keep_their_order() {
    const COUNT: usize = 600;
    let broker = Broker::start_default();
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let logins = [ua.connect(Version::V5, "clean"), ua.connect(Version::V5, "persistent").persistent(600)];
    let readers = logins.map(|login| {
        let (mut reader, _) = broker.connect(&login).accepted();
        assert_eq!(reader.try_subscribe(&[("chat/ua/x", 1)]), [1]);
        reader
    });
    let text = |i: usize| format!("{i} {}", "x".repeat(if i % 7 == 3 { 5000 } else { 50 }));
    let mut publisher = broker.client(&root, Version::V5, "publisher");
    thread::scope(|scope| {
        for mut reader in readers {
            scope.spawn(move || (0..COUNT).for_each(|i| drop(reader.expect("chat/ua/x", &text(i)))));
        }
        for first in (0..COUNT).step_by(20) {
            let message = |i: usize| Publish::new("chat/ua/x", text(i), u8::from(i % 20 == 12));
            let ids: Vec<u16> = (first..first + 20).map(|i| publisher.send_publish(&message(i))).collect();
            finish(&mut publisher, 1, &ids[12..=12]);
            // A QoS 1 message may overtake a QoS 0 message for a persistent session that still waits for an earlier commit.
            assert!(publisher.ping());
        }
    });
}

#[test]
fn many_publishers_keep_their_own_order() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let ua = broker.user("ua");
    let mut reader = broker.client(&root, Version::V5, "reader");
    reader.subscribe(&["chatsync"]);
    thread::scope(|scope| {
        for n in 0..5 {
            let mut device = broker.client(&ua, Version::COMMON[n % 2], &format!("device{n}"));
            scope.spawn(move || {
                for i in 0..200 {
                    device.publish_ok("chatsync", &format!("{n} {i}"), 1);
                }
            });
        }
        let mut next = [0; 5];
        for _ in 0..1_000 {
            let text = reader.message().text();
            let (n, i) = text.split_once(' ').unwrap();
            let n: usize = n.parse().unwrap();
            assert_eq!(i.parse::<u32>().unwrap(), next[n], "device {n}");
            next[n] += 1;
        }
    });
}
