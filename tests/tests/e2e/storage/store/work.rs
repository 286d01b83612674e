//! A user whose messages have many recipients is slowed, and neither it nor anybody else loses by that.

use std::time::Instant;

use ciqadamq_tests::amqp::{Confirm, Message, Native, Queue};
use ciqadamq_tests::mqtt::{Publish, kind, reason};
use ciqadamq_tests::rabbitmq::Site;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version, eventually};
use serde_json::Value;

use super::{backend, numbers};

const WIDE: &str = "chat/fleet/all";

fn options(messages_per_sec: i64) -> BrokerOptions {
    let options = BrokerOptions::new().set("acl.publish_topics", ["chat/{userid}/all", "chat/{userid}/one"]);
    options.set("limits.publish_messages_per_sec", messages_per_sec)
}

/// Gives [`WIDE`] so many recipients that a message costs as much as `cost` others.
fn widen(broker: &Broker, fleet: &Account, cost: usize) {
    let filters: Vec<_> = (0..100 + 50 * cost).map(|number| format!("$share/g{number}/{WIDE}")).collect();
    broker.leave_session(fleet, "groups", &filters.iter().map(String::as_str).collect::<Vec<_>>());
}

fn pauses(broker: &Broker) -> f64 {
    broker.rest.metric("ciqadamq_auth_throttled_total", &[])
}

#[test]
fn only_the_wide_messages_of_a_login_wait_and_none_is_refused() {
    // Each message costs five seconds, so the last gateway's turn is minutes away.
    let broker = Broker::start(options(3).set("mqtt.max_inflight", 1));
    let fleet = broker.user("fleet");
    widen(&broker, &fleet, 15);
    let mut gateways: Vec<_> = numbers(40).iter().map(|id| broker.client(&fleet, Version::V5, id)).collect();
    let mut sensor = broker.client(&fleet, Version::V5, "sensor");
    gateways[39].subscribe(&["chat/fleet/one"]);
    gateways[0].publish_ok(WIDE, "first", 1);
    for (waiting, gateway) in gateways.iter_mut().enumerate().skip(1) {
        gateway.send_publish(&Publish::new(WIDE, "waits", 1));
        eventually("the message has a turn", || (pauses(&broker) >= waiting as f64).then_some(()));
    }

    // With one message in flight, the second arrives only if the broker has read the acknowledgement of the first.
    let last = &mut gateways[39];
    for text in ["one", "two"] {
        sensor.publish_ok("chat/fleet/one", text, 1);
        last.expect("chat/fleet/one", text);
    }
    assert!(last.pending().is_empty());
    // All recipients are the sender's own devices.
    assert_eq!(gateways[1].expect_ack(kind::PUBACK, 1), reason::NO_MATCHING_SUBSCRIBERS);
}

#[test]
fn messages_that_wait_keep_their_order_and_outlast_their_connection() {
    let node = Native::start(options(20));
    let broker = &node.broker;
    let fleet = broker.user("fleet");
    widen(broker, &fleet, 8);
    let mut reader = backend(broker);
    reader.subscribe(&["chat/fleet/+"]);
    let mut gateway = broker.client(&fleet, Version::V5, "gateway");
    let sent = [(WIDE, "1"), (WIDE, "2"), ("chat/fleet/one", "3"), (WIDE, "4")];
    for (topic, text) in sent {
        gateway.send_publish(&Publish::new(topic, text, 0));
    }
    gateway.cut();
    assert_eq!(sent.map(|_| reader.message().text()), sent.map(|(_, text)| text));

    let before = pauses(broker);
    let mut over_amqp = node.log_in(&fleet).unwrap();
    for text in ["5", "6", "7"] {
        assert_eq!(over_amqp.publish(&Message::new("chat.fleet.all", text)), Ok(Confirm::Routed));
        reader.expect(WIDE, text);
    }
    assert!(before > 0.0 && pauses(broker) > before);
}

#[test]
fn the_offline_readers_of_a_broadcast_cost_its_publisher_nothing() {
    let broker = Broker::start(options(1).set("mqtt.stream_subscribers", 8));
    let fleet = broker.user("fleet");
    let connects = numbers(160).into_iter().map(|id| fleet.connect(Version::V5, &format!("d{id}")).persistent(600));
    for connect in connects {
        let mut device = broker.connect(&connect).accepted().0;
        device.subscribe(&[WIDE]);
        device.disconnect();
    }
    broker.rest.wait_offline("d159");
    for id in numbers(10) {
        broker.client(&fleet, Version::V5, &id).publish_ok(WIDE, "update", 1);
    }
    assert_eq!(pauses(&broker), 0.0);
}

#[test]
fn the_held_letters_of_a_deleted_user_take_few_commits_from_the_backend() {
    const QUEUES: usize = 1000;
    const LETTERS: usize = 2000;
    let (broker, site) = Site::start(BrokerOptions::new());
    let to_devices = |queue: Queue, key: &str| {
        let queue = queue.with("x-message-ttl", 0).with("x-dead-letter-exchange", "amq.topic");
        queue.with("x-dead-letter-routing-key", key)
    };
    site.create_user("leaver", [".*"; 3]);
    let mut leaver = site.log_in("leaver").unwrap();
    for number in 0..QUEUES {
        let queue = Queue::quorum(&format!("left{number}")).with("x-overflow", "reject-publish");
        leaver.declare_bound(&to_devices(queue.with("x-dead-letter-strategy", "at-least-once"), "nowhere"), &["left"]);
    }
    site.api.ok("DELETE", "users/leaver", &Value::Null);
    let mut backend = site.backend();
    backend.declare(&to_devices(Queue::durable("delay"), "due")).unwrap();
    let mut device = site.device("phone");
    device.subscribe(&["due"]);

    let commits = || broker.rest.metric("ciqadamq_session_store_commits_total", &[]);
    let before = commits();
    backend.publish(&Message::new("left", "held")).unwrap();
    backend.fill("delay", &["reminder"]);
    device.expect("due", "reminder");
    let last = format!("queues/%2F/left{}", QUEUES - 1);
    eventually("the letters are held", || (site.api.ok("GET", &last, &Value::Null)["messages_dlx"] == 1).then_some(()));
    let used = commits() - before;
    assert!(used < QUEUES as f64, "{used} commits, so the queues did not share them");

    let began = Instant::now();
    numbers(LETTERS).iter().for_each(|text| backend.send_publish(&Message::direct("delay", text), false));
    numbers(LETTERS).iter().for_each(|text| drop(device.expect("due", text)));
    println!("the backend's letters took {:?}", began.elapsed());
}
