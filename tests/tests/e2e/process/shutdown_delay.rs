//! `shutdown_delay_secs`: a stopping node serves until its load balancer has dropped it.

use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::reason;
use ciqadamq_tests::programs::text;
use ciqadamq_tests::rabbitmq::{Management, import_admin};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Signal, Version, eventually, exchange, free_addresses};
use serde_json::json;

/// The delay outlasts the test.
fn long_delay() -> BrokerOptions {
    BrokerOptions::new().env("SHUTDOWN_DELAY_SECS", "600")
}

fn request_stop(broker: &Broker) {
    broker.signal(Signal::Term);
    eventually("/ready fails", || (broker.rest.get("/ready").status == 503).then_some(()));
}

#[test]
fn a_stopping_node_is_unready_but_serves_clients_and_peers() {
    // With two nodes, every commit needs the stopping one.
    let cluster = Cluster::start_lean(2, |_| long_delay());
    let (stopping, other) = (&cluster[1], &cluster[2]);
    request_stop(stopping);

    let mut phone = stopping.client(&stopping.user("ua"), Version::V5, "phone");
    phone.subscribe(&["chat/ua/#"]);
    let mut backend = other.client(&other.superuser("backend"), Version::V5, "backend");
    backend.subscribe(&["chatsync"]);
    phone.publish_ok("chatsync", "question", 1);
    backend.expect("chatsync", "question");
    backend.publish_ok("chat/ua/x", "reply", 1);
    phone.expect("chat/ua/x", "reply");

    assert_eq!(stopping.rest.get("/health").status, 200);
    assert!(other.is_ready());
    let status = text(&other.run(&["status", "--config", other.config().to_str().unwrap()]));
    assert!(status.contains("still serving") && status.contains("The node is stopping"), "{status}");
    assert!(!status.contains("critical"), "{status}");
}

#[test]
fn the_apis_serve_but_keep_no_connection_open() {
    let [management] = free_addresses();
    let broker = Broker::start(long_delay().set("rabbitmq.management_addr", management.to_string()));
    import_admin(&broker);
    request_stop(&broker);
    let user = json!({"password": "a long password", "tags": ""});
    assert_eq!(Management(management).call("PUT", "users/late", &user).status, 201);
    for (api, path) in [(broker.rest.addr, "/health"), (management, "/api/overview")] {
        let keep_alive_request = format!("GET {path} HTTP/1.1\r\nHost: {api}\r\n\r\n");
        let response = exchange(api, &[keep_alive_request.as_bytes()]).unwrap();
        assert_eq!(response.header("connection"), Some("close"), "{path}");
    }
}

#[test]
fn the_drain_follows_the_delay() {
    let mut broker = Broker::start(BrokerOptions::new().set("shutdown_delay_secs", 1));
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    let requested = Instant::now();
    broker.signal(Signal::Term);
    assert_eq!(phone.expect_closed(), Some(reason::SHUTTING_DOWN));
    assert!(requested.elapsed() >= Duration::from_secs(1));
    assert_eq!(broker.wait().code, Some(0));
}

#[test]
fn a_second_signal_skips_the_delay_but_not_the_drain() {
    let mut broker = Broker::start(long_delay());
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    request_stop(&broker);
    // The node takes signals within half a second for one request.
    std::thread::sleep(Duration::from_millis(600));
    broker.signal(Signal::Term);
    assert_eq!(phone.expect_closed(), Some(reason::SHUTTING_DOWN));
    assert_eq!(broker.wait().code, Some(0));
}
