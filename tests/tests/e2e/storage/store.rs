//! What the store drops, whom it tells, and what an operator sees of it. The session state's tests have the exact order.

mod accounts;
mod delayed;
mod fleet;
mod groups;
mod losses;
mod memory;
mod problems;
mod queues;
mod rights;
mod trust;
mod untidy;
mod work;

use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::{Broker, Client, Version, eventually};
use serde_json::Value;

/// A superuser with a clean session.
#[track_caller]
fn backend(broker: &Broker) -> Client {
    broker.client(&broker.superuser("backend"), Version::V5, "backend")
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[track_caller]
fn store(broker: &Broker) -> Value {
    broker.rest.get("/api/v1/store").json()
}

#[track_caller]
fn wait_for_line(broker: &Broker, parts: &[&str]) {
    let has_line = || broker.log().lines().any(|line| parts.iter().all(|part| line.contains(part)));
    eventually(&format!("a log line has {parts:?}"), || has_line().then_some(()));
}
