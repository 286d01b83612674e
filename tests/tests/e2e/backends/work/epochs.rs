//! A device reads `$session/epoch` to learn whether it has missed a message.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ciqadamq_tests::WAIT;
use ciqadamq_tests::mqtt::id;

use super::*;

const INTERVAL: Duration = Duration::from_secs(10);

#[test]
fn the_value_survives_a_crash_and_is_new_for_a_new_or_restored_session() {
    let mut broker = Broker::start_default();
    let bob = broker.user("bob");
    let logins = Version::COMMON.map(|version| bob.connect(version, &format!("{version:?}")).persistent(3600));
    let on_return =
        |node: &Broker| logins.each_ref().map(|login| node.connect_when_available(login).0.message().epoch());
    let first = logins.each_ref().map(|login| broker.connect(login).accepted().0.subscribe_to_epoch());
    broker.kill9();
    broker.start_again();
    assert_eq!(on_return(&broker), first);

    let mut seen = BTreeSet::from(first);
    for restored in on_return(&restored_copy(&broker, BrokerOptions::new())) {
        assert!(seen.insert(restored));
    }
    for version in Version::COMMON.repeat(2) {
        assert!(seen.insert(broker.client(&bob, version, &format!("{version:?}")).subscribe_to_epoch()));
    }
}

#[test]
fn the_value_changes_after_a_crash_that_may_have_lost_entries_and_for_a_marked_copy() {
    let mut broker = Broker::start(BrokerOptions::new().set("mqtt.durability", "interval"));
    let login = broker.user("bob").connect(Version::V5, "phone").persistent(3600);
    let first = broker.connect(&login).accepted().0.subscribe_to_epoch();
    broker.restart();
    assert_eq!(broker.connect_when_available(&login).0.message().epoch(), first);

    broker.kill9();
    broker.start_again();
    let second = broker.wait_for_new_epoch(&login, &first);
    assert_eq!(broker.sigterm().code, Some(0));
    std::fs::write(broker.dir().join("data/sessions/raft-rewound"), "").unwrap();
    broker.start_again();
    let third = broker.wait_for_new_epoch(&login, &second);
    broker.restart();
    assert_eq!(broker.connect_when_available(&login).0.message().epoch(), third);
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
        (device.subscribe_to_epoch(), device)
    });
    broker.clean_client(&broker.superuser("backend"), "backend").publish_ok(INBOX, &"x".repeat(300), 1);
    for (first, mut device) in devices {
        assert_ne!(device.message_within(INTERVAL + WAIT).unwrap().epoch(), first);
        assert!(began.elapsed() >= INTERVAL);
    }
}

#[test]
fn the_subscription_gets_no_published_message_and_can_be_ended() {
    let broker = Broker::start_default();
    let bob = broker.user("bob");
    let root = broker.superuser("backend");
    let [tab, phone] = [broker.clean_client(&bob, "tab"), broker.resume_session(&bob, "phone")].map(|mut device| {
        device.subscribe(&[INBOX]);
        device.subscribe_to_epoch();
        device
    });
    assert_eq!(broker.rest.session("phone").unwrap()["subscriptions"], 1);
    let mut backend = broker.clean_client(&root, "backend");
    backend.publish_burst([Publish::new(EPOCH, "published", 1).retained(), Publish::new(INBOX, "end", 1)]);
    for mut device in [tab, phone] {
        device.expect(INBOX, "end");
        assert_ne!(device.subscribe_to_epoch(), "published");
        assert_eq!(device.pending(), []);
        assert!(!device.may_subscribe("$session/#"));
        assert_eq!(device.unsubscribe(&[EPOCH]), [0]);
        device.disconnect();
    }
    assert_eq!(broker.resume_session(&bob, "phone").pending(), []);
}
