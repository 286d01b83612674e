//! The end of a connection: DISCONNECT in both directions, Keep Alive and the Will.

use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Event, Packet, Properties, Publish, Value, id, kind, packet, publish, reason, subscribe};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Signal, Version, WAIT, eventually};

use super::Case;

in_every_mode![
    disconnect_with_an_error_publishes_the_will,
    clean_start_during_the_delay_publishes_the_will,
    disconnect_behind_unacknowledged_publishes_discards_the_will,
    will_with_message_expiry_0_is_accepted,
    disconnect_cannot_make_a_session_persistent,
    pingreq_with_a_body_is_malformed,
];

fn will(case: &Case) -> Publish {
    Publish::new(&case.topic, "will", 1)
}

fn disconnect_with_an_error_publishes_the_will(case: &Case) {
    let mut observer = case.observer();
    for code in [0x80, 0x83, reason::WITH_WILL] {
        case.open(&case.login(Version::V5, "phone").will(will(case))).disconnect_with(code, &Properties::new());
        observer.expect(&case.topic, "will");
    }
    assert_eq!(case.received(&mut observer), [""; 0]);
}

fn clean_start_during_the_delay_publishes_the_will(case: &Case) {
    let mut observer = case.observer();
    let delayed = will(case).with(id::WILL_DELAY, Value::Int(600));
    case.open(&case.login(Version::V5, "phone").persistent(600).will(delayed)).cut();
    case.broker.rest.wait_offline(&case.client_id("phone"));
    assert_eq!(case.received(&mut observer), [""; 0]);
    let _phone = case.client(Version::V5, "phone");
    observer.expect(&case.topic, "will");
}

fn disconnect_behind_unacknowledged_publishes_discards_the_will(case: &Case) {
    // A persistent subscriber makes the acknowledgements wait for commits.
    let mut observer = case.subscribed(&case.login(Version::V5, "observer").persistent(600));
    for version in Version::COMMON {
        let mut phone = case.open(&case.login(version, "phone").will(will(case)));
        let messages = (1..=20).flat_map(|id| publish(version, &Publish::new(&case.topic, "data", 1), id));
        phone.send(&messages.chain(packet(kind::DISCONNECT, 0, &[])).collect::<Vec<_>>());
        drop(phone);
        for _ in 0..20 {
            observer.expect(&case.topic, "data");
        }
        case.broker.rest.wait_gone(&case.client_id("phone"));
        assert_eq!(case.received(&mut observer), [""; 0]);
    }
}

fn will_with_message_expiry_0_is_accepted(case: &Case) {
    assert!(case.open(&case.login(Version::V5, "phone").will(will(case).expiring(0))).ping());
}

fn disconnect_cannot_make_a_session_persistent(case: &Case) {
    let mut phone = case.client(Version::V5, "phone");
    let properties = Properties::new().int(id::SESSION_EXPIRY, 600);
    phone.send(&packet(kind::DISCONNECT, 0, &[vec![0], properties.encode()].concat()));
    assert_eq!(phone.expect_closed(), Some(0x82));
    case.broker.rest.wait_gone(&case.client_id("phone"));
}

fn pingreq_with_a_body_is_malformed(case: &Case) {
    for version in Version::COMMON {
        let mut phone = case.client(version, "phone");
        phone.send(&packet(kind::PINGREQ, 0, &[0]));
        assert!(!phone.ping(), "{version:?}");
        assert_eq!(phone.expect_closed(), version.pick(Some(0x81), None));
    }
}

#[test]
fn socket_is_closed_after_disconnect_without_waiting_for_the_client() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.connect_timeout_secs", 3600));
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    phone.send(&packet(kind::DISCONNECT, 0, &[]));
    assert_eq!(phone.expect_closed(), None);
    broker.rest.wait_gone("phone");
    eventually("writes fail", || phone.stream.send(&packet(kind::PINGREQ, 0, &[])).err());
}

/// Only the lower limit is checked, which a busy machine cannot break.
#[test]
fn odd_keep_alive_is_not_rounded_down() {
    let broker = Broker::start_default();
    let (mut phone, _) = broker.connect(&broker.user("ua").connect(Version::V5, "phone").keep_alive(7)).accepted();
    let (since, allowed) = (Instant::now(), Duration::from_millis(10_500));
    assert!(phone.ping());
    let event = phone.next(allowed + WAIT);
    assert!(since.elapsed() >= allowed, "closed after {:?}", since.elapsed());
    assert!(matches!(event, Event::Packet(Packet::Disconnect { code: 0x8D, .. })), "{event:?}");
}

#[cfg(unix)]
#[test]
fn all_of_1500_clients_get_a_disconnect() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    const CLIENTS: usize = 1500;
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum.or(Some(10_000)), maximum }).unwrap();
    let broker = Broker::start(BrokerOptions::new().set("limits.sessions_per_user", 0));
    let check = |userid: &str, code: u8, end: &dyn Fn(&str, &mut [Client])| {
        let user = broker.user(userid);
        let connect = |n| broker.connect(&user.connect(Version::V5, &format!("{userid}{n}")).keep_alive(600));
        let mut clients: Vec<_> = (0..CLIENTS).map(|n| connect(n).accepted().0).collect();
        end(&user.username, &mut clients);
        let told = clients.iter_mut().map(Client::expect_closed).filter(|told| *told == Some(code)).count();
        assert_eq!(told, CLIENTS, "DISCONNECT {code:#04x}");
    };
    check("ua", reason::ADMINISTRATIVE, &|username, _| broker.rest.delete_user(username));
    check("ub", 0x81, &|_, clients| {
        // The pause makes the broker find all malformed packets at once.
        broker.signal(Signal::Stop);
        for client in clients {
            client.send_publish(&Publish::new(b"\xff", "", 0));
        }
        broker.signal(Signal::Continue);
    });
    check("uc", reason::SHUTTING_DOWN, &|_, _| broker.signal(Signal::Term));
}

#[test]
fn a_connection_left_open_after_disconnect_is_closed() {
    // The DISCONNECT must close it, not the timeout.
    let broker = Broker::start(BrokerOptions::new().set("mqtt.connect_timeout_secs", 3600));
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "phone");
        // Send DISCONNECT, and leave the client's socket open.
        phone.send(&[0xE0, 0]);
        phone.expect_closed();
    }
}

#[test]
fn packets_after_a_disconnect_have_no_effect() {
    let broker = Broker::start(BrokerOptions::new().set("acl.on_deny", "drop"));
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "phone");
        let mut bytes = vec![0xE0, 0];
        bytes.extend(subscribe(version, 7, &[("chat/ua/#", 1)]));
        bytes.extend(publish(version, &Publish::new("chatsync", "too late", 1), 8));
        phone.send(&bytes);
        // Ignore any responses, and wait until the broker closes the connection.
        while phone.next(WAIT) != Event::Closed {}
        let seen = watcher.seen();
        assert!(!seen.iter().any(|(_, text)| text == "too late"), "{version:?}: {seen:?}");
        broker.rest.wait_gone("phone");
        // The client's next connection is unaffected.
        broker.client(&ua, version, "phone").publish_ok("chatsync", "in time", 1);
        broker.rest.wait_gone("phone");
    }
}
