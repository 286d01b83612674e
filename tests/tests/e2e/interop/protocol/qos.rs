//! QoS 1 and 2 exchanges and the Receive Maximum, also across connections.

use ciqadamq_tests::mqtt::{Packet, Publish, kind, packet, publish};
use ciqadamq_tests::{Broker, Client, Connect, Version};

use super::Case;

in_every_mode![
    pubrec_with_an_error_ends_the_exchange,
    pubcomp_for_a_qos_1_message_closes_the_connection,
    pubrel_for_an_unknown_identifier_gets_0x92,
    qos_2_message_resent_after_a_reconnect_is_delivered_once,
    resume_with_session_expiry_0_obeys_receive_maximum,
    exchanges_past_pubrec_do_not_widen_the_window,
    takeover_resends_in_order_with_the_same_identifiers,
    message_being_written_survives_a_broken_connection,
];

/// Returns a subscriber that acknowledges nothing by itself, after `count` numbered messages were published for it.
fn with_messages(case: &Case, connect: &Connect, count: u32, qos: u8) -> Client {
    let mut client = case.subscribed(connect);
    client.auto_ack = false;
    let messages = (0..count).map(|n| Publish::new(&case.topic, n.to_string(), qos));
    case.client(Version::V5, "sender").publish_burst(messages);
    client
}

/// Reads `count` numbered messages and returns their Packet Identifiers.
#[track_caller]
fn packet_ids(client: &mut Client, topic: &str, count: u32) -> Vec<u16> {
    (0..count).map(|n| client.expect(topic, &n.to_string()).packet_id.unwrap()).collect()
}

fn pubrec_with_an_error_ends_the_exchange(case: &Case) {
    let connect = case.login(Version::V5, "phone").persistent(600).receive_maximum(1);
    let mut phone = with_messages(case, &connect, 2, 2);
    let [high, low] = phone.expect(&case.topic, "0").packet_id.unwrap().to_be_bytes();
    phone.send(&packet(kind::PUBREC, 0, &[high, low, 0x80]));
    for next in [phone.packet(), case.open(&connect).packet()] {
        assert!(matches!(&next, Packet::Publish(message) if message.text() == "1"), "{next:?}");
    }
}

fn pubcomp_for_a_qos_1_message_closes_the_connection(case: &Case) {
    for version in Version::COMMON {
        let mut phone = with_messages(case, &case.login(version, "phone"), 1, 1);
        let id = phone.message().packet_id.unwrap();
        phone.ack(kind::PUBCOMP, id);
        assert!(!phone.ping(), "{version:?}");
        assert_eq!(phone.expect_closed(), version.pick(Some(0x82), None));
    }
}

fn pubrel_for_an_unknown_identifier_gets_0x92(case: &Case) {
    for version in Version::COMMON {
        let mut phone = case.client(version, "phone");
        phone.ack(kind::PUBREL, 7);
        assert_eq!(phone.expect_ack(kind::PUBCOMP, 7), version.pick(0x92, 0));
    }
}

fn qos_2_message_resent_after_a_reconnect_is_delivered_once(case: &Case) {
    let mut observer = case.observer();
    for version in Version::COMMON {
        let connect = case.login(version, &format!("{version:?}")).persistent(600);
        let send = |dup| {
            let mut sender = case.open(&connect);
            sender.send(&publish(version, &Publish { dup, ..Publish::new(&case.topic, "once", 2) }, 7));
            assert_eq!(sender.expect_ack(kind::PUBREC, 7), 0);
            sender
        };
        send(false).cut();
        let mut sender = send(true);
        sender.ack(kind::PUBREL, 7);
        assert_eq!(sender.expect_ack(kind::PUBCOMP, 7), 0);
        assert_eq!(case.received(&mut observer), ["once"]);
    }
}

/// Resumes with Session Expiry 0 and Receive Maximum 1, and checks that five messages arrive one at a time.
fn assert_one_at_a_time(case: &Case, past_pubrec: &[u16]) {
    let mut phone = case.open(&case.login(Version::V5, "phone").persistent(0).receive_maximum(1));
    phone.auto_ack = false;
    for id in past_pubrec {
        phone.expect_ack(kind::PUBREL, *id);
        phone.ack(kind::PUBCOMP, *id);
    }
    for n in 0..5 {
        let id = phone.expect(&case.topic, &n.to_string()).packet_id.unwrap();
        assert_eq!(phone.pending(), [], "message {n} is not acknowledged");
        phone.ack(kind::PUBACK, id);
    }
}

fn resume_with_session_expiry_0_obeys_receive_maximum(case: &Case) {
    let mut phone = with_messages(case, &case.login(Version::V5, "phone").persistent(600), 5, 1);
    packet_ids(&mut phone, &case.topic, 5);
    phone.disconnect();
    assert_one_at_a_time(case, &[]);
}

fn exchanges_past_pubrec_do_not_widen_the_window(case: &Case) {
    let mut phone = with_messages(case, &case.login(Version::V5, "phone").persistent(600), 5, 2);
    let ids = packet_ids(&mut phone, &case.topic, 5);
    for id in &ids {
        phone.ack(kind::PUBREC, *id);
        phone.expect_ack(kind::PUBREL, *id);
    }
    phone.disconnect();
    case.client(Version::V5, "backend").publish_burst((0..5).map(|n| Publish::new(&case.topic, n.to_string(), 1)));
    assert_one_at_a_time(case, &ids);
}

fn takeover_resends_in_order_with_the_same_identifiers(case: &Case) {
    let connect = case.login(Version::V5, "phone").persistent(600).receive_maximum(10);
    let mut old = with_messages(case, &connect, 20, 1);
    let sent = packet_ids(&mut old, &case.topic, 10);
    assert_eq!(packet_ids(&mut case.open(&connect), &case.topic, 20)[..10], sent);
    assert_eq!(old.expect_closed(), Some(0x8E));
}

fn message_being_written_survives_a_broken_connection(case: &Case) {
    let connect = case.login(Version::V5, "phone").persistent(600);
    let phone = case.subscribed(&connect);
    // More than the socket buffers hold, so a write is in progress when the connection is reset.
    case.client(Version::V5, "sender").publish_burst((0..40).map(|n| Publish::new(&case.topic, vec![n; 200_000], 1)));
    drop(phone);
    case.broker.rest.wait_offline(&case.client_id("phone"));
    let mut phone = case.open(&connect);
    for n in 0..40 {
        assert_eq!(phone.message().payload[0], n);
    }
}

#[test]
fn pubrec_out_of_order_is_stored_before_pubrel() {
    let mut broker = Broker::start_default();
    let root = broker.superuser("root");
    let case = Case { broker: &broker, root: &root, topic: "data".into() };
    let connect = case.login(Version::V5, "phone").persistent(600);
    let mut phone = with_messages(&case, &connect, 100, 2);
    let id = packet_ids(&mut phone, "data", 100)[70];
    phone.ack(kind::PUBREC, id);
    phone.expect_ack(kind::PUBREL, id);
    broker.kill9();
    broker.start_again();
    let (mut phone, _) = broker.connect(&connect).accepted();
    for n in (0..100).filter(|n| *n != 70) {
        phone.expect("data", &n.to_string());
    }
}
