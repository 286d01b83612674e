//! Clients that set flags without a meaning, the edge of the packet size, and the reason for each refused CONNECT.

use ciqadamq_tests::mqtt::reason::NO_MATCHING_SUBSCRIBERS;
use ciqadamq_tests::mqtt::{Answer, Publish, kind, packet, publish};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Outcome, Version, eventually};

/// User name, password and Clean Session, with Will QoS 1 and no Will.
const STRAY_WILL_QOS: u8 = 0xCA;

#[test]
fn mqtt_31_may_set_unused_flags() {
    let broker = Broker::start_default();
    let ua = broker.user("ua");
    let mut watcher = broker.watch();
    for link in Link::both() {
        let connect = Connect { link, flags: Some(STRAY_WILL_QOS | 0x21), ..ua.connect(Version::V31, "phone") };
        let mut phone = Client::open(&connect, broker.addr(&connect.link)).unwrap();
        let mut bytes = connect.encode();
        bytes[0] |= 0x02;
        phone.send(&bytes);
        let (mut phone, _) = phone.connack().accepted();
        let mut duplicate = publish(Version::V31, &Publish::new("updates", "hello", 0), 0);
        duplicate[0] |= 0x08;
        phone.send(&duplicate);
        watcher.expect("updates", "hello");
        phone.send(&packet(kind::DISCONNECT, 0x02, &[]));
        phone.expect_closed();
    }
    assert_eq!(broker.rest.metric("ciqadamq_protocol_violations_total", &[]), 0.0);
}

#[test]
fn mqtt_311_may_set_unused_flags_only_in_rabbitmq_mode() {
    for is_compatible in [false, true] {
        let broker = Broker::start(BrokerOptions::new().set("rabbitmq.compatible", is_compatible));
        let ua = broker.user("ua");
        let connect =
            |version| broker.connect(&Connect { flags: Some(STRAY_WILL_QOS), ..ua.connect(version, "phone") });
        assert_eq!(connect(Version::V311).is_accepted(), is_compatible);
        assert_eq!(connect(Version::V5).refused(), 0x81);
    }
}

#[test]
fn an_mqtt_5_packet_may_have_the_announced_size_and_no_byte_more() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_packet_size", 2048));
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    let of_size = |size: usize| {
        let overhead = publish(Version::V5, &Publish::new("updates", [0; 1000], 1), 1).len() - 1000;
        Publish::new("updates", vec![0; size - overhead], 1)
    };
    assert_eq!(phone.publish(&of_size(2048)), Outcome::Acked(NO_MATCHING_SUBSCRIBERS));
    assert_eq!(phone.publish(&of_size(2049)), Outcome::Closed(Some(0x95)));
}

#[test]
fn every_refused_connect_leaves_its_reason_in_the_audit_log_and_the_history() {
    let options = BrokerOptions::new()
        .args(&["--log-format", "json", "--disable", "rmqtt-retainer"])
        .set("mqtt.persist_messages", false)
        .set("mqtt.max_clientid_len", 20)
        .set("mqtt.max_packet_size", 1024)
        .set("mqtt.max_connections", 1);
    let broker = Broker::start(options);
    let ua = broker.user("ua");
    let _only = broker.client(&ua, Version::V5, "only");
    let will = Publish::new("updates", "x", 1);
    for (connect, reason, detail) in [
        (
            Connect { flags: Some(STRAY_WILL_QOS), ..ua.connect(Version::V311, "flutter") },
            "invalid_packet",
            "without a will",
        ),
        (ua.connect(Version::V311, "").persistent(0), "invalid_packet", "empty client id"),
        (ua.connect(Version::V5, "large").will(Publish::new("updates", [0; 1500], 1)), "invalid_packet", "packet size"),
        (ua.connect(Version::V5, "a client id that is too long"), "client_id_too_long", "mqtt.max_clientid_len"),
        (ua.connect(Version::V5, "retains").will(will.retained()), "retain_disabled", "retained messages are disabled"),
        (ua.connect(Version::V311, "second"), "max_connections", "mqtt.max_connections"),
    ] {
        assert!(!matches!(broker.connect(&connect), Answer::Accepted(..)), "{detail}");
        let client_id = String::from_utf8(connect.client_id).unwrap();
        let event =
            eventually(detail, || broker.audit_events().into_iter().find(|event| event["client_id"] == *client_id));
        assert_eq!([&event["event"], &event["reason"]], ["connect_refused", reason], "{event}");
        assert!(event["detail"].as_str().unwrap().contains(detail), "{event}");
        assert!(broker.rest.metric("ciqadamq_connect_refused_total", &[reason]) >= 1.0);
    }
    let history = broker.rest.get("/api/v1/sessions/flutter").text();
    assert!(history.contains("without a will"), "{history}");
}
