//! Publishing and Retained Messages over REST.

use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};
use serde_json::json;

use super::{column, publish};

#[test]
fn a_published_batch_survives_a_crash_in_order() {
    let mut broker = Broker::start_default();
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&["chat/ua/m"]);
    phone.disconnect();
    let mut messages =
        vec![json!({"topic": "state", "payload": "/wA=", "encoding": "base64", "qos": 1, "retain": true})];
    messages.extend((0..50).map(|n| json!({"topic": "chat/ua/m", "payload": n.to_string(), "qos": 1})));
    assert_eq!(publish(&broker, json!({"messages": messages})), json!({"published": 51, "unmatched": [0]}));

    broker.kill9();
    broker.start_again();
    let (mut phone, _) = broker.connect(&connect).accepted();
    for n in 0..50 {
        phone.expect("chat/ua/m", &n.to_string());
    }
    assert_eq!(broker.rest.get("/api/v1/retained/state").json(), messages[0]);
}

#[test]
fn one_invalid_message_refuses_the_batch() {
    let broker = Broker::start_default();
    let good = json!({"topic": "a", "payload": "eA==", "encoding": "base64", "retain": true});
    let topics =
        ["", "a/#", "a/+", "a\0", "a\n", "$delayed/1/a", &"a".repeat(65_536)].map(|topic| ("topic", json!(topic)));
    let others =
        [("qos", json!(3)), ("payload", json!("%")), ("payload", json!("A".repeat(2 << 20))), ("retian", json!(true))];
    for (field, value) in topics.into_iter().chain(others) {
        let mut bad = good.clone();
        bad[field] = value;
        let response = broker.rest.post("/api/v1/publish", &json!({"messages": [good, bad]}));
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(format!("messages[1].{field}"))));
    }
    assert!(column(&broker, "retained", "topic").is_empty());
}

#[test]
fn retained_messages_are_paged_and_deleted_in_both_stores() {
    for options in [BrokerOptions::new(), BrokerOptions::new().args(&["--enable", "rmqtt-retainer"])] {
        let broker = Broker::start(options);
        let messages =
            ["b/2", "a/1", "b/1", "b/3"].map(|topic| json!({"topic": topic, "payload": "x", "retain": true}));
        publish(&broker, json!({"messages": messages}));
        // rmqtt-retainer writes in the background.
        let wait_for = |topics: &[&str]| {
            eventually("the list changes", || (column(&broker, "retained", "topic") == topics).then_some(()))
        };
        wait_for(&["a/1", "b/1", "b/2", "b/3"]);
        assert_eq!(broker.rest.get("/api/v1/retained?limit=2").json()["next"], "b/1");
        assert_eq!(column(&broker, "retained?filter=b/%2B&after=b/1", "topic"), ["b/2", "b/3"]);
        let statuses =
            ["b%2F%23", "b%2F2", "b%2F4"].map(|topic| broker.rest.delete(&format!("/api/v1/retained/{topic}")).status);
        assert_eq!(statuses, [404, 204, 404]);
        wait_for(&["a/1", "b/1", "b/3"]);
    }
}
