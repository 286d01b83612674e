//! Work queues, idempotency keys and epochs. The session state's tests have the long timings and the kinds of loss.

mod cluster;
mod declarations;
mod epochs;
mod failures;
mod key_refusals;
mod keys;
mod lanes;
mod libraries;
mod members;
mod opt_in;

use ciqadamq_tests::chatsync::{PATH, SHARED, TOPIC, numbers, send};
use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::mqtt::{Publish, kind, packet};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, EPOCH, Message, Outcome, Response, Version, eventually};
use serde_json::{Value, json};

const GROUP: &str = "workers/chatsync";
const INBOX: &str = "chat/bob/inbox";

const KEY: &str = "x-idempotency-key";
const DUPLICATES: &str = "ciqadamq_idempotency_duplicates_total";
const UNSPECIFIED_ERROR: u8 = 0x80;

#[track_caller]
fn declare(node: &Broker, work: &Value) {
    let response = node.rest.put(PATH, &json!({"work": work}));
    assert!(response.status < 300, "{}", response.text());
}

/// Makes a client a member that acknowledges nothing by itself.
#[track_caller]
fn join(mut client: Client) -> Client {
    client.auto_ack = false;
    client.subscribe(&[SHARED]);
    client
}

/// Receives this message of the group, and sends PUBACK with a Reason Code.
#[track_caller]
fn respond(worker: &mut Client, text: &str, code: u8) {
    let message = worker.expect(TOPIC, text);
    respond_to(worker, &message, code);
}

#[track_caller]
fn respond_to(worker: &mut Client, message: &Message, code: u8) {
    let [high, low] = message.packet_id.unwrap().to_be_bytes();
    worker.send(&packet(kind::PUBACK, 0, &[high, low, code]));
}

/// Waits until so many messages are `failing` or `parked`, and returns them with their payloads.
#[track_caller]
fn wait_for_failed(node: &Broker, state: &str, count: usize) -> Vec<Value> {
    eventually(&format!("{count} messages are {state}"), || {
        let list = node.rest.get(&format!("{PATH}/failed?state={state}&payloads=true")).json();
        list["messages"].as_array().filter(|messages| messages.len() == count).cloned()
    })
}

/// A message for bob.
fn keyed(key: &str, text: &str, qos: u8) -> Publish {
    Publish::new(INBOX, text, qos).with_user_property(KEY, key)
}

fn keyed_json(key: &str, text: &str) -> Value {
    json!({"topic": INBOX, "payload": text, "qos": 1, "idempotency_key": key})
}

#[track_caller]
fn post(node: &Broker, body: &Value) -> Response {
    node.rest.post("/api/v1/publish", body)
}

/// Publishes a message that the API must accept, and returns whether it was a repeat.
#[track_caller]
fn is_duplicate(node: &Broker, message: &Value) -> bool {
    let response = post(node, message);
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()["duplicates"] == json!([0])
}

/// Restores a backup of this broker into a new one.
#[track_caller]
pub fn restored_copy(old: &Broker, options: BrokerOptions) -> Broker {
    old.cli("backup saved", 0);
    let new = Broker::start(options);
    std::fs::copy(old.dir().join("saved"), new.dir().join("saved")).unwrap();
    new.cli("restore saved", 0);
    new
}
