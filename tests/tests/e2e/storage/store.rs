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

/// The payloads that arrive before this message.
#[track_caller]
pub fn texts_until(client: &mut Client, topic: &str, payload: &str) -> Vec<String> {
    client.until(topic, payload).iter().map(|message| message.text()).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[track_caller]
fn store(broker: &Broker) -> Value {
    broker.rest.get("/api/v1/store").json()
}

#[track_caller]
pub fn wait_for_problem(broker: &Broker, kind: &str, name: &str) -> Value {
    eventually(&format!("{name} has the problem {kind}"), || {
        let problems = broker.rest.get("/api/v1/problems").json()["problems"].take();
        let has_kind = |problem: &Value| {
            problem["kind"] == kind || problem["other_kinds"].as_array().is_some_and(|all| all.contains(&kind.into()))
        };
        problems.as_array()?.iter().find(|problem| has_kind(problem) && problem["name"] == name).cloned()
    })
}

#[track_caller]
fn wait_for_line(broker: &Broker, parts: &[&str]) {
    let has_line = || broker.log().lines().any(|line| parts.iter().all(|part| line.contains(part)));
    eventually(&format!("a log line has {parts:?}"), || has_line().then_some(()));
}

/// What `GET /api/v1/queues/{name}` says about the use of a queue.
#[track_caller]
pub fn queue_details(broker: &Broker, name: &str) -> Value {
    broker.rest.get(&format!("/api/v1/queues/{name}")).json()["details"].take()
}
