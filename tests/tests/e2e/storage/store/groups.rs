//! The backlogs of shared subscriptions.

use std::collections::BTreeMap;
use std::time::Duration;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Version, eventually};
use serde_json::json;

use super::{backend, numbers};

#[test]
fn a_backlog_is_listed_and_purged() {
    const PATH: &str = "/api/v1/groups/workers%2Fchatsync%2F%2B/messages";
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    broker.leave_session(&root, "worker", &["$share/workers/chatsync/+"]);
    let mut backend = backend(&broker);
    backend.publish_burst(["first", "second"].map(|text| Publish::new("chatsync/ua", text, 1)));

    let page = broker.rest.get(&format!("{PATH}?after=1&payloads=true")).json();
    assert_eq!((&page["total"], &page["messages"][0]["payload"]), (&json!(2), &json!("second")));
    assert_eq!(broker.rest.get("/api/v1/groups/workers%2Fother/messages").status, 404);
    assert_eq!(broker.rest.delete("/api/v1/groups/workers/messages").status, 404);
    let text = broker.cli("sessions messages --group workers/chatsync/+", 0);
    assert!(text.contains("chatsync/ua") && !text.contains("first"), "{text}");
    assert!(broker.cli("sessions purge --group $share/workers/chatsync/+", 0).starts_with("discarded 2 messages"));

    backend.publish_ok("chatsync/ua", "third", 1);
    assert_eq!(broker.resume_session(&root, "worker").message().text(), "third");
}

#[test]
fn a_topics_messages_go_to_one_worker_in_order_across_a_backlog() {
    let broker =
        Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-shared-subscription", "strategy = 'hash_topic'");
    let root = broker.superuser("root");
    let names = ["worker1", "worker2"];
    for name in names {
        broker.leave_session(&root, name, &["$share/workers/chatsync/+"]);
    }
    let mut backend = backend(&broker);
    let sent = numbers(25);
    for text in &sent {
        backend.publish_burst((0..8).map(|sender| Publish::new(format!("chatsync/u{sender}"), text, 1)));
    }
    // Each has room for one message, so both are connected before the backlog moves on.
    let connects = names.map(|name| root.connect(Version::V5, name).persistent(600).receive_maximum(1));
    let mut workers = connects.map(|connect| broker.connect(&connect).accepted().0);
    let mut received = BTreeMap::<String, Vec<(usize, String)>>::new();
    let mut count = 0;
    eventually("the workers have every message", || {
        for (number, worker) in workers.iter_mut().enumerate() {
            while let Ok(message) = worker.message_within(Duration::from_millis(20)) {
                received.entry(message.topic.clone()).or_default().push((number, message.text()));
                count += 1;
            }
        }
        (count == 8 * sent.len()).then_some(())
    });
    for (topic, messages) in received {
        let expected: Vec<_> = sent.iter().map(|text| (messages[0].0, text.clone())).collect();
        assert_eq!(messages, expected, "{topic}");
    }
}

#[test]
fn the_queue_prefix_of_emqx_is_a_shared_subscription_under_the_acl() {
    let broker = Broker::start_default();
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    assert!(!phone.may_subscribe("$queue/chatsync") && phone.may_subscribe("$queue/chat/ua/m"));
    let root = broker.superuser("root");
    let mut workers = [(Version::V5, "worker1"), (Version::V311, "worker2")].map(|(version, name)| {
        let mut worker = broker.client(&root, version, name);
        worker.subscribe(&["$queue/chatsync", "end"]);
        worker
    });
    let mut backend = backend(&broker);
    let mut round = |workers: &mut [Client; 2]| {
        phone.publish_burst(numbers(10).iter().map(|text| Publish::new("chatsync", text, 1)));
        backend.publish_ok("end", "end", 1);
        workers.each_mut().map(|worker| worker.texts_until("end", "end"))
    };
    let mut all = round(&mut workers).concat();
    all.sort();
    assert_eq!(all, numbers(10));
    assert_eq!(workers[0].unsubscribe(&["$queue/chatsync"]), [0]);
    assert_eq!(round(&mut workers), [Vec::new(), numbers(10)]);
}
