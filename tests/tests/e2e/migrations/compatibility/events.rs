//! Checks the push events, receipts and dropped events of 2.3.0. `examples/fixtures/events.rs` writes them.

use std::net::SocketAddr;

use ciqadamq_tests::amqp::Login;
use ciqadamq_tests::fixtures::account;
use ciqadamq_tests::{Broker, Version};
use serde_json::{Value, json};

use super::data::{assert_properties, backend, resume};

pub(super) fn check(broker: &Broker, amqp: SocketAddr) {
    backend(broker).publish_ok("chat/notified/4", "new", 1);
    // The push event of message 3 has expired with its message.
    let mut worker = resume(broker, "root", Version::V5, "push-worker");
    let push = worker.message().event("offline");
    assert_eq!((&push["topic"], &push["reason"]), (&json!("chat/notified/2"), &json!("offline")));
    assert_eq!(push["payload"], "pushed");
    assert_describes_properties(&push);
    assert_eq!(worker.message().event("offline")["payload"], "new");

    let loss = resume(broker, "root", Version::V5, "loss-worker").message().event("dropped");
    assert_eq!((&loss["clientid"], &loss["reason"]), (&json!("notified"), &json!("expired")));

    let mut device = resume(broker, "notified", Version::V5, "notified");
    assert_properties(&device.expect("chat/notified/2", "pushed"));
    device.expect("chat/notified/4", "new");
    let mut receipts = Login::from(&account("root")).connect(amqp).unwrap();
    receipts.consume("receipts").unwrap();
    // When the fixture was written, the first receipt was already queued, and the broker still waited for the second
    // message's acknowledgement.
    for number in [1, 2, 4] {
        let message = receipts.delivery().message;
        assert_eq!(message.key, "$events.delivered.notified");
        let receipt: Value = serde_json::from_slice(&message.body).unwrap();
        assert_eq!(receipt["topic"], format!("chat/notified/{number}"));
        assert_eq!(receipt["clientid"], "notified");
        if number != 4 {
            assert_describes_properties(&receipt);
        }
    }
}

/// The device was connected until the broker ended, and had not acknowledged its message.
pub(super) fn check_unacknowledged(broker: &Broker) {
    let push = resume(broker, "root", Version::V5, "late-push-worker").message().event("offline");
    assert_eq!((&push["payload"], &push["reason"]), (&json!("unacknowledged"), &json!("disconnected")));
}

#[track_caller]
fn assert_describes_properties(event: &Value) {
    assert_eq!(event["content_type"], "text/plain");
    assert_eq!(event["user_properties"], json!([["name", "first"], ["name", "second"]]));
}
