//! Only the backend's properties have an effect, and no recipient gets anybody's.

use ciqadamq_tests::amqp::{self, Confirm, Queue, table};
use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::rabbitmq::{Management, import_admin};
use ciqadamq_tests::{Version, free_addresses};

use super::*;

#[test]
fn the_properties_of_an_ordinary_user_and_of_a_will_have_no_effect() {
    let node = Native::start(BrokerOptions::new().set("acl.publish_topics", [INBOX]));
    let broker = &node.broker;
    let bob = broker.user("bob");
    let eve = broker.user("eve");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let mut backend = broker.resume_session(&node.root, "backend");
    backend.subscribe(&EVENT_FILTERS);
    let marked = |text: &str, events: &str| {
        Publish::new(INBOX, text, 1).with_user_property(EVENTS, events).with_user_property(ONLINE_ONLY, "true")
    };

    broker.clean_client(&eve, "eve").publish_burst([marked("valid", ""), marked("invalid", "unknown")]);
    let headers = table([(EVENTS, "".into()), (ONLINE_ONLY, amqp::Value::Bool(true))]);
    let message = amqp::Message::new(INBOX_KEY, "amqp").with(|all| all.headers = headers);
    assert_eq!(node.log_in(&eve).unwrap().publish(&message), Ok(Confirm::Routed));
    assert_eq!(events_so_far(broker, &mut backend), ["push bob valid", "push bob invalid", "push bob amqp"]);
    broker.connect(&node.root.connect(Version::V5, "leaving").will(marked("will", ""))).accepted().0.cut();
    assert_eq!(backend.message().event("offline")["payload"], "will");

    let mut phone = broker.resume_session(&bob, "phone");
    for text in ["valid", "invalid", "amqp", "will"] {
        assert_eq!(phone.expect(INBOX, text).user_properties(), []);
    }
}

/// A plugin's message is stored with all its properties, as any message of an older release is.
#[test]
fn no_recipient_gets_the_properties_of_a_stored_message() {
    let app = Application::start();
    let [management] = free_addresses();
    let options = app.options().set("http_groups.app.filters", [INBOX]);
    let node = Native::start(options.set("rabbitmq.management_addr", management.to_string()));
    let broker = &node.broker;
    import_admin(broker);
    let bob = broker.user("bob");
    broker.leave_session(&bob, "phone", &[INBOX]);
    let mut backend = broker.resume_session(&node.root, "backend");
    backend.subscribe(&EVENT_FILTERS);
    let mut worker = node.backend();
    worker.declare(&Queue::durable("dead")).unwrap();
    worker.bind_to("amq.fanout", "dead", "").unwrap();
    worker.declare_bound(&Queue::durable("input").with("x-dead-letter-exchange", "amq.fanout"), &[INBOX_KEY]);
    eventually("the HTTP group exists", || broker.rest.get("/api/v1/groups").text().contains("http+app").then_some(()));

    let properties = json!({"delivery_mode": 2, "headers": {EVENTS: "", ONLINE_ONLY: "true", "id": "7"}});
    let message =
        json!({"properties": properties, "routing_key": INBOX_KEY, "payload": "x", "payload_encoding": "string"});
    Management(management).ok("POST", "exchanges/%2F/amq.topic/publish", &message);

    let pairs = json!([["id", "7"]]);
    assert_eq!(backend.message().event("offline")["user_properties"], pairs);
    let mut phone = broker.resume_session(&bob, "phone");
    assert_eq!(phone.expect(INBOX, "x").user_properties(), [("id", "7")]);
    assert_eq!(backend.message().event("delivered")["user_properties"], pairs);
    assert_eq!(app.accepted(1)[0].json["properties"]["user_properties"], pairs);
    let delivery = worker.get("input", false).unwrap().unwrap();
    assert_eq!(delivery.message.properties.headers, table([("id", "7".into())]));
    worker.reject(delivery.tag, false);
    let letter = eventually("the letter arrives", || worker.get("dead", true).unwrap()).message.properties.headers;
    assert!(letter.contains_key("id") && !letter.contains_key(EVENTS) && !letter.contains_key(ONLINE_ONLY));
}
