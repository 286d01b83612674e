//! Opens the streams, delayed messages, AMQP queues and credentials that releases have stored since 2.2.0.
//! `examples/fixtures/queues.rs` writes them.

use std::fs;
use std::net::SocketAddr;

use ciqadamq_tests::amqp::{self, Confirm, Login, Queue};
use ciqadamq_tests::fixtures::{
    BACKUP, DISTANT_DELAY_SECS, Release, STREAM_READERS, account, amqp_message, amqp_queue, queue_options,
};
use ciqadamq_tests::mqtt::reason;
use ciqadamq_tests::{Account, Broker, Host, Message, Version, free_addresses};
use serde_json::json;

use super::data::{self, assert_properties, backend, resume};
use super::{accounts, declarations, events, exchanges, policies, rooms};

struct Node {
    release: Release,
    broker: Broker,
    amqp: SocketAddr,
    host: Host,
}

/// A node for each release that has this archive.
fn open(name: &str) -> impl Iterator<Item = Node> {
    Release::V2_2.and_later().map(move |release| {
        let host = Host::build();
        let [amqp] = free_addresses();
        let broker = Broker::start_with_files(host.run(queue_options(amqp)), |dir| release.unpack(name, dir));
        Node { release, broker, amqp, host }
    })
}

#[test]
fn node_that_was_killed() {
    for mut node in open("queues-killed") {
        check_data_directory(&node);
        check(&mut node);
        data::check(&node.broker);
    }
}

#[test]
fn node_with_a_checkpoint() {
    for mut node in open("queues-checkpointed") {
        // Only an orderly stop is sure to have written these.
        let presence = node.broker.rest.post("/api/v1/presence", &json!({"userids": ["verified"]})).json();
        assert!(presence["presence"]["verified"]["last_seen"].is_i64(), "{presence}");
        node.broker.client(&account("verified"), Version::V5, "").disconnect();
        assert_eq!(node.broker.rest.metric("ciqadamq_auth_logins_hashed_total", &[]), 0.0);
        check_data_directory(&node);
        check(&mut node);
        data::check(&node.broker);
    }
}

#[test]
fn backup_is_restored() {
    for mut node in open("queues-backup") {
        let backup = fs::read(node.broker.dir().join(BACKUP)).unwrap();
        let format = backup.strip_prefix(b"ciqadamq backup\n").unwrap()[0];
        match node.release {
            Release::V2_5 => assert_eq!(format, 5),
            Release::V2_6 => assert_eq!(format, 6),
            _ => {}
        }
        node.broker.cli(&format!("restore {BACKUP}"), 0);
        // A backup of 2.3.0 does not record which messages wait in a socket.
        if node.release >= Release::V2_4 {
            events::check_unacknowledged(&node.broker);
        }
        check(&mut node);
        data::check_without_wills(&node.broker);
    }
}

fn check(node: &mut Node) {
    check_credentials(&node.broker);
    check_stream(&node.broker);
    check_amqp_queues(node.amqp);
    if node.release >= Release::V2_3 {
        exchanges::check(&node.broker, node.amqp);
        events::check(&node.broker, node.amqp);
    }
    if node.release >= Release::V2_4 {
        policies::check(node.amqp);
        accounts::check(&node.broker, node.amqp);
    }
    if node.release >= Release::V2_5 {
        rooms::check(&node.broker, node.amqp);
    }
    if node.release >= Release::V2_6 {
        declarations::check(&node.broker);
    }
    check_delayed(node);
}

/// Checks the parts that not every backup has.
fn check_data_directory(node: &Node) {
    if node.release >= Release::V2_3 {
        events::check_unacknowledged(&node.broker);
    }
    if node.release >= Release::V2_4 {
        accounts::check_input(&node.broker);
    }
    if node.release >= Release::V2_6 {
        declarations::check_ended_group(&node.broker);
    }
}

fn texts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(Message::text).collect()
}

fn check_credentials(broker: &Broker) {
    for (userid, wrong) in [("imported", "wrong"), ("kept", "replaced password")] {
        let wrong = Account { password: wrong.into(), ..account(userid) };
        assert_eq!(broker.connect(&wrong.connect(Version::V5, "")).refused(), reason::BAD_CREDENTIALS);
    }
    broker.client(&account("imported"), Version::V5, "").disconnect();
    let mut kept = resume(broker, "kept", Version::V5, "kept");
    assert_eq!(texts(&kept.until("chat/kept/m", "after")), ["before"]);
}

fn check_stream(broker: &Broker) {
    backend(broker).publish_ok("fanout/all", "new", 1);
    let expected: [&[&str]; STREAM_READERS] =
        [&["second", "third"], &["first", "second", "private", "third"], &["first", "second", "third"]];
    for (number, expected) in expected.into_iter().enumerate() {
        let messages = resume(broker, "reader", Version::V5, &format!("reader{number}")).until("fanout/all", "new");
        assert_eq!(texts(&messages), expected, "reader {number}");
        messages.iter().for_each(assert_properties);
    }
}

fn check_amqp_queues(addr: SocketAddr) {
    let mut backend = Login::from(&account("root")).connect(addr).unwrap();
    assert_eq!(backend.publish(&amqp::Message::new("removed", "x")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&amqp::Message::new("empty.x", "x")), Ok(Confirm::Routed));
    assert_eq!(backend.declare(&Queue::durable("empty")).unwrap().messages, 1);
    assert_eq!(backend.publish(&amqp_message(4)), Ok(Confirm::Routed));
    backend.declare(&amqp_queue()).unwrap();
    backend.consume("inbox").unwrap();
    for number in 2..=4 {
        let mut delivery = backend.delivery();
        let count = delivery.message.properties.headers.remove("x-delivery-count");
        assert_eq!(count, (number == 2).then_some(amqp::Value::Int(1)), "message {number}");
        assert_eq!(delivery.message, amqp_message(number));
        assert_eq!(delivery.is_redelivered, number == 2, "message {number}");
    }
}

/// A single node takes the log time from its wall clock at each start.
fn check_delayed(node: &mut Node) {
    let mut device = resume(&node.broker, "reader", Version::V5, "delayed");
    assert_properties(&device.expect("later/reader/m", "due"));
    backend(&node.broker).publish_ok("later/reader/m", "now", 1);
    device.expect("later/reader/m", "now");
    device.disconnect();
    node.broker.rest.wait_offline("delayed");
    node.host.set_clock_offset(DISTANT_DELAY_SECS);
    node.broker.restart();
    assert_properties(&resume(&node.broker, "reader", Version::V5, "delayed").expect("later/reader/m", "distant"));
}
