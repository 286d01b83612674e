//! What the store drops, whom it tells, and what an operator sees of it. The session state's tests have the exact order.

mod accounts;
mod delayed;
mod groups;
mod losses;
mod queues;
mod rights;

use ciqadamq_tests::{Broker, Client, Version};
use serde_json::Value;

/// A superuser with a clean session.
#[track_caller]
fn backend(broker: &Broker) -> Client {
    broker.client(&broker.superuser("backend"), Version::V5, "backend")
}

/// The payloads that arrive before this message.
#[track_caller]
fn texts_until(client: &mut Client, topic: &str, payload: &str) -> Vec<String> {
    client.until(topic, payload).iter().map(|message| message.text()).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[track_caller]
fn store(broker: &Broker) -> Value {
    broker.rest.get("/api/v1/store").json()
}
