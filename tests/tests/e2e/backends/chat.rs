//! What a chat backend needs: presence, push events, long retention and the example.

mod aliases;
mod crowd;
#[cfg(unix)]
pub mod example;
mod phones;
mod presence;
mod push;
mod receipts;
pub mod retention;

use ciqadamq_tests::{Account, Broker, Client, Message, Version};
use serde_json::Value;

/// Leaves an offline persistent session with these filters.
#[track_caller]
pub fn leave_session(node: &Broker, user: &Account, client_id: &str, filters: &[&str]) {
    let mut client = resume(node, user, client_id);
    client.subscribe(filters);
    client.disconnect();
    node.rest.wait_offline(client_id);
}

#[track_caller]
pub fn resume(node: &Broker, user: &Account, client_id: &str) -> Client {
    node.connect_when_available(&user.connect(Version::V5, client_id).persistent(3600).keep_alive(0)).0
}

/// The JSON of an event, whose topic must name its user.
#[track_caller]
pub fn event(kind: &str, message: &Message) -> Value {
    let event: Value = serde_json::from_slice(&message.payload).unwrap();
    assert_eq!(message.topic, format!("$events/{kind}/{}", event["userid"].as_str().unwrap()));
    assert!(event["at"].is_i64(), "{event}");
    event
}

/// Stores this many messages. One queue cannot fill the store, so each waits for a device of its own.
#[track_caller]
pub fn fill_store(node: &Broker, publisher: &mut Client, count: usize) {
    let user = node.user("filler");
    for number in 0..count {
        let topic = format!("chat/filler/{number}");
        leave_session(node, &user, &format!("filler{number}"), &[&topic]);
        publisher.publish_ok(&topic, "filling", 1);
    }
}
