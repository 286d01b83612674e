//! A backend forwards all properties of a user's message to a room, as tracing libraries do.

use ciqadamq_tests::amqp::{self, Confirm, Native, Queue, table};
use ciqadamq_tests::{BrokerOptions, Outcome, eventually};
use serde_json::json;

use super::*;

/// Messages whose properties could get a forwarded copy refused, or delivered to `bob`.
fn awkward_messages() -> Vec<Publish> {
    let traced = || Publish::new("chatsync", "text", 1).with_user_property("trace", "7");
    let pairs = [("x-userids", "bob"), ("x-userids", "not a userid"), ("CC", "bob"), ("BCC", "bob")];
    let mut all: Vec<_> = pairs.iter().map(|(name, value)| traced().with_user_property(name, value)).collect();
    all.push((1..128).fold(traced(), |message, number| message.with_user_property(&format!("p{number}"), "v")));
    all
}

/// Sends each awkward message through `forward`, which must send it to the room of `ann`.
fn only_the_room_gets_them(broker: &Broker, mut forward: impl FnMut()) {
    let [mut member, mut outsider] = ["ann", "bob"].map(|name| online(broker, &broker.user(name)));
    let mut device = broker.client(&broker.user("eve"), Version::V5, "eve");
    for message in awkward_messages() {
        assert_eq!(device.publish(&message), Outcome::Acked(0));
        forward();
        let copy = member.expect(&inbox("ann"), "text");
        let properties = copy.user_properties();
        assert!(properties.contains(&("trace", "7")) && properties.iter().all(|(name, _)| *name != "x-userids"));
    }
    broker.client(&broker.superuser("marker"), Version::V5, "marker").publish_ok(&inbox("bob"), "end", 1);
    outsider.expect(&inbox("bob"), "end");
}

#[test]
fn an_mqtt_worker_reaches_only_its_own_list() {
    let broker = Broker::start_default();
    let mut worker = broker.client(&broker.superuser("root"), Version::V5, "worker");
    worker.subscribe(&["$share/workers/chatsync"]);
    only_the_room_gets_them(&broker, || {
        let message = worker.message();
        let add = |copy: Publish, (name, value)| copy.with_user_property(name, value);
        let copy = message.user_properties().into_iter().fold(to_users("ann", "text", 1), add);
        assert_eq!(worker.publish(&copy), Outcome::Acked(0));
    });
}

#[test]
fn a_worker_that_publishes_over_http_reaches_only_its_own_list() {
    let broker = Broker::start_default();
    let mut worker = broker.client(&broker.superuser("root"), Version::V5, "worker");
    worker.subscribe(&["$share/workers/chatsync"]);
    only_the_room_gets_them(&broker, || {
        let properties = json!({"user_properties": worker.message().user_properties()});
        let body = json!({"topic": TOPIC, "payload": "text", "qos": 1, "userids": ["ann"], "properties": properties});
        let response = broker.rest.post("/api/v1/publish", &body);
        assert_eq!(response.status, 200, "{}", response.text());
    });
}

#[test]
fn an_amqp_worker_keeps_its_channel_with_a_list_and_without_one() {
    let node = Native::start(BrokerOptions::new());
    let mut worker = node.backend();
    worker.declare_bound(&Queue::durable("input"), &["chatsync"]);
    worker.declare_bound(&Queue::durable("archive"), &["archive"]);
    worker.consume("input").unwrap();
    only_the_room_gets_them(&node.broker, || {
        let amqp::Delivery { tag, message, .. } = worker.delivery();
        let with_key = |key: &str| amqp::Message { key: key.into(), ..message.clone() };
        assert_eq!(worker.publish(&with_key("archive")), Ok(Confirm::Routed));
        let copy = with_key("chat.{userid}.inbox").with(|all| _ = all.headers.insert("x-userids".into(), "ann".into()));
        assert_eq!(worker.publish(&copy), Ok(Confirm::Routed));
        worker.ack(tag);
    });
}

#[test]
fn no_will_retained_message_event_or_dead_letter_has_a_users_list() {
    let options = BrokerOptions::new().set("acl.publish_topics", ["chatsync", "chat/ann/inbox"]);
    let node = Native::start(options);
    let broker = &node.broker;
    let eve = broker.user("eve");
    let listed =
        |topic: &str| Publish::new(topic, "x", 1).with_user_property("x-userids", "bob").with_user_property("id", "7");
    let mut backend = broker.client(&node.root, Version::V5, "backend");
    backend.subscribe(&["chatsync"]);
    broker.connect(&eve.connect(Version::V5, "leaving").will(listed("chatsync"))).accepted().0.cut();
    assert_eq!(backend.expect("chatsync", "x").user_properties(), [("id", "7")]);

    let mut device = broker.client(&eve, Version::V5, "phone");
    backend.unsubscribe(&["chatsync"]);
    assert_eq!(device.publish(&listed("chatsync").retained()), Outcome::Acked(0));
    backend.subscribe(&["chatsync"]);
    assert_eq!(backend.expect("chatsync", "x").user_properties(), [("id", "7")]);

    backend.unsubscribe(&["chatsync"]);
    backend.subscribe(&[PUSH_EVENTS]);
    broker.leave_session(&broker.user("ann"), "asleep", &[&inbox("ann")]);
    assert_eq!(device.publish(&listed(&inbox("ann"))), Outcome::Acked(0));
    assert_eq!(backend.message().event("offline")["user_properties"], json!([["id", "7"]]));

    let mut worker = node.backend();
    worker.declare(&Queue::durable("dead")).unwrap();
    worker.bind_to("amq.direct", "dead", "chatsync").unwrap();
    worker.declare_bound(&Queue::durable("input").with("x-dead-letter-exchange", "amq.direct"), &["chatsync"]);
    let headers = table([("x-userids", "bob".into()), ("id", "7".into())]);
    let message = amqp::Message::new("chatsync", "x").with(|properties| properties.headers = headers);
    assert_eq!(node.log_in(&eve).unwrap().publish(&message), Ok(Confirm::Routed));
    let delivery = worker.get("input", false).unwrap().unwrap();
    assert_eq!(delivery.message.properties.headers, table([("id", "7".into())]));
    worker.reject(delivery.tag, false);
    let letter = eventually("the letter arrives", || worker.get("dead", true).unwrap()).message.properties.headers;
    assert!(letter.contains_key("id") && letter.contains_key("x-death") && !letter.contains_key("x-userids"));
}
