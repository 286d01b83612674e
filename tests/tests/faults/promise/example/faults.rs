//! The steps of a round on the recommended site. A new fault needs a function, and a row in one of the tables.
//!
//! Some devices have mishaps during each [`chat`], so they fail while the nodes and the backend do.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::{Random, Signal};
use serde_json::json;

use super::{Example, device_faults, old_disks, proxy_faults};
use crate::promise::steps::{self, Step, chat, chat_for_a_moment, choose_node, wait_until};
use crate::promise::{Run, runs_without};
use crate::violations::Kind;

const REQUESTS: &str = "ciqadamq_http_group_requests_total";
/// The default of `timeout_secs`, which is longer than a failed run waits for anything.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time without a request, a node has closed its connections to the backend.
const LULL: Duration = Duration::from_secs(3);
const NETWORK_CUT: Duration = Duration::from_secs(3);

const FAULTS: &[Step<Example>] = &[
    ("phones send invalid messages", send_invalid),
    ("the backend is killed", kill_backend),
    ("the backend is paused", pause_backend),
    ("the backend and all nodes are killed", kill_all),
    ("all nodes return on old copies of their disks", old_disks::restore),
    ("the node that posts is killed", kill_posting_node),
    ("the leader is killed", steps::kill_leader),
    ("a node is paused", steps::pause_node),
    ("a name server is silent and the network fails", silence_name_server),
    ("nginx responds with 502 during a deployment", proxy_faults::deploy),
    ("nginx times out and responds with 504", proxy_faults::time_out),
    ("nginx limits the rate and responds with 429", proxy_faults::limit_rate),
    ("one instance of three is broken", proxy_faults::break_instance),
];

/// Without batches, an error page acknowledges a letter. Version 2.7.0 also stays with a node that is refused.
const BATCH_FAULTS: &[Step<Example>] = &[
    ("nginx responds with error pages and 200", proxy_faults::send_error_pages),
    ("nginx refuses the node that posts", proxy_faults::refuse_posting_node),
];

/// These need a situation that the mishaps would reach only by chance.
const DEVICE_FAULTS: &[Step<Example>] = &[
    ("a phone is killed during its backlog", device_faults::kill_in_backlog),
    ("a device is killed with a full outbox", device_faults::kill_with_full_outbox),
    ("a long letter is cut on both of its ways", device_faults::cut_long_letter),
    ("a phone's queue is purged", device_faults::purge),
    ("a CONNECT arrives after its phone has given it up", device_faults::delay_connects),
];

pub fn round(order: &mut Random, has_batches: bool) -> Vec<Step<Example>> {
    let mut faults = DEVICE_FAULTS.to_vec();
    // The printed client knows only one node. Letters would be late while that is down, which is no loss.
    if !runs_without("client") {
        faults.extend(FAULTS);
        faults.extend(if has_batches { BATCH_FAULTS } else { &[] });
    }
    let mut round = order.shuffled(faults);
    round.insert(0, ("all is well", steps::chat_undisturbed));
    round.push(("all devices reconnect, and read their epochs", device_faults::reconnect_all));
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
        run.devices.writer_of("u7").send_payload(&payload);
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
    run.backend.signal(Signal::Stop);
    chat(run);
    thread::sleep(REQUEST_TIMEOUT);
    wait_until(run, "a request times out", || requests(run, "no_response") != before);
    run.backend.signal(Signal::Continue);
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
    chat(run);
    run.settle();
    let poster = run.backend.latest_poster();
    let node = run.cluster.ids().find(|node| run.cluster[*node].tcp.ip() == poster).unwrap();
    steps::kill_node(run, node);
}

/// The cut hits one node or all. Every node must serve again, and all letters arrive, before the name server is repaired.
fn silence_name_server(run: &mut Run<Example>) {
    let nodes = if run.random.below(3) == 0 { vec![choose_node(run)] } else { run.cluster.ids().collect() };
    run.violations.say(&format!("  the cut hits {nodes:?}"));
    chat_for_a_moment(run);
    run.cluster.site().name_servers[0].silence();
    run.cluster.cut_off_for(&nodes, NETWORK_CUT);
    chat(run);
    expect_all_ready(run);
    run.violations.say("  the wait for the nodes is over");
    run.settle();
    // The next letters need a new connection, and so the backend's address.
    thread::sleep(LULL);
    chat(run);
    run.settle();
    // A node may have been ready only because it had not noticed the cut yet.
    expect_all_ready(run);
    let name_server = &run.cluster.site().name_servers[0];
    wait_until(run, "a look-up meets the silent name server", || name_server.ignored_queries() > 0);
    name_server.repair();
    run.cluster.wait_ready();
}

fn expect_all_ready(run: &Run<Example>) {
    run.violations.expect(Kind::Stuck, || {
        run.cluster.ids().try_for_each(|node| match run.cluster[node].rest.get("/ready") {
            response if response.status == 200 => Ok(()),
            response => Err(format!("node {node} is not ready: {}", response.text())),
        })
    });
}

/// Each node's number of requests with this outcome.
fn requests(run: &Run<Example>, outcome: &str) -> Vec<u64> {
    run.cluster.nodes().iter().map(|node| node.rest.metric(REQUESTS, &[outcome]) as u64).collect()
}
