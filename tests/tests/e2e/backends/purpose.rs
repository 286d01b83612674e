//! The backend says what a message is for. The session state's tests have each reason of a push event.

mod events;
mod hiding;
mod online_only;
mod refusals;
mod upgrade;

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rooms::to_users;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Outcome, eventually};
use serde_json::{Value, json};

const EVENTS: &str = "x-ciqadamq-events";
const ONLINE_ONLY: &str = "x-ciqadamq-online-only";
const ROOM: &str = "chat/{userid}/inbox";
const INBOX: &str = "chat/bob/inbox";
const INBOX_KEY: &str = "chat.bob.inbox";
const EVENT_FILTERS: [&str; 2] = ["$events/offline/+", "$events/delivered/+"];

/// Publishes a message that the API must accept, and returns the response.
#[track_caller]
fn post(node: &Broker, message: &Value) -> Value {
    let response = node.rest.post("/api/v1/publish", message);
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()
}

fn stored_messages(node: &Broker) -> Value {
    node.rest.get("/api/v1/store").json()["messages"].take()
}

/// The events that a subscriber of [`EVENT_FILTERS`] has got so far: a push event as its userid and payload, and a receipt
/// as its userid and Correlation Data.
#[track_caller]
fn events_so_far(node: &Broker, backend: &mut Client) -> Vec<String> {
    post(node, &json!({"topic": ROOM, "payload": "", "qos": 1, "userids": ["marker"]}));
    let mut events = Vec::new();
    loop {
        let event: Value = serde_json::from_slice(&backend.message().payload).unwrap();
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        match (text("userid"), text("reason")) {
            ("marker", _) => return events,
            (userid, "") => events.push(format!("receipt {userid} {}", text("correlation_data"))),
            (userid, _) => events.push(format!("push {userid} {}", text("payload"))),
        }
    }
}
