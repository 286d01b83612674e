//! The list of stuck devices.

mod loops;
mod unacknowledged;

use ciqadamq_tests::Broker;
use serde_json::Value;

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
