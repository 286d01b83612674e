//! Day-to-day operation: diagnosis, traces, publishing over REST, the read-only token and the console.

pub mod amqp_queues;
mod console;
mod denied_publishes;
mod diagnosis;
mod different_settings;
mod listings;
mod messages;
mod queues;
mod read_only;
mod records;
mod stuck;

use ciqadamq_tests::Broker;
use serde_json::Value;

/// One field of each item of a listing.
#[track_caller]
fn column(broker: &Broker, path: &str, field: &str) -> Vec<Value> {
    let body = broker.rest.get(&format!("/api/v1/{path}")).json();
    let items = body[path.split('?').next().unwrap()].as_array().unwrap_or_else(|| panic!("{path}: {body}"));
    items.iter().map(|item| item[field].clone()).collect()
}

#[track_caller]
fn publish(broker: &Broker, body: Value) -> Value {
    let response = broker.rest.post("/api/v1/publish", &body);
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()
}
