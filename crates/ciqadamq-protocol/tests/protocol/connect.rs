//! CONNECT, CONNACK, Keep Alive and DISCONNECT.

use std::num::NonZeroU32;

use bytes::BytesMut;
use ciqadamq_protocol::*;
use tokio_util::codec::Decoder;

use crate::client::*;

fn decode(words: &str) -> (Connect, bool) {
    match send(&mut Connection::new(CONFIG), words) {
        Ok(Event::Connect { connect, bridge }) => (connect, bridge),
        other => panic!("{words}: {other:?}"),
    }
}

fn reference<D: Decoder<Error: std::fmt::Debug>>(mut codec: D, bytes: &[u8]) -> D::Item {
    codec.decode(&mut BytesMut::from(bytes)).unwrap().unwrap()
}

#[test]
fn every_connect_field_matches_rmqtt_codec() {
    for words in [
        "10 'MQIsdp' 03 ee 0102 'c' 'will' 'bye' 'user' 'secret'",
        "10 'MQTT' 04 d4 0102 'c' 'will' 'bye' 'user' 0002ff00",
        "10 'MQTT' 04 02 0000 ''",
        "10 'MQTT' 05 42 0000 [] 'c' 'secret'",
        "10 'MQTT' 05 f4 0102 [11 00000009 21 0008 27 00000700 22 0006 19 01 17 00 26 'a' 'b'] 'c' \
         [18 00000005 01 01 02 00000004 03 'type' 08 'reply' 09 'data' 26 'x' 'y'] 'will' 'bye' 'user' 'secret'",
    ] {
        let (connect, bridge) = decode(words);
        assert!(!bridge && !format!("{connect:?}").contains("secret"));
        match connect {
            Connect::V3(ours) => {
                assert_eq!(v3::Packet::Connect(ours), reference(v3::Codec::default(), &packet(words)).0)
            }
            Connect::V5(ours) => {
                assert_eq!(v5::Packet::Connect(ours), reference(v5::Codec::default(), &packet(words)).0)
            }
        }
    }
}

#[test]
fn a_bridge_level_is_reported_and_normalised() {
    assert_eq!(decode("10 'MQTT' 84 00 0000 'c'"), (decode("10 'MQTT' 04 00 0000 'c'").0, true));
    assert_eq!(decode("10 'MQIsdp' 83 00 0000 'c'"), (decode("10 'MQIsdp' 03 00 0000 'c'").0, true));
}

#[test]
fn v31_may_omit_announced_credentials() {
    assert_eq!(decode("10 'MQIsdp' 03 c2 0000 'c'"), decode("10 'MQIsdp' 03 02 0000 'c'"));
}

#[test]
fn v5_allows_an_empty_client_id_without_clean_start_and_a_will_expiry_of_0() {
    let (Connect::V5(connect), _) = decode("10 'MQTT' 05 04 0000 [] '' [02 00000000] 't' ''") else { panic!() };
    assert!(connect.client_id.is_empty() && !connect.clean_start);
    assert_eq!(connect.last_will.unwrap().message_expiry_interval, NonZeroU32::new(1));
}

/// MQTT-3.1.4-6, MQTT-3.2.0-1, MQTT-3.2.0-2
#[test]
fn packets_behind_connect_wait_for_accept_and_are_dropped_by_a_refusal() {
    for (accepted, next, response) in [(true, Some(Event::Ping), "20 0100"), (false, None, "20 0005")] {
        let mut connection = Connection::new(CONFIG);
        feed(&mut connection, &[connect(V311, ""), packet("c0")].concat()).unwrap().unwrap();
        assert_eq!(connection.poll_event(), Ok(None));
        connection.pong();
        if !accepted {
            connection.close(code::NOT_AUTHORIZED);
        }
        connection.accept(Accept { session_present: true, ..ACCEPT }, 0);
        connection.accept(ACCEPT, 0);
        assert_eq!((connection.poll_event(), take(&mut connection)), (Ok(next), packet(response)));
    }
}

#[test]
fn connack_states_the_limits_of_the_server() {
    // The identifier lengths cross the point at which the length fields grow to two bytes.
    for len in 90..130 {
        let assigned_client_id = Some(ByteString::from("x".repeat(len)));
        let expected = v5::ConnectAck {
            session_present: true,
            session_expiry_interval_secs: Some(7),
            receive_max: id(3),
            max_packet_size: Some(1024),
            assigned_client_id: assigned_client_id.clone(),
            topic_alias_max: 2,
            retain_available: false,
            shared_subscription_available: false,
            server_keepalive_sec: Some(3),
            ..Default::default()
        };
        let mut connection = logging_in(CONFIG, V5, "21 0001");
        let accept = Accept {
            session_present: true,
            assigned_client_id,
            session_expiry_secs: 7,
            retain_available: false,
            shared_available: false,
        };
        connection.accept(accept, 0);
        assert_eq!(reference(v5::Codec::default(), connection.output()).0, v5::Packet::ConnectAck(expected.into()));
    }
}

#[test]
fn connack_depends_on_the_request() {
    for (rule, properties, response) in [
        ("no session expiry", "", "20 0000 [21 0003 27 00000400 22 0002 13 0003]"),
        ("§3.2.2.3.2 expiry reduced to 0", "11 00000009", "20 0000 [11 00000000 21 0003 27 00000400 22 0002 13 0003]"),
        ("MQTT-3.1.2-24 only the limits fit", "27 0000000d", "20 0000 [21 0003 27 00000400]"),
        ("MQTT-3.1.2-24 the limits do not fit", "27 0000000c", "20 0083 []"),
    ] {
        let mut connection = logging_in(CONFIG, V5, properties);
        connection.accept(ACCEPT, 0);
        if let Err(violation) = connection.poll_event() {
            connection.close(violation.code);
        }
        assert_eq!(connection.output(), packet(response), "{rule}");
    }
}

/// MQTT-3.2.2-6, MQTT-3.2.2-8
#[test]
fn a_refusal_uses_a_code_of_the_clients_version() {
    for (code, v3, v5) in [
        (0x84, 1, 0x84),
        (0x85, 2, 0x85),
        (0x80, 3, 0x80),
        (0x88, 3, 0x88),
        (0x89, 3, 0x89),
        (0x97, 3, 0x97),
        (0x86, 4, 0x86),
        (0x87, 5, 0x87),
        (0x8B, 3, 0x88),
        (0x8E, 3, 0x80),
        (0x00, 3, 0x80),
    ] {
        for (level, body) in [(V311, &[0, v3][..]), (V5, &[0, v5, 0])] {
            let mut connection = logging_in(CONFIG, level, "");
            connection.close(code);
            assert_eq!(connection.output(), frame(0x20, body), "{code:#x}");
        }
    }
}

/// MQTT-3.1.2-22
#[test]
fn keep_alive_restarts_only_at_a_complete_packet_or_a_touch() {
    for level in LEVELS {
        let mut connection = logging_in(CONFIG, level, "");
        assert_eq!(connection.keep_alive_deadline(), None);
        connection.accept(ACCEPT, 100);
        connection.receive(&hex("c0"), 1000);
        assert_eq!((connection.poll_event(), connection.keep_alive_deadline()), (Ok(None), Some(4600)));
        connection.receive(&hex("00 c000"), 2000);
        assert_eq!((connection.poll_event(), connection.keep_alive_deadline()), (Ok(Some(Event::Ping)), Some(6500)));
        connection.touch(3000);
        assert_eq!((connection.poll_event(), connection.keep_alive_deadline()), (Ok(Some(Event::Ping)), Some(7500)));
    }
}

#[test]
fn keep_alive_0_has_no_deadline() {
    let mut connection = Connection::new(CONFIG);
    send(&mut connection, "10 'MQTT' 04 02 0000 'c'").unwrap();
    connection.accept(ACCEPT, 0);
    assert_eq!(connection.keep_alive_deadline(), None);
}

/// MQTT-3.1.2-8, MQTT-3.14.4-3
#[test]
fn only_a_normal_disconnect_discards_the_will() {
    for (level, words, will) in [
        (V311, "e0", false),
        (V5, "e0", false),
        (V5, "e0 00 [11 00000000]", false),
        (V5, "e0 04", true),
        (V5, "e0 80 []", true),
    ] {
        let Ok(Event::Disconnect { packet, publish_will }) = send(&mut open(level), words) else { panic!("{words}") };
        assert_eq!((packet.is_some(), publish_will), (level == V5, will), "{words}");
    }
}

#[test]
fn disconnect_may_change_a_session_expiry_that_connect_set() {
    let words = "e0 00 [11 00000009 1f 'bye' 26 'a' 'b']";
    let v5::Packet::Disconnect(expected) = reference(v5::Codec::default(), &packet(words)).0 else { panic!() };
    let event = send(&mut open_with(CONFIG, V5, "11 00000001"), words);
    assert_eq!(event, Ok(Event::Disconnect { packet: Some(expected.into()), publish_will: false }));
}

/// MQTT-3.14.4-1
#[test]
fn acknowledgements_are_sent_until_close() {
    for (last, response) in [("e0", "40020001"), ("00", "40020001 e0028100")] {
        let mut connection = open(V5);
        let message = published(&mut connection, &["32 't' 0001 []", last, "c0"].map(packet).concat());
        assert!(matches!(connection.poll_event(), Ok(Some(Event::Disconnect { .. })) | Err(_)));
        assert_eq!(connection.poll_event(), Ok(None));
        connection.acknowledge(id(1), QoS::AtLeastOnce, 0);
        connection.close(0x81);
        connection.acknowledge(id(2), QoS::AtLeastOnce, 0);
        connection.release(id(1));
        connection.publish(outgoing(&message, 0, 0)).unwrap();
        assert_eq!(connection.output(), hex(response));
    }
}
