//! SUBSCRIBE and UNSUBSCRIBE, Shared Subscriptions and automatic subscriptions.

use ciqadamq_tests::mqtt::{Packet, id, subscribe};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Version};

use super::Case;

in_every_mode![
    unsubscribe_of_an_unknown_filter_gets_0x11,
    unsubscribe_of_the_plain_filter_keeps_the_shared_subscription,
    plain_and_shared_subscriptions_of_one_filter_each_get_a_copy,
    shared_and_overlapping_subscriptions_each_get_a_copy,
    malformed_prefix_fails_only_that_filter,
    subscribe_with_dup_is_accepted_only_in_mqtt_3_1,
];

/// Publishes one message and returns the sorted Subscription Identifiers of the copies that `client` receives.
fn copies(client: &mut Client, topic: &str) -> Vec<u32> {
    let marker = format!("marker/{topic}");
    client.subscribe(&[&marker]);
    client.publish_ok(topic, "data", 1);
    client.publish_ok(&marker, "end", 1);
    let copies = client.until(&marker, "end");
    let mut ids: Vec<_> =
        copies.iter().map(|copy| copy.properties.number(id::SUBSCRIPTION_IDENTIFIER).unwrap()).collect();
    ids.sort_unstable();
    ids
}

fn subscribe_three_times(client: &mut Client, topic: &str) {
    for (identifier, prefix) in [(1, ""), (2, "$share/g/"), (3, "$share/h/")] {
        client.subscribe_identified(&format!("{prefix}{topic}"), 1, identifier);
    }
}

fn unsubscribe_of_an_unknown_filter_gets_0x11(case: &Case) {
    let mut phone = case.client(Version::V5, "phone");
    phone.subscribe(&[&case.topic]);
    assert_eq!(phone.unsubscribe(&["unknown", &case.topic]), [0x11, 0]);
}

fn unsubscribe_of_the_plain_filter_keeps_the_shared_subscription(case: &Case) {
    let mut worker = case.client(Version::V5, "worker");
    worker.subscribe_identified(&format!("$share/g/{}", case.topic), 1, 1);
    assert_eq!(worker.unsubscribe(&[&case.topic]), [0x11]);
    assert_eq!(copies(&mut worker, &case.topic), [1]);
}

fn plain_and_shared_subscriptions_of_one_filter_each_get_a_copy(case: &Case) {
    for expiry in [0, 600] {
        let mut worker = case.open(&case.login(Version::V5, "worker").session_expiry(expiry));
        subscribe_three_times(&mut worker, &case.topic);
        assert_eq!(copies(&mut worker, &case.topic), [1, 2, 3], "Session Expiry {expiry}");
        assert_eq!(worker.unsubscribe(&[&format!("$share/g/{}", case.topic)]), [0]);
        assert_eq!(copies(&mut worker, &case.topic), [1, 3], "Session Expiry {expiry}");
    }
}

fn shared_and_overlapping_subscriptions_each_get_a_copy(case: &Case) {
    let mut worker = case.client(Version::V5, "worker");
    worker.subscribe_identified(&format!("{}/#", case.topic), 1, 1);
    worker.subscribe_identified(&format!("$share/g/{}", case.topic), 1, 2);
    assert_eq!(copies(&mut worker, &case.topic), [1, 2]);
}

fn malformed_prefix_fails_only_that_filter(case: &Case) {
    let mut phone = case.client(Version::V311, "phone");
    for filter in ["$share/g", "$share//t", "$share/+/t"] {
        assert_eq!(phone.try_subscribe(&[(filter, 1), (&case.topic, 1)]), [0x80, 1], "{filter}");
    }
}

fn subscribe_with_dup_is_accepted_only_in_mqtt_3_1(case: &Case) {
    let resend = |version| {
        let mut bytes = subscribe(version, 7, &[(&case.topic, 1)]);
        bytes[0] |= 0x08;
        let mut phone = case.client(version, "phone");
        phone.send(&bytes);
        phone
    };
    assert_eq!(resend(Version::V31).packet(), Packet::Suback { id: 7, codes: vec![1] });
    assert_eq!(resend(Version::V311).expect_closed(), None);
}

#[test]
fn plain_and_shared_subscriptions_of_one_filter_survive_a_crash() {
    let mut broker = Broker::start_default();
    let connect = broker.superuser("root").connect(Version::V5, "worker").persistent(600);
    subscribe_three_times(&mut broker.connect(&connect).accepted().0, "jobs");
    broker.kill9();
    broker.start_again();
    assert_eq!(copies(&mut broker.connect(&connect).accepted().0, "jobs"), [1, 2, 3]);
}

#[test]
fn acl_is_checked_before_the_subscriber_limit() {
    let broker = Broker::start(BrokerOptions::new().set("acl.limit_prefixes", true));
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    let mut owner = broker.client(&ua, Version::V5, "owner");
    let mut second = broker.client(&ua, Version::V311, "second");
    let mut stranger = broker.client(&ub, Version::V5, "stranger");
    for filter in ["$exclusive/chat/ua/a", "$limit/1/chat/ua/b"] {
        owner.subscribe(&[filter]);
        assert_eq!(stranger.try_subscribe(&[(filter, 1)]), [0x87], "{filter}");
        assert_eq!(second.try_subscribe(&[(filter, 1)]), [0x80], "{filter}");
    }
    assert_eq!(second.try_subscribe(&[("$limit/many/chat/ua/c", 1)]), [0x80]);
}

#[test]
fn automatic_subscriptions_exist_before_connack() {
    let broker = Broker::start(BrokerOptions::new().set("fanout.auto_subscribe", true));
    let ua = broker.user("ua");
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    for n in 0..20 {
        let connect = ua.connect(Version::V5, &format!("phone{n}")).session_expiry(n % 2 * 600);
        let mut phone = Client::open(&connect, broker.tcp).unwrap();
        // A SUBSCRIBE that does not wait for CONNACK still replaces the automatic subscription.
        phone.send(&[connect.encode(), subscribe(Version::V5, 1, &[("+/ua/#", 2)])].concat());
        let (mut phone, _) = phone.connack().accepted();
        backend.publish_ok("fanout/news", "first", 1);
        let packets = [phone.packet(), phone.packet()];
        assert!(packets.contains(&Packet::Suback { id: 1, codes: vec![2] }), "{packets:?}");
        assert!(packets.iter().any(|p| matches!(p, Packet::Publish(message) if message.text() == "first")));
        backend.publish_ok("chat/ua/x", "second", 2);
        assert_eq!(phone.expect("chat/ua/x", "second").qos, 2);
    }
}
