//! The list of stuck devices.

mod loops;
mod unacknowledged;

use ciqadamq_tests::{Broker, BrokerOptions};
use serde_json::Value;

/// A message must then wait for 15 s, and a device that was disconnected stays in the list for 9 s.
fn short_timers() -> BrokerOptions {
    BrokerOptions::new().env("CIQADAMQ_TEST_SHORT_TIMERS", "1")
}

#[track_caller]
fn report(node: &Broker) -> Value {
    let response = node.rest.get("/api/v1/stuck-devices");
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()
}

/// The client id and the kind of each stuck device.
#[track_caller]
fn listed(node: &Broker) -> Vec<String> {
    let line = |device: &Value| ["clientid", "kind"].map(|field| device[field].as_str().unwrap()).join(" ");
    report(node)["devices"].as_array().unwrap().iter().map(line).collect()
}
