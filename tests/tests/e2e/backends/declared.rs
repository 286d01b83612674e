//! Declared groups. The session state's tests have the variants.

mod api;
mod cluster;
mod members;
mod outages;

use ciqadamq_tests::chatsync::{PATH, SHARED, TOPIC, numbers, send};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, Version};
use serde_json::{Value, json};

#[track_caller]
fn declare(node: &Broker) {
    let response = node.rest.put(PATH, &json!({}));
    assert_eq!(response.status, 201, "{}", response.text());
}

/// All messages that wait in the group, as a new worker with a clean session gets them.
#[track_caller]
fn work_off(node: &Broker, account: &Account) -> Vec<String> {
    let mut worker = node.clean_client(account, "new-worker");
    worker.subscribe(&[SHARED]);
    worker.publish_ok(TOPIC, "end", 1);
    let texts = worker.until(TOPIC, "end").iter().map(|message| message.text()).collect();
    worker.disconnect();
    node.rest.wait_gone("new-worker");
    texts
}
