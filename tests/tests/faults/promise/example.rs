//! `examples/chat-http` as the backend of an HTTP group, and the steps in which it fails.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use ciqadamq_tests::{BrokerOptions, Cluster, Random, Signal, programs, random_token, request};
use serde_json::json;

use super::steps::{self, Step, chat, chat_for_a_moment, wait_until};
use super::{Run, userids};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chat-http");
const REQUESTS: &str = "ciqadamq_http_group_requests_total";
/// A busy machine can make a healthy backend miss this time, which only adds a fault to the run.
const TIMEOUT_SECS: i64 = 3;

const FAULTS: [Step<Example>; 7] = [
    ("phones send invalid messages", send_invalid),
    ("the backend is killed", kill_backend),
    ("the backend is paused", pause_backend),
    ("the backend and all nodes are killed", kill_all),
    ("the node that posts is killed", kill_posting_node),
    ("the leader is killed", steps::kill_leader),
    ("a node is paused", steps::pause_node),
];

/// What the broker and the backend must agree on.
pub struct Endpoint {
    addr: SocketAddr,
    url: String,
    secret: String,
}

/// Dropping the value kills the backend.
pub struct Example {
    command: Command,
    process: Child,
}

impl Endpoint {
    pub fn at(addr: SocketAddr) -> Self {
        Self { addr, url: format!("http://{addr}/events"), secret: format!("whsec_{}", random_token()) }
    }

    pub fn options(&self) -> BrokerOptions {
        BrokerOptions::new()
            .set("http_groups.backend.url", self.url.as_str())
            .set("http_groups.backend.secret", self.secret.as_str())
            .set("http_groups.backend.filters", ["chatsync/+"])
            .set("http_groups.backend.timeout_secs", TIMEOUT_SECS)
    }
}

impl Example {
    pub fn start(Endpoint { addr, url, secret }: &Endpoint, cluster: &Cluster) -> Self {
        let apis: Vec<_> = cluster.nodes().iter().map(|node| format!("http://{}", node.rest.addr)).collect();
        let settings = [
            format!("CIQADAMQ_API_URLS={}", apis.join(",")),
            format!("CIQADAMQ_API_TOKEN={}", cluster[1].rest.token),
            format!("CIQADAMQ_WS_URLS=ws://{}", cluster[1].ws),
            format!("CIQADAMQ_BACKEND_URL={url}"),
            format!("CIQADAMQ_WEBHOOK_SECRET={secret}"),
        ];
        let file = cluster[1].dir().join("backend.env");
        fs::write(&file, settings.join("\n")).unwrap();
        let mut command = programs::chat_python();
        command.arg(programs::script("work/chat_http.py")).arg(file).stdout(Stdio::piped());
        command.env("PYTHONPATH", DIR).env("USERIDS", userids().join(","));
        let mut example = Self { process: command.spawn().unwrap(), command };
        example.wait_until_listening();
        let unsigned = request(*addr, "POST", "/events", &[], Some(br#"{"type": "unknown"}"#)).unwrap();
        assert_eq!(unsigned.status, 401);
        example
    }

    fn kill(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None, "the backend has ended by itself");
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn start_again(&mut self) {
        self.process = self.command.spawn().unwrap();
        self.wait_until_listening();
    }

    /// The backend exits if it cannot start within a minute.
    fn wait_until_listening(&mut self) {
        let mut line = String::new();
        BufReader::new(self.process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(line.starts_with("chat: "), "the backend has not started: {line}");
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        // The process may have exited already.
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

pub fn round(order: &mut Random) -> Vec<Step<Example>> {
    let mut round = order.shuffled(FAULTS);
    round.push(("each device reads its epoch", steps::move_phones));
    round
}

/// Unless the backend acknowledges them, the letters behind them wait for an hour.
fn send_invalid(run: &mut Run<Example>) {
    let objects = [
        json!({"id": "1", "text": "no recipient"}),
        json!({"id": "2", "to": "a/stranger", "text": ""}),
        json!({"id": "3", "to": ["u0"], "text": ""}),
        json!({"id": "4", "room": "u0,u1,u2", "text": "from an outsider"}),
        json!({"id": "5", "to": "u0", "text": "é".repeat(200_000)}),
        json!({"id": "\0", "to": "u0", "text": ""}),
    ];
    let others = [Vec::new(), b"null".to_vec(), vec![0xff], vec![b'['; 100_000]];
    for payload in objects.iter().map(|object| object.to_string().into_bytes()).chain(others) {
        run.phones.last().unwrap().send_payload(payload);
    }
    chat(run);
}

fn kill_backend(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    run.backend.kill();
    chat(run);
    run.backend.start_again();
}

/// The backend then handles requests that the broker has given up, beside their retries.
fn pause_backend(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    let before = requests(run, "no_response");
    Signal::Stop.send(run.backend.process.id());
    chat(run);
    wait_until(run, "a request times out", || requests(run, "no_response") != before);
    Signal::Continue.send(run.backend.process.id());
}

fn kill_all(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    run.cluster.ids().for_each(|node| run.cluster.kill(node));
    run.backend.kill();
    chat(run);
    run.cluster.ids().for_each(|node| run.cluster[node].spawn());
    run.backend.start_again();
    run.cluster.wait_ready();
}

fn kill_posting_node(run: &mut Run<Example>) {
    let before = requests(run, "ok");
    chat(run);
    run.settle();
    let counts = run.cluster.ids().zip(before).zip(requests(run, "ok"));
    let ((node, _), _) = counts.max_by_key(|((_, before), after)| after - before).unwrap();
    steps::kill_node(run, node);
}

/// Each node's number of requests with this outcome.
fn requests(run: &Run<Example>, outcome: &str) -> Vec<u64> {
    run.cluster.nodes().iter().map(|node| node.rest.metric(REQUESTS, &[outcome]) as u64).collect()
}
