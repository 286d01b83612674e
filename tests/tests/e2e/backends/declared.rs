//! Declared groups. The session state's tests have the variants.

mod api;
mod cluster;
mod members;
mod outages;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, Client, Response, Version};
use serde_json::{Value, json};

pub const TOPIC: &str = "chatsync";
pub const SHARED: &str = "$share/workers/chatsync";
pub const PATH: &str = "/api/v1/groups/workers%2Fchatsync";

#[track_caller]
pub fn put(node: &Broker, path: &str, limits: &Value) -> Response {
    node.rest.call("PUT", path, Some(limits))
}

#[track_caller]
fn declare(node: &Broker) {
    let response = put(node, PATH, &json!({}));
    assert_eq!(response.status, 201, "{}", response.text());
}

/// The group's row in the listing, or null.
#[track_caller]
pub fn listed(node: &Broker, name: &str) -> Value {
    let groups = node.rest.get("/api/v1/groups").json()["groups"].take();
    groups.as_array().unwrap().iter().find(|group| group["name"] == name).cloned().unwrap_or_default()
}

pub fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Publishes numbered messages, and waits for their acknowledgements.
#[track_caller]
pub fn send(client: &mut Client, range: std::ops::Range<usize>) {
    client.publish_burst(numbers(range).iter().map(|text| Publish::new(TOPIC, text, 1)));
}

#[track_caller]
pub fn clean_client(node: &Broker, account: &Account, client_id: &str) -> Client {
    node.connect_when_available(&account.connect(Version::V5, client_id).keep_alive(0)).0
}

/// All messages that wait in the group, as a new worker with a clean session gets them.
#[track_caller]
fn work_off(node: &Broker, account: &Account) -> Vec<String> {
    let mut worker = clean_client(node, account, "new-worker");
    worker.subscribe(&[SHARED]);
    worker.publish_ok(TOPIC, "end", 1);
    let texts = worker.until(TOPIC, "end").iter().map(|message| message.text()).collect();
    worker.disconnect();
    node.rest.wait_gone("new-worker");
    texts
}
