//! Groups that deliver over HTTP. The tests of work queues have the rules of lanes and parking.

mod backlog;
mod batches;
mod cluster;
mod configuration;
mod edits;
mod failures;
mod headers;
#[cfg(target_os = "linux")]
mod lag;
mod requests;
mod rollouts;
mod security;
#[cfg(unix)]
mod servers;
mod window;

use ciqadamq_tests::chatsync::{TOPIC, numbers, send};
use ciqadamq_tests::http_group::{Application, FILTERS, Request, SECRET};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, eventually};
use serde_json::{Value, json};

const SHARE_NAME: &str = "http+app";
const GROUP: &str = "http+app/chatsync";
const TITLE: &str = "HTTP group app";

/// A connected device of a new user.
#[track_caller]
fn phone(node: &Broker, userid: &str) -> Client {
    node.clean_client(&node.user(userid), userid)
}

/// The payloads of one sender.
fn texts_of(userid: &str, requests: &[Request]) -> Vec<String> {
    let own = requests.iter().filter(|request| request.json["sender"] == userid);
    own.map(|request| request.json["payload"].as_str().unwrap().to_owned()).collect()
}

fn count_requests(node: &Broker, outcome: &str) -> usize {
    node.rest.metric("ciqadamq_http_group_requests_total", &[GROUP, outcome]) as usize
}

/// Waits until `status` has a problem of this kind with all these parts.
#[track_caller]
fn expect_status(node: &Broker, kind: &str, name: &str, parts: &[&str]) {
    eventually(&format!("the problem has {parts:?}"), || {
        let problem = node.rest.wait_for_problem(kind, name).to_string();
        parts.iter().all(|part| problem.contains(part)).then_some(())
    });
}

#[track_caller]
fn wait_for_no_problem(node: &Broker) {
    eventually("no problem is left", || {
        (node.rest.get("/api/v1/problems").json()["problems"] == json!([])).then_some(())
    });
}
