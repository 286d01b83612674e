//! Web applications as they are deployed: gunicorn and PHP-FPM behind nginx, and Express.
//!
//! The applications are in `tests/clients/servers`. The tests count requests and items, because times depend on the machine.

mod addresses;
mod backend;
mod bad_texts;
mod error_pages;
mod journal;
mod outages;
mod overload;
mod pushes;

use std::ops::Range;
use std::time::Duration;

use ciqadamq_tests::chatsync::{numbers, send};
use ciqadamq_tests::http_group::{FILTERS, SECRET};
use ciqadamq_tests::{Broker, BrokerOptions, eventually, eventually_within, happens_within};
use serde_json::{Value, json};

use self::backend::Backend;
use self::journal::Texts;
use super::{TITLE, expect_status, phone, wait_for_no_problem};

/// The filter of the texts. A phone's lane is its userid, and the API has a lane for each topic.
const TEXTS: &str = "chatsync/#";
const PUSHES: &str = "$events/offline/+";
const TIMEOUT_SECS: &str = "http_groups.app.timeout_secs";
const PARK_AFTER_SECS: &str = "http_groups.app.park_after_secs";
/// These tests wait for timeouts, retries and handovers.
const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Single,
    Batches,
}

fn options(url: &str, form: Form) -> BrokerOptions {
    let options = BrokerOptions::new()
        .set("http_groups.app.url", url)
        .set(FILTERS, [TEXTS])
        .set("http_groups.app.secret", SECRET);
    match form {
        Form::Single => options.set("http_groups.app.batches", false),
        Form::Batches => options.set("http_groups.app.batches", true),
    }
}

/// Publishes the same payloads in each of these lanes through the API, which needs no account for a lane.
#[track_caller]
fn publish(node: &Broker, lanes: Range<usize>, payloads: &[String]) -> Texts {
    let topics: Vec<_> = lanes.map(|lane| format!("chatsync/{lane}")).collect();
    for payload in payloads {
        for topics in topics.chunks(100) {
            let messages = topics.iter().map(|topic| json!({"topic": topic, "payload": payload, "qos": 1}));
            let response = node.rest.post("/api/v1/publish", &json!({"messages": Value::from_iter(messages)}));
            assert_eq!(response.status, 200, "{}", response.text());
        }
    }
    topics.into_iter().map(|topic| (topic, payloads.to_vec())).collect()
}

/// Connects a phone of each new user, and sends the same numbers from each.
#[track_caller]
fn send_from_phones(node: &Broker, userids: &[&str], range: Range<usize>) -> Texts {
    for userid in userids {
        send(&mut phone(node, userid), range.clone());
    }
    userids.iter().map(|userid| (userid.to_string(), numbers(range.clone()))).collect()
}

/// The queue's row in the list of groups.
#[track_caller]
fn queue(node: &Broker, filter: &str) -> Value {
    let groups = node.rest.get("/api/v1/groups").json()["groups"].take();
    groups.as_array().unwrap().iter().find(|group| group["filter"] == filter).cloned().unwrap_or_default()
}

/// The session that reads the queue, or null.
#[track_caller]
fn reader(node: &Broker, filter: &str) -> Value {
    node.rest.session(&format!("$bridge/http+app/{filter}")).unwrap_or_default()
}

#[track_caller]
fn reading_node(node: &Broker, filter: &str) -> u8 {
    eventually("a node reads the queue", || reader(node, filter)["node"].as_u64()?.try_into().ok())
}

/// The number of parked messages, if the backend has acknowledged all others.
#[track_caller]
fn parked_if_drained(node: &Broker, filter: &str) -> Option<usize> {
    // A message moves between the queue and its reader, so the queue must be the same before and after.
    let before = queue(node, filter);
    let reader = reader(node, filter);
    let parked = before["work"]["parked"].as_u64()?;
    let is_drained = before["backlog"] == parked && reader["queued"] == 0 && reader["inflight"] == 0;
    (is_drained && queue(node, filter) == before).then_some(parked as usize)
}

/// Returns the number of parked messages.
#[track_caller]
fn wait_until_drained(node: &Broker, filter: &str) -> usize {
    eventually_within(PATIENCE, "the queue is drained", || parked_if_drained(node, filter))
}

/// Waits until the application has handled exactly these texts in order, and the queue is drained. Returns the number of
/// parked messages.
#[track_caller]
fn wait_for_texts(backend: &Backend, node: &Broker, sent: &Texts) -> usize {
    let count = |texts: &Texts| texts.values().map(Vec::len).sum::<usize>();
    let has_all = happens_within(PATIENCE, || count(&backend.journal().texts()) >= count(sent));
    assert!(has_all, "{} of {} texts have arrived", count(&backend.journal().texts()), count(sent));
    let parked = wait_until_drained(node, TEXTS);
    assert_eq!(&backend.journal().texts(), sent);
    parked
}

/// Waits until `status` says that the backend is down, with this in the cause.
#[track_caller]
fn expect_down(node: &Broker, cause: &str) {
    expect_status(node, "bridge", TITLE, &[r#""severity":"critical""#, cause]);
}

/// The node's requests for a queue that have had another outcome than `ok`.
#[track_caller]
fn failed_requests(node: &Broker, filter: &str) -> usize {
    let group = format!("http+app/{filter}");
    let count = |outcome| node.rest.metric("ciqadamq_http_group_requests_total", &[&group, outcome]) as usize;
    ["status", "invalid_response", "no_response", "no_connection"].into_iter().map(count).sum()
}
