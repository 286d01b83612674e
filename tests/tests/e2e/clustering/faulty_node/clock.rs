//! One wall clock steps forward or back, and is then corrected. Nothing expires early, and nothing stops expiring.

use ciqadamq_tests::mqtt::{Publish, id};
use ciqadamq_tests::{Account, Broker, Host, Traffic, Version, WAIT, eventually, happens_within, random_token};

use super::site::{Site, has_line};
use crate::clustering::replication::devices::Devices;

const HOUR_SECS: i32 = 3600;
const DAY_SECS: i32 = 24 * HOUR_SECS;
const EXPIRY_SECS: u32 = 600;
/// This is longer than a test takes, and far shorter than a step of the clock.
const TOLERANCE_SECS: u32 = 300;

#[test]
fn wrong_clock_on_the_leader_expires_nothing() {
    let (site, [leader, follower, _]) = Site::start(Traffic::options());
    steps_in_a_cluster(site, leader, follower);
}

#[test]
fn wrong_clock_on_a_follower_expires_nothing() {
    let (site, [leader, follower, _]) = Site::start(Traffic::options());
    steps_in_a_cluster(site, follower, leader);
}

#[test]
fn running_single_node_ignores_clock_steps() {
    let host = Host::build();
    let mut broker = Broker::start(host.run(Traffic::options()));
    let mut devices = Devices::create(&broker);
    for offset in [3 * HOUR_SECS, -3 * HOUR_SECS] {
        step(&host, offset, &broker, &broker, &mut devices);
    }
    // The steps have left no wrong time in the store.
    broker.restart();
    devices.check(&broker);
}

fn steps_in_a_cluster(mut site: Site, faulty: u8, healthy: u8) {
    let mut devices = Devices::create(&site.cluster[healthy]);
    let traffic = site.traffic(&[1, 2, 3]);
    for offset in [DAY_SECS, -DAY_SECS] {
        step(site.host(faulty), offset, &site.cluster[faulty], &site.cluster[healthy], &mut devices);
        traffic.wait_progress();
    }
    traffic.finish();
    devices.check(&site.cluster[healthy]);
    site.assert_recovered();
}

/// Sessions go offline and messages are queued before and during the fault, through both nodes.
fn step(host: &Host, offset: i32, faulty: &Broker, healthy: &Broker, devices: &mut Devices) {
    println!("the clock is off by {offset} s");
    devices.publish(healthy, 4);
    let logged = faulty.log().len();
    host.set_clock_offset(offset);
    let is_measured = happens_within(WAIT, || has_skew(faulty, offset));
    devices.publish(faulty, 4);
    devices.check(faulty);
    let root = healthy.superuser(&random_token());
    assert_messages_keep_their_expiry(&root, faulty, healthy);
    assert_messages_keep_their_expiry(&root, healthy, faulty);
    assert_sessions_expire(&root, faulty);
    devices.publish(faulty, 4);
    assert!(is_measured, "the skew is not reported");
    eventually("the node warns of its clock", || has_line(&faulty.log()[logged..], "WARN", "clock").then_some(()));

    host.set_clock_offset(0);
    eventually("the skew is gone", || has_skew(faulty, 0).then_some(()));
    assert_sessions_expire(&root, healthy);
}

fn has_skew(node: &Broker, secs: i32) -> bool {
    let skew = node.rest.metric("ciqadamq_clock_skew_seconds", &[]);
    (skew - f64::from(secs)).abs() < f64::from(TOLERANCE_SECS)
}

/// Covers each way that a message takes: directly to a clean session, through a queue, and as a Retained Message.
fn assert_messages_keep_their_expiry(root: &Account, from: &Broker, to: &Broker) {
    let topic = random_token();
    let clean = root.connect(Version::V5, "");
    let persistent = root.connect(Version::V5, &topic).persistent(EXPIRY_SECS);
    let subscribe = |connect| {
        let (mut client, _) = to.connect_when_available(connect);
        client.subscribe(&[&topic]);
        client
    };
    let direct = subscribe(&clean);
    let queued = subscribe(&persistent);
    let (mut publisher, _) = from.connect_when_available(&clean);
    publisher.publish_burst([Publish::new(&topic, "fresh", 1).expiring(EXPIRY_SECS).retained()]);
    for (way, mut client) in [("direct", direct), ("queued", queued), ("retained", subscribe(&clean))] {
        let message = client.message_within(WAIT).unwrap_or_else(|event| panic!("the {way} message: {event:?}"));
        let remaining = message.properties.number(id::MESSAGE_EXPIRY).unwrap();
        let expected = EXPIRY_SECS - TOLERANCE_SECS..=EXPIRY_SECS;
        assert!(expected.contains(&remaining), "the {way} message expires in {remaining} s");
    }
}

fn assert_sessions_expire(root: &Account, node: &Broker) {
    let client_id = random_token();
    node.connect_when_available(&root.connect(Version::V5, &client_id).persistent(1)).0.disconnect();
    node.rest.wait_gone(&client_id);
}
