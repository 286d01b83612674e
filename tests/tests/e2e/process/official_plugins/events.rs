//! rmqtt-web-hook, rmqtt-sys-topic and rmqtt-counter report the life of a connection.

use std::collections::BTreeSet;

use ciqadamq_tests::amqp::{Confirm, Login, Message};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Outcome, Rest, Version, eventually, free_addresses};
use serde_json::{Value, json};

use super::backend;
use super::web_service::WebService;

const TOPIC: &str = "chat/ua/x";

/// The client `phone` connects, subscribes, receives a message, unsubscribes and disconnects.
fn visit(broker: &Broker, backend: &mut Client) {
    let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    phone.subscribe(&[TOPIC]);
    backend.publish_ok(TOPIC, "hello", 1);
    phone.expect(TOPIC, "hello");
    phone.unsubscribe(&[TOPIC]);
    phone.disconnect();
}

#[test]
fn web_hook_posts_every_event() {
    let connection = ["client_connect", "client_connack", "client_connected", "client_disconnected"];
    let session = ["session_created", "session_terminated"];
    let subscription = ["client_subscribe", "session_subscribed", "client_unsubscribe", "session_unsubscribed"];
    let message = ["message_publish", "message_delivered", "message_acked"];
    let events = [&connection[..], &session, &subscription, &message, &["message_dropped", "offline_message"]].concat();
    let rules: Vec<_> = events.iter().map(|event| format!("rule.{event} = [{{ action = '{event}' }}]")).collect();
    let service = WebService::start(|_| json!({}));
    let settings = format!("urls = ['http://{}/']\n{}", service.addr, rules.join("\n"));
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-web-hook", &settings);
    visit(&broker, &mut backend(&broker));
    for event in connection.iter().chain(&session) {
        service.expect(&json!({"action": event, "clientid": "phone", "username": "ua-token"}));
    }
    service.expect(&json!({"action": "client_disconnected", "clientid": "phone", "reason": "Disconnect"}));
    for event in subscription {
        service.expect(&json!({"action": event, "clientid": "phone", "topic": TOPIC}));
    }
    for event in message {
        service.expect(&json!({"action": event, "from_clientid": "backend", "topic": TOPIC, "payload": "aGVsbG8="}));
    }
    broker.client(&broker.user("ub"), Version::V5, "tablet").publish(&Publish::new("denied", "", 1));
    service.expect(&json!({"action": "message_dropped", "from_clientid": "tablet", "topic": "denied"}));

    let (mut watch, _) = broker.connect(&broker.user("uc").connect(Version::V5, "watch").persistent(60)).accepted();
    watch.subscribe(&["chat/uc/x"]);
    watch.disconnect();
    broker.rest.wait_offline("watch");
    broker.client(&broker.superuser("sender"), Version::V5, "sender").publish_ok("chat/uc/x", "later", 1);
    service.expect(&json!({"action": "offline_message", "clientid": "watch", "topic": "chat/uc/x"}));

    // A connection does not keep a large Retained Message, and reads it again for these hooks.
    let mut viewer = broker.client(&broker.superuser("viewer"), Version::V5, "viewer");
    for (topic, is_acknowledged) in [("message_acked", true), ("message_dropped", false)] {
        viewer.publish_burst([Publish::new(topic, "aaa".repeat(30_000), 1).retained()]);
        viewer.auto_ack = is_acknowledged;
        viewer.subscribe(&[topic]);
        viewer.message();
    }
    viewer.disconnect();
    for event in ["message_acked", "message_dropped"] {
        service.expect(&json!({"action": event, "topic": event, "payload": "YWFh".repeat(30_000)}));
    }
}

#[test]
fn sys_topic_publishes_events_and_statistics() {
    let broker =
        Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-sys-topic", "publish_qos = 1\npublish_interval = '1s'");
    let mut backend = backend(&broker);
    backend.subscribe(&["$SYS/brokers/+/+/phone/+"]);
    visit(&broker, &mut backend);
    let expected = ["created", "connected", "subscribed", "unsubscribed", "disconnected", "terminated"];
    let events = expected.map(|_| backend.message().topic.rsplit('/').next().unwrap().to_owned());
    assert_eq!(BTreeSet::from(events), expected.map(String::from).into());
    backend.subscribe(&["$SYS/brokers/+/stats"]);
    eventually("the statistics count only the backend", || {
        let stats: Value = serde_json::from_slice(&backend.message().payload).unwrap();
        (stats["connections.count"] == 1 && stats["sessions.count"] == 1 && stats["subscriptions.count"] == 2)
            .then_some(())
    });
}

#[test]
fn counter_counts_each_event_once() {
    let (options, api) = Rest::http_api(BrokerOptions::new());
    let broker = Broker::start_with_plugin(options, "rmqtt-counter", "");
    api.wait_listening();
    let mut backend = backend(&broker);
    visit(&broker, &mut backend);
    backend.publish_ok("nobody", "", 1);
    for (name, expected) in [
        ("session.terminated", 1),
        ("client.connect", 2),
        ("client.connack", 2),
        ("client.connected", 2),
        ("client.disconnected", 1),
        ("client.subscribe", 1),
        ("client.unsubscribe", 1),
        ("session.created", 2),
        ("session.subscribed", 1),
        ("session.unsubscribed", 1),
        ("messages.publish", 2),
        ("messages.delivered", 1),
        ("messages.acked", 1),
        ("messages.nonsubscribed", 1),
    ] {
        let count = || api.get("/api/v1/metrics/sum").json()[name].as_u64().filter(|count| *count >= expected);
        assert_eq!(eventually(&format!("{name} reaches {expected}"), count), expected, "{name}");
    }
}

#[test]
fn a_full_store_fires_message_dropped_for_every_kind_of_sender() {
    let service = WebService::start(|_| json!({}));
    let settings = format!("urls = ['http://{}/']\nrule.message_dropped = [{{ action = 'dropped' }}]", service.addr);
    let [amqp] = free_addresses();
    let options = BrokerOptions::new().set("mqtt.msg_max_msgs", 1).set("rabbitmq.amqp_addr", amqp.to_string());
    let broker = Broker::start_with_plugin(options, "rmqtt-web-hook", &settings);
    let root = broker.superuser("root");
    broker.leave_session(&broker.user("ua"), "phone", &["chat/ua/#"]);
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish_ok("chat/ua/first", "stored", 1);

    assert_eq!(backend.publish(&Publish::new("chat/ua/mqtt", "refused", 1)), Outcome::Acked(0x97));
    let response =
        broker.rest.post("/api/v1/publish", &json!({"topic": "chat/ua/rest", "payload": "refused", "qos": 1}));
    assert!(response.status >= 400, "{}", response.text());
    let mut producer = Login::from(&root).connect(amqp).unwrap();
    let message = Message::new("chat.ua.amqp", "refused");
    assert_eq!(producer.publish(&message), Ok(Confirm::Refused));
    for sender in ["mqtt", "rest", "amqp"] {
        service.expect(&json!({"action": "dropped", "topic": format!("chat/ua/{sender}")}));
    }
}
