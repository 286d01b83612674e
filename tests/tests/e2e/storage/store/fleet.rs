//! Thousands of devices on one login, with the default account and publish rate.

use std::thread;
use std::time::Instant;

use ciqadamq_tests::mqtt::{Publish, kind};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version};

const LOGINS_AT_ONCE: usize = 20;
const BROADCAST: &str = "chat/fleet/all";

fn options() -> BrokerOptions {
    let options = BrokerOptions::new().set("limits.sessions_per_user", 10_000);
    options.set("acl.publish_topics", [BROADCAST, "chat/{userid}/one"])
}

/// Fails if a subscription is refused.
fn leave_sessions(broker: &Broker, fleet: &Account, count: usize, filters_of: impl Fn(usize) -> Vec<String> + Sync) {
    let leave = |device: usize| {
        let filters = filters_of(device);
        let mut client = broker.resume_session(fleet, &format!("d{device}"));
        client.subscribe(&filters.iter().map(String::as_str).collect::<Vec<_>>());
        client.disconnect();
    };
    thread::scope(|scope| {
        for first in 0..LOGINS_AT_ONCE {
            scope.spawn(move || (first..count).step_by(LOGINS_AT_ONCE).for_each(leave));
        }
    });
}

#[test]
#[ignore = "creates 10,000 sessions"]
fn the_account_holds_all_subscriptions_that_the_operator_has_allowed() {
    let broker = Broker::start(options().set("limits.subscriptions_per_session", 20));
    let filters_of = |device| (0..20).map(|sensor| format!("chat/fleet/{device}/{sensor}/set")).collect();
    leave_sessions(&broker, &broker.user("fleet"), 10_000, filters_of);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_sessions", &[]), 10_000.0);
}

#[test]
#[ignore = "creates 5,000 sessions"]
fn each_gateways_broadcast_to_the_offline_devices_is_accepted_without_a_pause() {
    let broker = Broker::start(options());
    let fleet = broker.user("fleet");
    leave_sessions(&broker, &fleet, 5000, |_| vec![BROADCAST.into()]);
    let mut gateways: Vec<_> = (0..200).map(|id| broker.client(&fleet, Version::V5, &format!("g{id}"))).collect();
    let mut receiver = broker.client(&fleet, Version::V5, "receiver");
    receiver.subscribe(&["chat/fleet/one"]);
    let mut sensor = broker.client(&fleet, Version::V5, "sensor");

    let began = Instant::now();
    for gateway in &mut gateways {
        gateway.send_publish(&Publish::new(BROADCAST, "update", 1));
    }
    sensor.publish_ok("chat/fleet/one", "reading", 1);
    receiver.expect("chat/fleet/one", "reading");
    println!("the receiver has waited {:?}", began.elapsed());
    assert!(gateways.iter_mut().all(|gateway| gateway.expect_ack(kind::PUBACK, 1) == 0));
    assert_eq!(broker.rest.metric("ciqadamq_auth_throttled_total", &[]), 0.0);

    let mut device = broker.resume_session(&fleet, "d4999");
    (0..200).for_each(|_| drop(device.expect(BROADCAST, "update")));
}
