//! A subscriber ends on the Retained Message, also if several publishers set it at once, and never returns to an older one.

use std::collections::BTreeMap;

use ciqadamq_tests::mqtt::{Publish, kind};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Cluster, Version};

const TOPICS: usize = 120;
const BURST: usize = 15;

/// Reads until each publisher's last message has come. Returns the payloads of each topic in their order of arrival.
fn received(subscriber: &mut Client, publishers: usize) -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..publishers {
        for message in subscriber.until("end", "end") {
            all.entry(message.topic.clone()).or_default().push(message.text());
        }
    }
    all
}

/// On each topic, two publishers retain a value at the same moment, and on some a third clears it.
fn subscribers_end_on_the_retained_message(nodes: [&Broker; 3]) {
    let root = nodes[0].superuser("root");
    let subscribers = [0, 1, 2].map(|qos| {
        let mut subscriber = nodes[2].client(&root, Version::V5, &format!("subscriber{qos}"));
        subscriber.try_subscribe(&[("state/#", qos), ("end", qos)]);
        subscriber
    });
    let mut publishers = [0, 1, 2].map(|n| nodes[n].client(&root, Version::V5, &format!("publisher{n}")));
    for topic in 0..TOPICS {
        let payloads = &["a", "b", ""][..2 + topic % 2];
        let mut pending = Vec::new();
        for (n, payload) in payloads.iter().enumerate() {
            let publisher = (topic + n) % 3;
            let message = Publish::new(format!("state/{topic}"), payload, 1).retained();
            pending.push((publisher, publishers[publisher].send_publish(&message)));
        }
        for (publisher, id) in pending {
            assert_eq!(publishers[publisher].expect_ack(kind::PUBACK, id), 0);
        }
    }
    publishers.iter_mut().for_each(|publisher| publisher.publish_ok("end", "end", 1));

    let mut reader = nodes[0].client(&root, Version::V5, "reader");
    reader.subscribe(&["state/#", "end"]);
    reader.publish_ok("end", "end", 1);
    let retained = received(&mut reader, 1);
    for (qos, mut subscriber) in subscribers.into_iter().enumerate() {
        let all = received(&mut subscriber, publishers.len());
        assert_eq!(all.len(), TOPICS);
        for (topic, payloads) in all {
            let state = retained.get(&topic).map_or("", |payloads| &payloads[0]);
            assert_eq!(payloads.last().unwrap(), state, "QoS {qos}, {topic}: {payloads:?}");
            let sent = 2 + topic["state/".len()..].parse::<usize>().unwrap() % 2;
            assert_eq!(payloads.len(), sent, "QoS {qos}, {topic}: {payloads:?}");
        }
    }
}

/// One publisher counts up, and retains two of every three numbers. Clients subscribe while it does.
fn no_subscriber_goes_back(from: &Broker, to: &Broker) {
    let root = from.superuser("counter");
    let mut early = to.client(&root, Version::V5, "early");
    early.try_subscribe(&[("count", 1)]);
    let mut late: Vec<_> = (0..12).map(|n| to.client(&root, Version::V5, &format!("late{n}"))).collect();
    let mut publisher = from.client(&root, Version::V5, "counter");
    let number =
        |number: usize| Publish { retain: !number.is_multiple_of(3), ..Publish::new("count", number.to_string(), 1) };
    for (round, subscriber) in late.iter_mut().enumerate() {
        let numbers = round * BURST..(round + 1) * BURST;
        let ids: Vec<_> = numbers.map(|n| publisher.send_publish(&number(n))).collect();
        subscriber.try_subscribe(&[("count", 1)]);
        ids.into_iter().for_each(|id| assert_eq!(publisher.expect_ack(kind::PUBACK, id), 0));
    }
    publisher.publish_ok("count", "end", 1);
    let numbers = |client: &mut Client| -> Vec<usize> {
        client.until("count", "end").iter().map(|message| message.text().parse().unwrap()).collect()
    };
    assert_eq!(numbers(&mut early), Vec::from_iter(0..late.len() * BURST));
    for seen in late.iter_mut().map(numbers) {
        assert!(seen.is_sorted() && !seen.is_empty(), "{seen:?}");
    }
}

#[test]
fn on_one_node() {
    let broker = Broker::start_default();
    subscribers_end_on_the_retained_message([&broker; 3]);
    no_subscriber_goes_back(&broker, &broker);
}

#[test]
fn across_nodes() {
    let cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    subscribers_end_on_the_retained_message([&cluster[1], &cluster[2], &cluster[3]]);
    no_subscriber_goes_back(&cluster[1], &cluster[2]);
}
