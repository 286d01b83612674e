//! Runs the AMQP cases against RabbitMQ, which shows that they describe its behaviour.
//!
//! `CIQADAMQ_CASES` selects cases by parts of their names, separated by commas.

use std::panic::catch_unwind;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::amqp::{Message, Queue};
use ciqadamq_tests::rabbitmq::{RabbitMq, Site};
use ciqadamq_tests::{BrokerOptions, eventually};
use serde_json::Value;

use super::{SHARED_CASES, rabbitmq_3};

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn rabbitmq_passes_the_shared_cases() {
    let rabbit = RabbitMq::start();
    let site = rabbit.site();
    let mut failed = Vec::new();
    let filters = std::env::var("CIQADAMQ_CASES").unwrap_or_default();
    let mut cases = SHARED_CASES.concat();
    cases.retain(|(name, _)| filters.split(',').any(|filter| name.contains(filter)));
    assert!(!cases.is_empty(), "CIQADAMQ_CASES matches no case");
    for (name, case) in cases {
        let has_passed = catch_unwind(|| case(&site)).is_ok();
        println!("{name}: {}", if has_passed { "ok" } else { "FAILED" });
        failed.extend((!has_passed).then_some(name));
        delete_queues(&rabbit);
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn both_brokers_keep_delayed_jobs_across_a_long_stop() {
    let mut rabbit = RabbitMq::start_with("default_queue_type = quorum\n", &[]);
    jobs_outlast_a_stop(&rabbit.site(), |pause| rabbit.stop_for(pause));
    drop(rabbit);
    let (mut broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.default_queue_type", "quorum"));
    jobs_outlast_a_stop(&site, |pause| {
        broker.kill9();
        thread::sleep(pause);
        broker.start_again();
    });
}

#[test]
#[ignore = "needs RabbitMQ 3; run `cargo xtask rabbitmq --server-3 FILE`"]
fn version_3_passes_its_cases() {
    let rabbit = RabbitMq::start_version_3();
    for (name, case) in rabbitmq_3::CASES {
        println!("{name}");
        case(&rabbit.site());
    }
}

/// The site's default queue type is `quorum`. The stop is longer than the TTL and than `x-expires`.
fn jobs_outlast_a_stop(site: &Site, restart_after: impl FnOnce(Duration)) {
    const JOBS: u32 = 3000;
    const EXPIRES_MILLIS: i64 = 30_000;
    let classic = |name: &str| Queue::durable(name).with("x-queue-type", "classic");
    let mut backend = site.backend();
    backend.declare(&Queue::quorum("typed")).unwrap();
    backend.declare(&Queue::durable("typed")).unwrap();

    backend.declare(&classic("used").with("x-expires", EXPIRES_MILLIS)).unwrap();
    backend.fill("used", &["kept"]);
    backend.consume("used").unwrap();
    backend.declare(&classic("work")).unwrap();
    let delay = classic("delay").with("x-message-ttl", EXPIRES_MILLIS - 10_000).with("x-expires", EXPIRES_MILLIS);
    backend.declare(&delay.with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "work")).unwrap();
    (0..JOBS).for_each(|_| backend.send_publish(&Message::direct("delay", "job"), false));
    assert_eq!(backend.await_confirms(0), Ok(true));

    restart_after(Duration::from_millis(EXPIRES_MILLIS.unsigned_abs()));
    let mut backend = site.backend();
    assert_eq!(backend.drain("used"), ["kept"]);
    eventually("all jobs are due", || (backend.inspect("work").unwrap().messages == JOBS).then_some(()));
}

/// Exclusive queues end with their connections. The others include those of persistent MQTT sessions.
fn delete_queues(rabbit: &RabbitMq) {
    let mut backend = rabbit.site().backend();
    for queue in rabbit.api.ok("GET", "queues?disable_stats=true", &Value::Null).as_array().unwrap() {
        if queue["exclusive"] != true {
            backend.delete(queue["name"].as_str().unwrap()).unwrap();
        }
    }
}
