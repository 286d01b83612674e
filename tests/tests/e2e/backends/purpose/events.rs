//! A message causes only the events that its publisher allows.

use ciqadamq_tests::Account;
use ciqadamq_tests::amqp::{self, Confirm, Queue, table};
use ciqadamq_tests::mqtt::{self, id};

use super::*;
use crate::backends::work::restored_copy;

/// Each message's text, and the events that it may cause.
const CHOICES: [(&str, &[&str]); 4] =
    [("none", &[]), ("push", &["offline"]), ("receipt", &["delivered"]), ("both", &["offline", "delivered"])];
const PUSHES: [&str; 2] = ["push bob push", "push bob both"];
const RECEIPTS: [&str; 2] = ["receipt bob receipt", "receipt bob both"];

fn post_choices(node: &Broker) {
    for (text, events) in CHOICES {
        let properties = json!({"correlation_data": text});
        post(node, &json!({"topic": INBOX, "payload": text, "qos": 1, "events": events, "properties": properties}));
    }
}

/// Bob's phone fetches and acknowledges the messages of [`CHOICES`], and leaves again.
#[track_caller]
fn fetch_choices(node: &Broker, bob: &Account) {
    let mut phone = node.resume_session(bob, "phone");
    for (text, _) in CHOICES {
        assert_eq!(phone.expect(INBOX, text).user_properties(), []);
    }
    phone.disconnect();
    node.rest.wait_offline("phone");
}

#[test]
fn each_protocol_restricts_the_events_of_a_message_and_of_a_room() {
    let options = BrokerOptions::new().set("limits.trusted_users", ["relay-token"]);
    let node = Native::start(options.set("acl.publish_topics", [INBOX]));
    let broker = &node.broker;
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let mut backend = broker.resume_session(&node.root, "backend");
    backend.subscribe(&EVENT_FILTERS);
    let mut expect_events = |pushes: &[&str]| {
        assert_eq!(events_so_far(broker, &mut backend), pushes);
        fetch_choices(broker, &bob);
        assert_eq!(events_so_far(broker, &mut backend), RECEIPTS);
    };

    post_choices(broker);
    expect_events(&PUSHES);

    let mut relay = broker.clean_client(&broker.user("relay"), "relay");
    for (text, events) in CHOICES {
        let message = Publish::new(INBOX, text, 2).with(id::CORRELATION_DATA, mqtt::Value::Bytes(text.into()));
        relay.publish_burst([message.with_user_property(EVENTS, &events.join(", "))]);
    }
    expect_events(&PUSHES);

    let mut channel = node.backend();
    for (text, events) in CHOICES {
        let names = amqp::Value::Array(events.iter().map(|name| (*name).into()).collect());
        let headers = table([(EVENTS, names), ("x-correlation-id", text.into()), ("x-userids", "bob,cy".into())]);
        let message = amqp::Message::new("chat.{userid}.inbox", text).with(|all| all.headers = headers);
        assert_eq!(channel.publish(&message), Ok(Confirm::Routed));
    }
    expect_events(&["push bob push", "push cy push", "push bob both", "push cy both"]);

    // The field has precedence over a forwarded property, and a repeat causes nothing.
    for (text, events) in CHOICES.into_iter().chain(CHOICES) {
        let properties = json!({"correlation_data": text, "user_properties": [[EVENTS, "forwarded"]]});
        let mut message = json!({"topic": ROOM, "payload": text, "qos": 2, "userids": ["bob"], "events": events});
        message["idempotency_key"] = json!(text);
        message["properties"] = properties;
        post(broker, &message);
    }
    expect_events(&PUSHES);
}

#[test]
fn a_restricted_message_for_an_amqp_queue_reaches_no_session() {
    let node = Native::start(BrokerOptions::new());
    node.broker.leave_session(&node.root, "watcher", &["jobs"]);
    let mut channel = node.backend();
    channel.declare(&Queue::durable("jobs")).unwrap();
    let message = amqp::Message::direct("jobs", "job").with(|all| all.headers = table([(EVENTS, "".into())]));
    assert_eq!(channel.publish(&message), Ok(Confirm::Routed));
    assert_eq!(channel.drain("jobs"), ["job"]);
    post(&node.broker, &json!({"topic": "jobs", "payload": "end", "qos": 1}));
    node.broker.resume_session(&node.root, "watcher").expect("jobs", "end");
}

#[test]
fn the_restriction_survives_a_crash_and_a_restore() {
    let mut old = Broker::start_default();
    let root = old.superuser("root");
    let bob = old.user("bob");
    old.leave_session(&root, "backend", &EVENT_FILTERS);
    let mut phone = old.resume_session(&bob, "phone");
    phone.subscribe(&[INBOX]);
    phone.auto_ack = false;
    post_choices(&old);
    let restored = restored_copy(&old, BrokerOptions::new());
    old.kill9();
    old.start_again();

    for node in [&old, &restored] {
        let mut backend = node.resume_session(&root, "backend");
        assert_eq!(events_so_far(node, &mut backend), PUSHES);
        fetch_choices(node, &bob);
        assert_eq!(events_so_far(node, &mut backend), RECEIPTS);
    }
}

#[test]
fn the_command_line_sets_the_events_and_the_flag() {
    let broker = Broker::start_default();
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let mut backend = broker.resume_session(&broker.superuser("root"), "backend");
    backend.subscribe(&EVENT_FILTERS);
    broker.cli(&format!("publish {INBOX} typing --online-only"), 0);
    for (text, events) in CHOICES {
        broker.cli(&format!("publish {INBOX} {text} --qos 1 --events={}", events.join(",")), 0);
    }
    assert_eq!(events_so_far(&broker, &mut backend), PUSHES);
    fetch_choices(&broker, &bob);
}
