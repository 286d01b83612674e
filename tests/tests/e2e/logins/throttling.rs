//! Login throttling limits guessing, and spares clients that have the right password.

use std::thread;

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, random_token};
use serde_json::json;

fn start() -> Broker {
    let options = BrokerOptions::new().with_unavailable_code().set("auth.brake_window_secs", 3600);
    Broker::start(options.set("auth.brake_failures_per_user", 3).set("auth.brake_failures_per_address", 10))
}

fn login(broker: &Broker, username: &str, password: &str) -> Answer {
    broker.connect(&Connect::new(Version::V5, Link::Tcp, random_token()).login(username, password))
}

#[test]
fn retries_of_an_old_password_lock_nobody_out() {
    let broker = start();
    let (ua, neighbour) = (broker.user("ua"), broker.user("ub"));
    broker.rest.change_user(&ua.username, &json!({"password": "new"}));
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                assert_eq!(login(&broker, &ua.username, &ua.password).refused(), 0x86);
                assert_eq!(login(&broker, "deleted", "old").refused(), 0x86);
            });
        }
    });
    login(&broker, &ua.username, "new").accepted();
    login(&broker, &neighbour.username, &neighbour.password).accepted();
    broker.rest.change_user(&ua.username, &json!({"password": ua.password}));
    login(&broker, &ua.username, &ua.password).accepted();
}

#[test]
fn a_throttled_address_accepts_a_right_password_and_checks_no_wrong_one_again() {
    let broker = start();
    let neighbour = broker.user("ub");
    for n in 0..10 {
        assert_eq!(login(&broker, &format!("device{n}"), "wrong").refused(), 0x86);
    }
    for version in Version::COMMON {
        let repeated = Connect::new(version, Link::Tcp, "device").login("device0", "wrong");
        assert_eq!(broker.connect(&repeated).refused(), version.pick(0x88, 3));
        broker.connect(&neighbour.connect(version, "phone")).accepted();
    }
}

#[test]
fn a_throttled_name_reveals_nothing_about_the_password() {
    let broker = start();
    let ua = broker.user("ua");
    for name in [&ua.username, "nobody"] {
        let codes = ["a", "b", "c", "d", "a", &ua.password].map(|guess| login(&broker, name, guess).refused());
        assert_eq!(codes, [0x86, 0x86, 0x86, 0x88, 0x88, 0x88], "{name}");
    }
}

#[test]
fn a_new_password_works_at_once_whatever_failed_before() {
    let broker =
        Broker::start(BrokerOptions::new().set("auth.brake_failures_per_user", 3).set("auth.brake_window_secs", 3600));
    let ua = broker.user("ua");
    let guess = |n| Connect::new(Version::V5, Link::Tcp, "guess").login(&ua.username, format!("guess{n}"));
    for n in 0..5 {
        assert!(!broker.connect(&guess(n)).is_accepted());
    }
    let right = ua.connect(Version::V5, "phone");
    broker.connect(&right).unavailable();
    broker.rest.change_user(&ua.username, &json!({"password": "a new one"}));
    let renewed = Connect::new(Version::V5, Link::Tcp, "phone").login(&ua.username, "a new one");
    broker.connect(&renewed).accepted();
}
