//! Groups that deliver over HTTP. The tests of work queues have the rules of lanes and parking.

pub mod application;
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

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Client, eventually};
use serde_json::{Value, json};

use self::application::{Application, Request};
use super::chat::{leave_session, resume};
use super::declared::{TOPIC, clean_client, listed, numbers, send};
use crate::storage::backup::run;
use crate::storage::store::wait_for_problem;

const SECRET: &str = "whsec_dGhlIGZpcnN0IHNlY3JldCBvZiB0aGVzZSB0ZXN0cw==";
const SHARE_NAME: &str = "http+app";
const GROUP: &str = "http+app/chatsync";
const TITLE: &str = "HTTP group app";
const FILTERS: &str = "http_groups.app.filters";

pub fn options(app: &Application) -> BrokerOptions {
    BrokerOptions::new()
        .set("http_groups.app.url", app.url())
        .set(FILTERS, [TOPIC])
        .set("http_groups.app.batches", false)
        .set("http_groups.app.secret", SECRET)
}

/// A connected device of a new user.
#[track_caller]
fn phone(node: &Broker, userid: &str) -> Client {
    clean_client(node, &node.user(userid), userid)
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
        let problem = wait_for_problem(node, kind, name).to_string();
        parts.iter().all(|part| problem.contains(part)).then_some(())
    });
}

#[track_caller]
fn wait_for_no_problem(node: &Broker) {
    eventually("no problem is left", || {
        (node.rest.get("/api/v1/problems").json()["problems"] == json!([])).then_some(())
    });
}
