//! A device reads `$session/epoch` to learn whether it has missed a message.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::id;
use ciqadamq_tests::{Connect, WAIT};

use super::*;

const INTERVAL: Duration = Duration::from_secs(10);

#[test]
fn the_value_survives_a_crash_and_is_new_for_a_new_or_restored_session() {
    let mut broker = Broker::start_default();
    let bob = broker.user("bob");
    let logins = Version::COMMON.map(|version| bob.connect(version, &format!("{version:?}")).persistent(3600));
    let on_return =
        |node: &Broker| logins.each_ref().map(|login| value(&node.connect_when_available(login).0.message()));
    let first = logins.each_ref().map(|login| subscribe(&mut broker.connect(login).accepted().0));
    broker.kill9();
    broker.start_again();
    assert_eq!(on_return(&broker), first);

    let mut seen = BTreeSet::from(first);
    for restored in on_return(&restored_copy(&broker, BrokerOptions::new())) {
        assert!(seen.insert(restored));
    }
    for version in Version::COMMON.repeat(2) {
        assert!(seen.insert(subscribe(&mut broker.client(&bob, version, &format!("{version:?}")))));
    }
}

#[test]
fn the_value_changes_after_a_crash_that_may_have_lost_entries_and_for_a_marked_copy() {
    let mut broker = Broker::start(BrokerOptions::new().set("mqtt.durability", "interval"));
    let login = broker.user("bob").connect(Version::V5, "phone").persistent(3600);
    let first = subscribe(&mut broker.connect(&login).accepted().0);
    broker.restart();
    assert_eq!(value(&broker.connect_when_available(&login).0.message()), first);

    broker.kill9();
    broker.start_again();
    let second = wait_for_other_value(&broker, &login, &first);
    assert_eq!(broker.sigterm().code, Some(0));
    std::fs::write(broker.dir().join("data/sessions/raft-rewound"), "").unwrap();
    broker.start_again();
    let third = wait_for_other_value(&broker, &login, &second);
    broker.restart();
    assert_eq!(value(&broker.connect_when_available(&login).0.message()), third);
}

#[test]
fn a_connected_device_learns_of_a_loss_after_the_interval() {
    let broker = Broker::start_default();
    let bob = broker.user("bob");
    let began = Instant::now();
    let logins = [bob.connect(Version::V5, "tab"), bob.connect(Version::V5, "phone").persistent(3600)];
    let devices = logins.map(|mut login| {
        login.properties = login.properties.int(id::MAXIMUM_PACKET_SIZE, 300);
        let mut device = broker.connect(&login).accepted().0;
        device.subscribe(&[INBOX]);
        (subscribe(&mut device), device)
    });
    clean_client(&broker, &broker.superuser("backend"), "backend").publish_ok(INBOX, &"x".repeat(300), 1);
    for (first, mut device) in devices {
        assert_ne!(value(&device.message_within(INTERVAL + WAIT).unwrap()), first);
        assert!(began.elapsed() >= INTERVAL);
    }
}

#[test]
fn the_subscription_gets_no_published_message_and_can_be_ended() {
    let broker = Broker::start_default();
    let bob = broker.user("bob");
    let root = broker.superuser("backend");
    let [tab, phone] = [clean_client(&broker, &bob, "tab"), resume(&broker, &bob, "phone")].map(|mut device| {
        device.subscribe(&[INBOX]);
        subscribe(&mut device);
        device
    });
    assert_eq!(broker.rest.session("phone").unwrap()["subscriptions"], 1);
    let mut backend = clean_client(&broker, &root, "backend");
    backend.publish_burst([Publish::new(EPOCH, "published", 1).retained(), Publish::new(INBOX, "end", 1)]);
    for mut device in [tab, phone] {
        device.expect(INBOX, "end");
        assert_ne!(subscribe(&mut device), "published");
        assert_eq!(device.pending(), []);
        assert!(!device.may_subscribe("$session/#"));
        assert_eq!(device.unsubscribe(&[EPOCH]), [0]);
        device.disconnect();
    }
    assert_eq!(resume(&broker, &bob, "phone").pending(), []);
}

#[track_caller]
pub fn subscribe(device: &mut Client) -> String {
    assert!(device.may_subscribe(EPOCH));
    value(&device.message())
}

/// Resumes the session until it has another value, and acknowledges none of its messages.
#[track_caller]
pub fn wait_for_other_value(node: &Broker, login: &Connect, old: &str) -> String {
    eventually("the session has a new epoch", || {
        let (mut device, connack) = node.connect_when_available(login);
        assert!(connack.session_present);
        device.auto_ack = false;
        let told = std::iter::repeat_with(|| device.message()).find(|message| message.topic == EPOCH)?;
        device.disconnect();
        Some(value(&told)).filter(|value| value != old)
    })
}

#[track_caller]
fn value(message: &Message) -> String {
    assert_eq!((&*message.topic, message.qos, message.retain), (EPOCH, 0, false));
    message.text()
}
