//! CONNECT and CONNACK.

use ciqadamq_tests::mqtt::{Answer, Properties, Value, id, kind, packet};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Version};

use super::Case;

in_every_mode![
    unknown_protocol_level_gets_connack_1,
    malformed_connect_is_closed,
    bytes_after_the_last_field_are_malformed,
    empty_client_id_needs_no_clean_start_in_v5,
    immediate_reconnect_is_accepted,
];

/// Sends a CONNECT after `edit` has changed the bytes behind its fixed header.
pub(super) fn edited(case: &Case, version: Version, edit: impl FnOnce(&mut Vec<u8>)) -> Answer {
    let connect = case.login(version, "edited");
    let mut body = connect.encode().split_off(2);
    assert!(body.len() < 128, "the fixed header must have two bytes");
    edit(&mut body);
    let mut client = Client::open(&connect, case.broker.tcp).unwrap();
    client.send(&packet(kind::CONNECT, 0, &body));
    client.connack()
}

/// Offsets in the variable header of MQTT 3.1.1 and 5.
pub(super) const LEVEL: usize = 6;
const FLAGS: usize = 7;

fn unknown_protocol_level_gets_connack_1(case: &Case) {
    for level in [0, 6, 0x7f] {
        assert_eq!(edited(case, Version::V311, |body| body[LEVEL] = level).refused(), 1, "level {level}");
    }
}

/// MQTT 5 allows a CONNACK before the close; MQTT 3.1.1 does not (MQTT-3.1.4-1).
#[track_caller]
fn assert_malformed(case: &Case, what: &str, edit: fn(&mut Vec<u8>)) {
    for version in Version::COMMON {
        match edited(case, version, edit) {
            Answer::Closed => {}
            Answer::Refused(0x81 | 0x82) if version.is_v5() => {}
            other => panic!("{what}, {version:?}: {other:?}"),
        }
    }
}

fn malformed_connect_is_closed(case: &Case) {
    assert_malformed(case, "reserved flag", |body| body[FLAGS] |= 0x01);
    assert_malformed(case, "Will QoS without a Will", |body| body[FLAGS] |= 0x08);
    assert_malformed(case, "Will Retain without a Will", |body| body[FLAGS] |= 0x20);
    assert_malformed(case, "truncated password", |body| body.truncate(body.len() - 1));
}

fn bytes_after_the_last_field_are_malformed(case: &Case) {
    assert_malformed(case, "trailing byte", |body| body.push(0));
}

fn empty_client_id_needs_no_clean_start_in_v5(case: &Case) {
    let connect = |version| case.broker.connect(&case.root.connect(version, "").persistent(600));
    let (_, connack) = connect(Version::V5).accepted();
    assert!(!connack.session_present);
    let assigned = connack.properties.get(id::ASSIGNED_CLIENT_IDENTIFIER);
    assert!(matches!(assigned, Some(Value::Bytes(name)) if !name.is_empty()), "{assigned:?}");
    assert_eq!(connect(Version::V311).refused(), 2);
}

fn immediate_reconnect_is_accepted(case: &Case) {
    let clean = case.login(Version::V5, "phone");
    for connect in [clean.clone(), clean.persistent(600)] {
        for _ in 0..100 {
            case.open(&connect).cut();
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn connect_full_of_user_properties_is_refused_before_it_is_decoded() {
    const PACKET_KB: usize = 8000;
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_packet_size", "8MB"));
    let login = broker.user("ua").connect(Version::V5, "phone");
    broker.connect(&login).accepted();
    let peak_kb = || -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
        status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse().unwrap()
    };
    let before = peak_kb();
    // An empty User Property has five bytes.
    let properties = Properties(vec![(id::USER_PROPERTY, Value::Pair(vec![], vec![])); PACKET_KB * 1024 / 5]);
    assert_eq!(broker.connect(&Connect { properties, ..login }).refused(), 0x97);
    // The margin is for a read buffer that grows by doubling. Decoding takes thirteen times the packet size.
    let growth = peak_kb().saturating_sub(before);
    assert!(growth < 6 * PACKET_KB, "a CONNECT of {PACKET_KB} KB took {growth} KB");
}
