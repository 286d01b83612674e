//! Routing keys, bindings, confirms and mandatory returns.

use ciqadamq_tests::amqp::{Confirm, Message, Queue, TOPIC, method};
use ciqadamq_tests::eventually;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::Site;

shared_cases![
    slashes_become_dots_and_back,
    wildcards_match_the_same_keys_from_both_protocols,
    a_slash_in_a_routing_key_separates_nothing,
    overlapping_bindings_deliver_one_copy_until_the_last_is_removed,
    a_binding_receives_no_retained_message,
    the_default_exchange_reaches_only_the_named_queue,
    an_unroutable_message_is_confirmed_and_returned_only_if_mandatory,
    a_clean_subscriber_counts_as_a_route,
    an_offline_subscriber_counts_as_a_route,
    pipelined_messages_are_each_confirmed_once_and_keep_their_order,
];

fn slashes_become_dots_and_back(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    let queue = backend.declare_bound(&Queue::exclusive(""), &[".k.d"]);
    device.publish_ok("/k/d", "up", 1);
    let message = backend.get(&queue, true).unwrap().unwrap().message;
    assert_eq!([&message.exchange, &message.key, &message.text()], [TOPIC, ".k.d", "up"]);

    device.subscribe(&["/k/+"]);
    assert_eq!(backend.publish(&Message::new(".k.e", "down")), Ok(Confirm::Routed));
    device.expect("/k/e", "down");
}

fn wildcards_match_the_same_keys_from_both_protocols(site: &Site) {
    const KEYS: [&str; 7] = ["a", "a.z", "a..z", "a.b.z", "a.b.c.z", "a.b.c", "b.z"];
    let bindings: [(&str, &[&str]); 8] = [
        ("a.*.z", &["a..z", "a.b.z"]),
        ("a.#.z", &["a.z", "a..z", "a.b.z", "a.b.c.z"]),
        ("a.#", &KEYS[..6]),
        ("#.z", &["a.z", "a..z", "a.b.z", "a.b.c.z", "b.z"]),
        ("#.b.#", &["a.b.z", "a.b.c.z", "a.b.c", "b.z"]),
        ("#", &KEYS),
        ("*", &["a"]),
        ("a.+.z", &[]),
    ];
    let mut backend = site.backend();
    let mut device = site.device("phone");
    let queues = bindings.map(|(binding, _)| backend.declare_bound(&Queue::exclusive(""), &[binding]));
    for key in KEYS {
        assert_eq!(backend.publish(&Message::new(key, key)), Ok(Confirm::Routed));
    }
    for key in KEYS {
        device.publish_ok(&key.replace('.', "/"), key, 1);
    }
    for (queue, (binding, expected)) in queues.iter().zip(bindings) {
        assert_eq!(backend.drain(queue), expected.repeat(2), "{binding}");
    }
    assert_eq!(backend.publish(&Message::new("a.+.z", "literal")), Ok(Confirm::Routed));
    assert_eq!(backend.drain(&queues[7]), ["literal"]);
}

fn a_slash_in_a_routing_key_separates_nothing(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    device.subscribe(&["s/t"]);
    let [one_word, two_words] = ["*", "s.*"].map(|key| backend.declare_bound(&Queue::exclusive(""), &[key]));
    for key in ["s/t", "s.t"] {
        assert_eq!(backend.publish(&Message::new(key, key)), Ok(Confirm::Routed));
    }
    assert_eq!(backend.get(&one_word, true).unwrap().unwrap().message.key, "s/t");
    assert_eq!(backend.drain(&two_words), ["s.t"]);
    device.expect("s/t", "s.t");
}

fn overlapping_bindings_deliver_one_copy_until_the_last_is_removed(site: &Site) {
    let keys = ["o.#", "o.*", "o.p"];
    let mut backend = site.backend();
    let mut device = site.device("phone");
    let queue = backend.declare_bound(&Queue::durable("overlap"), &keys.repeat(2));
    for key in keys {
        device.publish_ok("o/p", key, 1);
        assert_eq!(backend.drain(&queue), [key]);
        backend.unbind(&queue, key).unwrap();
    }
    assert_eq!(backend.publish(&Message::new("o.p", "unbound")), Ok(Confirm::Returned));
}

fn a_binding_receives_no_retained_message(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    device.publish_burst([Publish::new("state/door", "old", 1).retained()]);
    let queue = backend.declare_bound(&Queue::exclusive(""), &["state.door"]);
    device.publish_burst([Publish::new("state/door", "new", 1).retained()]);
    assert_eq!(backend.drain(&queue), ["new"]);
}

fn the_default_exchange_reaches_only_the_named_queue(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    device.subscribe(&["#"]);
    let named = backend.declare_bound(&Queue::durable("jobs.new"), &[]);
    let bound = backend.declare_bound(&Queue::exclusive(""), &["#"]);
    let message = Message::direct(&named, "direct");
    assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    assert_eq!(backend.publish(&Message::direct("jobs.missing", "lost")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&Message::new(&named, "topic")), Ok(Confirm::Routed));
    assert_eq!(backend.get(&named, true).unwrap().unwrap().message, message);
    assert_eq!(backend.get(&named, true), Ok(None));
    assert_eq!(backend.drain(&bound), ["topic"]);
    device.expect("jobs/new", "topic");
}

fn an_unroutable_message_is_confirmed_and_returned_only_if_mandatory(site: &Site) {
    let mut backend = site.backend();
    let message = Message::new("nobody", "lost").with(|properties| properties.message_id = Some("m1".into()));
    backend.send_publish(&message, true);
    assert_eq!(backend.wait_for(&[method::BASIC_RETURN]).unwrap().body, b"lost", "without confirm mode");
    assert_eq!(backend.publish(&message), Ok(Confirm::Returned));
    backend.send_publish(&message, false);
    assert_eq!(backend.await_confirms(0), Ok(true));
    assert!(backend.arrived(&[method::BASIC_RETURN]).is_none());
}

fn a_clean_subscriber_counts_as_a_route(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    for (qos, delivery_mode) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
        let message = Message::new("clean.x", "hi").with(|properties| properties.delivery_mode = Some(delivery_mode));
        assert_eq!(device.try_subscribe(&[("clean/+", qos)]), [qos]);
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed), "QoS {qos}, delivery mode {delivery_mode}");
        device.expect("clean/x", "hi");
        device.unsubscribe(&["clean/+"]);
        eventually("the route is gone", || (backend.publish(&message) == Ok(Confirm::Returned)).then_some(()));
    }
}

fn an_offline_subscriber_counts_as_a_route(site: &Site) {
    let mut device = site.persistent_device("away");
    device.subscribe(&["offline/#"]);
    device.disconnect();
    assert_eq!(site.backend().publish(&Message::new("offline.x", "kept")), Ok(Confirm::Routed));
    site.persistent_device("away").expect("offline/x", "kept");
}

fn pipelined_messages_are_each_confirmed_once_and_keep_their_order(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.persistent_device("ordered");
    device.subscribe(&["burst"]);
    let queue = backend.declare_bound(&Queue::quorum("burst"), &["burst"]);
    let bodies: Vec<_> = (0..300).map(|n| n.to_string()).collect();
    backend.select_confirms().unwrap();
    for body in &bodies {
        backend.send_publish(&Message::new("burst", body), false);
        backend.send_publish(&Message::new("nobody", body), false);
    }
    assert_eq!(backend.await_confirms(0), Ok(true));
    backend.consume(&queue).unwrap();
    for body in &bodies {
        assert_eq!(&backend.delivery().message.text(), body);
        device.expect("burst", body);
    }
}
