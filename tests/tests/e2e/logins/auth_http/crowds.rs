//! A phone with many subscriptions, and many phones behind one address.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::auth_http::Service;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::compatible;
use ciqadamq_tests::{BrokerOptions, Client};

use super::{Site, login, persistent};

/// Resumes a session with 150 subscriptions. Checking them one after another would take 15 s.
pub fn check_resumption(service: &Service, addr: SocketAddr) {
    let connect = persistent("ann", "phone");
    let filters: Vec<_> = (0..150).map(|number| format!("ann/{number}")).collect();
    let (mut phone, _) = Client::connect(&connect, addr).accepted();
    filters.chunks(10).for_each(|some| phone.subscribe(&some.iter().map(String::as_str).collect::<Vec<_>>()));
    phone.disconnect();

    service.set_latency(Duration::from_millis(100));
    let mut phone = Client::open(&connect, addr).unwrap();
    phone.send(&connect.encode());
    let (mut phone, connack) = phone.connack_within(Duration::from_secs(10)).accepted();
    service.set_latency(Duration::ZERO);
    assert!(connack.session_present);
    phone.publish_ok("ann/149", "kept", 1);
    phone.expect("ann/149", "kept");
}

pub fn check_expired_tokens(addr: SocketAddr) {
    for _ in 0..2 {
        // RabbitMQ delays each refusal by seconds.
        thread::scope(|scope| {
            for number in 0..100 {
                let name = format!("user{number}");
                let expired = login(&name, &name).login(&name, "expired");
                scope.spawn(move || assert!(!Client::connect(&expired, addr).is_accepted()));
            }
        });
        Client::connect(&login("bob", "bob"), addr).accepted();
    }
    // This phone has renewed its token.
    Client::connect(&login("user7", "user7"), addr).accepted();
}

#[test]
fn the_subscriptions_of_a_resumed_session_are_checked_side_by_side() {
    let site = Site::start(BrokerOptions::new());
    check_resumption(&site.service, site.broker.tcp);
}

#[test]
fn a_throttled_address_refuses_no_right_token_and_limits_its_guesses() {
    let site = Site::start(BrokerOptions::new().minimal().set("auth.brake_window_secs", 3600));
    check_expired_tokens(site.broker.tcp);
    let logins = || site.service.take_requests().iter().filter(|request| request.path == "user").count();
    assert_eq!(logins(), 100 + 3, "a token that is known to be wrong causes no request");

    let began = Instant::now();
    thread::scope(|scope| {
        for number in 0..20 {
            let guess = login("", "guesser").login(format!("victim{number}"), "guess");
            let site = &site;
            scope.spawn(move || site.refusal(&guess));
        }
    });
    let (guesses, secs) = (logins(), began.elapsed().as_secs_f64());
    assert!(guesses as f64 <= 4.0 + 8.0 * secs, "{guesses} guesses in {secs} s");
}

#[test]
fn the_service_is_asked_about_a_sparkplug_will_by_its_routing_key() {
    let site = Site::start(compatible().set("rabbitmq.sparkplug", true));
    site.connect(&login("node", "node").will(Publish::new("spBv1.0/plant/NDEATH", "", 1)));
    assert!(
        site.service.take_requests().iter().any(|request| request.field("routing_key") == "spBv1___0.plant.NDEATH")
    );
}
