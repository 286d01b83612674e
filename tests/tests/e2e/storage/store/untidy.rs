//! A site with queues that nobody reads, and with logins that change. The session state's tests have the variants.

use ciqadamq_tests::amqp::{Confirm, Message, Native, Queue};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{PASSWORD, Site};
use ciqadamq_tests::{BrokerOptions, Outcome, Version, eventually};
use serde_json::{Value, json};

use super::{QUOTA_EXCEEDED, numbers, store};

const NARROW: [&str; 3] = ["app.*", ".*", ".*"];

#[test]
fn forgotten_queues_do_not_stop_a_user_who_sends_photos() {
    let node = Native::start(BrokerOptions::chat().set("limits.publish_bytes_per_sec", 0));
    let broker = &node.broker;
    let mut admin = node.backend();
    ["a", "b", "c"].iter().for_each(|name| _ = admin.declare_bound(&Queue::durable(name), &["chatsync.*"]));
    broker.leave_session(&node.root, "mosquitto", &["$share/debug/chatsync/+"]);
    let mut worker = broker.resume_session(&node.root, "worker");
    worker.subscribe(&["$share/workers/chatsync/+"]);
    let mut device = broker.client(&broker.user("ann"), Version::V5, "phone");
    let photo = "x".repeat(900_000);
    for _ in 0..80 {
        device.publish_ok("chatsync/ann", &photo, 1);
        worker.expect("chatsync/ann", &photo);
    }
    assert_eq!(admin.inspect("b").unwrap().messages, 80);
}

#[test]
fn a_refusal_names_the_queue_in_which_the_user_has_reached_its_quota() {
    let node = Native::start(BrokerOptions::new().set("limits.input_messages_per_user", 3));
    let mut admin = node.backend();
    admin.declare(&Queue::durable("longer")).unwrap();
    admin.fill("longer", &["job"; 9]);
    admin.declare_bound(&Queue::durable("input"), &["chatsync"]);
    let mut device = node.broker.client(&node.broker.user("ann"), Version::V5, "phone");
    let outcomes = [(); 4].map(|()| device.publish(&Publish::new("chatsync", "x", 1)));
    assert_eq!(outcomes[2..], [Outcome::Acked(0), Outcome::Acked(QUOTA_EXCEEDED)]);
    let problem = node.broker.rest.wait_for_problem("refused", "input");
    assert!(problem["remedy"].as_str().unwrap().contains("limits.input_messages_per_user"), "{problem}");
}

#[test]
fn a_full_abandoned_queue_misses_what_the_worker_gets_and_the_operator_is_told() {
    let node = Native::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 100).set("mqtt.abandoned_after_secs", 1));
    let broker = &node.broker;
    node.backend().declare_bound(&Queue::durable("forgotten"), &["chatsync"]);
    let mut worker = broker.resume_session(&node.root, "worker");
    worker.subscribe(&["$share/workers/chatsync"]);
    eventually("the queue is abandoned", || {
        broker.rest.queue_details("forgotten")["losses"].to_string().contains("abandoned").then_some(())
    });
    let mut device = broker.client(&broker.user("ann"), Version::V5, "phone");
    for text in numbers(200) {
        device.publish_ok("chatsync", &text, 1);
        worker.expect("chatsync", &text);
    }
    assert!(broker.rest.wait_for_problem("discarded", "forgotten").to_string().contains("mqtt.abandoned_after_secs"));
    let kept = node.backend().drain("forgotten");
    assert!((50..100).contains(&kept.len()) && kept == numbers(kept.len()), "{kept:?}");
}

#[test]
fn receipts_that_nobody_reads_do_not_stop_the_chat() {
    let node = Native::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 100));
    let broker = &node.broker;
    node.backend().declare_bound(&Queue::durable("receipts"), &["$events.delivered.*"]);
    let mut phone = broker.resume_session(&broker.user("ann"), "phone");
    phone.subscribe(&["chat/ann/#"]);
    let mut backend = broker.client(&node.root, Version::V5, "backend");
    for text in numbers(300) {
        backend.publish_ok("chat/ann/inbox", &text, 1);
        phone.expect("chat/ann/inbox", &text);
    }
    assert!(store(broker)["messages"].as_u64().unwrap() < 60);
    assert!(broker.rest.metric("ciqadamq_session_store_backend_ratio", &[]) > 0.4);
    broker.rest.wait_for_problem("discarded", "receipts");
}

#[test]
fn the_login_that_replaces_the_backends_takes_over_its_delay_queue() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let delay = Queue::durable("app.delay").with("x-message-ttl", 1).with("x-dead-letter-exchange", "amq.topic");
    let delay = delay.with("x-dead-letter-routing-key", "reminders");
    let mut device = site.device("phone");
    device.subscribe(&["reminders"]);
    for name in ["old", "new"] {
        site.create_user(name, NARROW);
        let mut app = site.log_in(name).unwrap();
        app.declare(&delay).unwrap();
        assert_eq!(app.publish(&Message::direct("app.delay", name)), Ok(Confirm::Routed));
        device.expect("reminders", name);
        assert_eq!(broker.rest.queue_details("app.delay")["creator"], name);
        site.api.ok("DELETE", &format!("users/{name}"), &Value::Null);
    }
}

#[test]
fn an_untrusted_queue_with_reject_publish_refuses_a_device_and_keeps_what_it_has_acknowledged() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.trust_amqp_logins", false));
    site.create_user("app", NARROW);
    let mut app = site.log_in("app").unwrap();
    let queue = Queue::quorum("app.inbox").with("x-max-length", 10).with("x-overflow", "reject-publish");
    app.declare_bound(&queue, &["readings"]);
    let mut device = site.persistent_device("sensor");
    let is_acknowledged =
        |(qos, text): &(u8, String)| device.publish(&Publish::new("readings", text, *qos)) == Outcome::Acked(0);
    let sent = [1, 2].into_iter().cycle().zip(numbers(30));
    let acknowledged: Vec<_> = sent.filter(is_acknowledged).map(|(_, text)| text).collect();
    assert_eq!((app.drain("app.inbox"), acknowledged), (numbers(10), numbers(10)));
}

#[test]
fn what_an_untrusted_user_creates_through_the_management_api_counts_in_its_account() {
    let (broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.trust_amqp_logins", false));
    site.create_user("tenant", NARROW);
    site.api.ok("PUT", "users/tenant", &json!({"password": PASSWORD, "tags": "management"}));
    let arguments = json!({"x-max-length": 0, "x-overflow": "reject-publish"});
    let mut before = Some(0);
    for (method, path, body) in [
        ("PUT", "/api/queues/%2F/app.trap", json!({"durable": true, "arguments": arguments})),
        ("POST", "/api/bindings/%2F/e/amq.topic/q/app.trap", json!({"routing_key": "news"})),
        ("PUT", "/api/exchanges/%2F/app.own", json!({"type": "fanout", "durable": true})),
    ] {
        assert_eq!(site.api.send(Some(("tenant", PASSWORD)), method, path, &body.to_string()).status, 201, "{path}");
        let account_bytes = store(&broker)["accounts"][0]["memory_bytes"].as_u64();
        assert!(account_bytes > before, "{path}");
        before = account_bytes;
    }

    let mut device = site.device("phone");
    device.subscribe(&["news"]);
    assert_eq!(site.backend().publish(&Message::new("news", "broadcast")), Ok(Confirm::Routed));
    device.expect("news", "broadcast");
}
