//! A backend that follows the `$SYS` client events knows who is connected.

use std::collections::BTreeMap;

use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Version, WAIT, eventually};
use serde_json::Value;

use super::start_cluster;

const PLUGIN: &str = "rmqtt-sys-topic";
const SETTINGS: &str = "publish_qos = 1";
const PHONES: usize = 12;

/// The events of each phone in their order of arrival: whether it connected, and when.
type Events = BTreeMap<String, Vec<(bool, i64)>>;

fn follow(broker: &Broker, root: &Account, expiry: u32) -> Client {
    let connect = root.connect(Version::V5, &format!("backend{expiry}")).session_expiry(expiry).keep_alive(0);
    let (mut backend, _) = broker.connect(&connect).accepted();
    backend.subscribe(&["$SYS/brokers/+/clients/+/+"]);
    backend
}

/// Reads until every phone has connected `count` times, and the client `last` has connected.
fn collect(backend: &mut Client, phones: usize, count: usize) -> Events {
    let mut events = Events::new();
    let mut has_last = false;
    let connects = |events: &Events| events.values().flatten().filter(|(is_connect, _)| *is_connect).count();
    while !has_last || connects(&events) < phones * count {
        let message = backend.message_within(WAIT).unwrap_or_else(|event| panic!("{event:?} after {events:?}"));
        let body: Value = serde_json::from_slice(&message.payload).unwrap();
        let client_id = body["clientid"].as_str().unwrap();
        let is_connect = message.topic.ends_with("/connected");
        let time = body[if is_connect { "connected_at" } else { "disconnected_at" }].as_i64().unwrap();
        has_last |= client_id == "last";
        if client_id.starts_with("phone") {
            events.entry(client_id.into()).or_default().push((is_connect, time));
        }
    }
    events
}

#[track_caller]
fn assert_all_connected(events: &Events) {
    for (phone, events) in events {
        let (&(is_connect, time), earlier) = events.split_last().unwrap();
        assert!(is_connect && earlier.iter().all(|(_, before)| *before < time), "{phone}: {events:?}");
    }
}

/// Each phone visits the nodes in turn. Some leave their old connection open, and some are persistent.
fn reconnect_and_check(nodes: &[&Broker], follower: &Broker) {
    let root = follower.superuser("root");
    let ua = follower.user("ua");
    let backends = [0, 600].map(|expiry| follow(follower, &root, expiry));
    let mut connections = Vec::new();
    for phone in 0..PHONES {
        let connect = ua.connect(Version::V5, &format!("phone{phone}")).persistent([0, 600][phone % 2]);
        for (visit, node) in (1..).zip(nodes) {
            let (client, _) = node.connect(&connect).accepted();
            if phone % 4 < 2 || visit == nodes.len() {
                connections.push(client);
            }
        }
    }
    let _last = nodes[0].client(&ua, Version::V5, "last");
    for mut backend in backends {
        let events = collect(&mut backend, PHONES, nodes.len());
        assert_all_connected(&events);
        let ends = events.values().flatten().filter(|(is_connect, _)| !is_connect).count();
        assert!(ends > 0, "no connection was reported as ended");
    }
}

#[test]
fn the_last_event_is_true_after_a_reconnect_to_the_same_node() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), PLUGIN, SETTINGS);
    reconnect_and_check(&[&broker, &broker, &broker], &broker);
}

#[test]
fn the_last_event_is_true_after_a_reconnect_to_another_node() {
    let cluster = start_cluster(&BrokerOptions::new(), PLUGIN, SETTINGS);
    reconnect_and_check(&[&cluster[1], &cluster[2], &cluster[3], &cluster[1]], &cluster[3]);
}

#[test]
fn a_paused_node_does_not_report_the_end_of_a_client_that_has_moved_on() {
    let cluster = start_cluster(&BrokerOptions::new(), PLUGIN, SETTINGS);
    let ua = cluster[1].user("ua");
    let mut backend = follow(&cluster[3], &cluster[3].superuser("root"), 0);
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut old, _) = cluster[1].connect(&connect).accepted();
    // The event of the backend's own login can follow its SUBSCRIBE.
    let mut topics = std::iter::repeat_with(|| backend.message().topic);
    let first = topics.find(|topic| !topic.ends_with("/backend0/connected")).unwrap();
    assert!(first.ends_with("/phone/connected"), "{first}");
    cluster.stop(1);
    let _new = cluster[2].connect_when_available(&connect);
    cluster.resume(1);
    old.expect_closed();
    eventually("the paused node is back", || cluster[1].is_ready().then_some(()));
    // An event that waits for the node's lease is retried once a second, so a false one would appear within this time.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let _last = cluster[1].connect_when_available(&ua.connect(Version::V5, "last"));
    assert_all_connected(&collect(&mut backend, 1, 1));
}
