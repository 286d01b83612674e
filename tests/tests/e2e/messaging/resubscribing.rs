//! A SUBSCRIBE that changes nothing needs no commit, and every other one takes effect.

#[cfg(target_os = "linux")]
use ciqadamq_tests::Cluster;
use ciqadamq_tests::mqtt::{Packet, Publish, Value, id, kind, subscribe, unsubscribe};
use ciqadamq_tests::{Broker, Client, Connect, Outcome, Version};

const FILTER: &str = "chat/ua/#";
const TOPIC: &str = "chat/ua/x";
/// The tests repeat a step this often, because the node also commits by itself now and then.
const REPEATS: usize = 12;

/// The subscription options of MQTT 5, beside the QoS.
const NO_LOCAL: u8 = 0x04;
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAINED_IF_NEW: u8 = 0x10;
const RETAINED_NEVER: u8 = 0x20;

#[track_caller]
fn assert_repeats_without_commits(broker: &Broker, client: &mut Client, filter: &str, options: u8) {
    let repeat = |_| assert_eq!(client.try_subscribe(&[(filter, options)]), [options & 3]);
    let commits = broker.rest.commits_during(|| (0..REPEATS).for_each(repeat));
    assert!(commits < REPEATS / 2, "{commits} commits for {filter} with the options {options:#x}");
}

fn resume(broker: &Broker, connect: &Connect) -> Client {
    let (client, connack) = broker.connect(connect).accepted();
    assert!(connack.session_present);
    client
}

/// A backend, and a device with a persistent subscription at QoS 1. Both may publish.
fn backend_and_phone(broker: &Broker) -> (Client, Client) {
    let root = broker.superuser("root");
    let backend = broker.client(&root, Version::V5, "backend");
    let (mut phone, _) = broker.connect(&root.connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&[FILTER]);
    (backend, phone)
}

#[test]
fn a_repeated_subscription_needs_no_commit_even_after_a_restart() {
    let mut broker = Broker::start_default();
    let root = broker.superuser("root");
    let cases = [(Version::V311, "old", "a/#"), (Version::V5, "new", "b/#"), (Version::V5, "worker", "$share/g/c/#")];
    for (version, client_id, filter) in cases {
        let (mut client, _) = broker.connect(&root.connect(version, client_id).persistent(600)).accepted();
        client.subscribe(&[filter]);
        client.disconnect();
    }
    broker.restart();
    let mut backend = broker.client(&root, Version::V5, "backend");
    for (version, client_id, filter) in cases {
        let mut client = resume(&broker, &root.connect(version, client_id).persistent(600));
        assert_repeats_without_commits(&broker, &mut client, filter, 1);
        let topic = filter.trim_start_matches("$share/g/").replace('#', "x");
        backend.publish_ok(&topic, client_id, 1);
        client.expect(&topic, client_id);
    }
}

#[test]
fn a_takeover_shares_one_commit_with_the_end_of_the_old_connection() {
    let broker = Broker::start_default();
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&[FILTER]);
    // A busy machine can delay a login beyond the old connection's batch, so not every takeover takes one commit.
    let fewest = (0..REPEATS).map(|_| {
        broker.rest.commits_during(|| {
            phone = resume(&broker, &connect);
            phone.subscribe(&[FILTER]);
        })
    });
    assert_eq!(fewest.min(), Some(1));
}

#[test]
fn each_changed_option_takes_effect() {
    let broker = Broker::start_default();
    let (mut backend, mut phone) = backend_and_phone(&broker);

    assert_eq!(phone.try_subscribe(&[(FILTER, 0)]), [0]);
    backend.publish_ok(TOPIC, "lower", 1);
    assert_eq!(phone.expect(TOPIC, "lower").qos, 0);

    phone.subscribe(&[FILTER]);
    for identifier in [7, 8] {
        phone.subscribe_identified(FILTER, 1, identifier);
        backend.publish_ok(TOPIC, "identified", 1);
        let message = phone.expect(TOPIC, "identified");
        assert_eq!(message.properties.get(id::SUBSCRIPTION_IDENTIFIER), Some(&Value::Varint(identifier)));
    }

    phone.subscribe(&[FILTER]);
    assert_eq!(phone.try_subscribe(&[(FILTER, 1 | NO_LOCAL)]), [1]);
    phone.publish_ok(TOPIC, "own", 1);
    backend.publish_ok(TOPIC, "foreign", 1);
    phone.expect(TOPIC, "foreign");

    assert_eq!(phone.try_subscribe(&[(FILTER, 1 | NO_LOCAL | RETAIN_AS_PUBLISHED)]), [1]);
    assert_eq!(backend.publish(&Publish::new(TOPIC, "state", 1).retained()), Outcome::Acked(0));
    assert!(phone.expect(TOPIC, "state").retain);
}

#[test]
fn a_repeated_subscription_gets_the_retained_messages_that_its_options_ask_for() {
    let broker = Broker::start_default();
    let (mut backend, mut phone) = backend_and_phone(&broker);
    assert_eq!(backend.publish(&Publish::new(TOPIC, "state", 1).retained()), Outcome::Acked(0));
    assert!(!phone.expect(TOPIC, "state").retain);
    for _ in 0..2 {
        phone.subscribe(&[FILTER]);
        assert!(phone.expect(TOPIC, "state").retain);
    }
    for handling in [RETAINED_IF_NEW, RETAINED_NEVER] {
        assert_eq!(phone.try_subscribe(&[(FILTER, 1 | handling)]), [1]);
        assert_repeats_without_commits(&broker, &mut phone, FILTER, 1 | handling);
        backend.publish_ok(TOPIC, "end", 1);
        assert_eq!(phone.until(TOPIC, "end"), []);
    }
}

#[test]
fn a_repeated_subscription_follows_the_earlier_packets_of_its_connection() {
    let broker = Broker::start_default();
    let (mut backend, mut phone) = backend_and_phone(&broker);

    // The last of two options for one filter counts, and a new filter beside them is added.
    assert_eq!(phone.try_subscribe(&[(FILTER, 0), (FILTER, 1), (TOPIC, 1)]), [0, 1, 1]);
    assert_eq!(phone.unsubscribe(&[TOPIC]), [0]);
    backend.publish_ok(TOPIC, "last option", 1);
    assert_eq!(phone.expect(TOPIC, "last option").qos, 1);

    phone.send(&[unsubscribe(Version::V5, 100, &[FILTER]), subscribe(Version::V5, 101, &[(FILTER, 1)])].concat());
    assert_eq!(phone.packet(), Packet::Unsuback { id: 100, codes: vec![0] });
    assert_eq!(phone.packet(), Packet::Suback { id: 101, codes: vec![1] });
    backend.publish_ok(TOPIC, "again", 1);
    phone.expect(TOPIC, "again");

    // No Local keeps the live copy away, so only the second SUBSCRIBE can deliver the retained message.
    assert_eq!(phone.try_subscribe(&[(FILTER, 1 | NO_LOCAL)]), [1]);
    let published = phone.send_publish(&Publish::new(TOPIC, "own state", 1).retained());
    phone.send(&subscribe(Version::V5, 102, &[(FILTER, 1 | NO_LOCAL)]));
    phone.expect_ack(kind::PUBACK, published);
    assert_eq!(phone.packet(), Packet::Suback { id: 102, codes: vec![1] });
    assert!(phone.expect(TOPIC, "own state").retain);
}

#[test]
#[cfg(target_os = "linux")]
fn a_repeated_subscription_waits_for_the_nodes_that_lack_the_first() {
    let cluster = Cluster::start_default();
    let [leader, near, far] = cluster.by_role(ciqadamq_tests::Role::Leader);
    let root = cluster[leader].superuser("root");
    let mut backend = cluster[far].client(&root, Version::V5, "backend");
    let connect = root.connect(Version::V5, "phone").persistent(600);
    let (mut first, _) = cluster[leader].connect(&connect).accepted();
    let partition = cluster.partition(far, &[leader, near]);
    first.send(&subscribe(Version::V5, 1, &[(FILTER, 1)]));
    ciqadamq_tests::eventually("the subscription is committed", || {
        cluster[near].rest.session("phone").filter(|session| session["subscriptions"] == 1)
    });
    let mut phone = resume(&cluster[near], &connect);
    phone.subscribe(&[FILTER]);
    let published = backend.send_publish(&Publish::new(TOPIC, "after", 1));
    drop(partition);
    // The partitioned node may refuse the message or close the connection, but must not miss the subscriber.
    if matches!(backend.finish_publish(1, published), Outcome::Acked(code) if code < 0x80) {
        phone.expect(TOPIC, "after");
    }
}
