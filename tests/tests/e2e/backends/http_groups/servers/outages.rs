//! nginx responds in the application's place: during a deployment, for maintenance, and to a node that it does not know.
//! Or a bad deployment of the application fails every text.

use std::thread;

use ciqadamq_tests::{Cluster, Zones};

use super::journal::TEXT;
use super::*;

const LANES: usize = 300;
/// How long a deployment goes on after `status` has named it.
const DEPLOYMENT: Duration = Duration::from_secs(3);
/// It is longer than the 2 s after which the broker would probe by itself.
const RETRY_AFTER_SECS: u32 = 4;

#[test]
fn a_deployment_costs_few_single_requests() {
    deploy(|url| options(url, Form::Single));
}

#[test]
fn a_deployment_costs_few_batches_and_parks_nothing() {
    deploy(|url| options(url, Form::Batches).set(PARK_AFTER_SECS, 1));
}

#[test]
fn a_deployment_that_lists_no_text_as_done_is_critical_until_its_rollback() {
    roll_back(Form::Batches, "store-fails", "the backend responded with 200, but listed no item as done");
}

#[test]
fn a_deployment_that_throws_for_every_batched_text_is_critical_until_its_rollback() {
    roll_back(Form::Batches, "store-throws", "the backend responded with 500");
}

#[test]
fn a_deployment_that_throws_for_every_single_text_is_critical_until_its_rollback() {
    roll_back(Form::Single, "store-throws", "the backend responded with 500");
}

#[test]
fn single_requests_follow_the_retry_after_of_a_503() {
    follow_retry_after(Form::Single, 503);
}

#[test]
fn batches_follow_the_retry_after_of_a_429() {
    follow_retry_after(Form::Batches, 429);
}

#[test]
fn allowed_nodes_take_over_the_single_requests_of_a_refused_one() {
    refuse_the_reading_node(Form::Single);
}

#[test]
fn allowed_nodes_take_over_the_batches_of_a_refused_one() {
    refuse_the_reading_node(Form::Batches);
}

#[track_caller]
fn deploy(options: impl Fn(&str) -> BrokerOptions) {
    let mut backend = Backend::new();
    backend.start_proxy("");
    let broker = Broker::start(options(&backend.url()));
    let sent = publish(&broker, 0..LANES, &numbers(0..2));
    expect_down(&broker, "the backend responded with 502");
    thread::sleep(DEPLOYMENT);
    backend.start_gunicorn(&["--workers=2"]);

    assert_eq!(wait_for_texts(&backend, &broker, &sent), 0);
    assert_eq!(backend.journal().count("handled", TEXT), 2 * LANES);
    let refused = backend.count_responses(502);
    println!("{refused} responses with 502");
    assert!(refused < LANES / 4, "{LANES} lanes have made {refused} requests during the deployment");
    wait_for_no_problem(&broker);
}

#[track_caller]
fn roll_back(form: Form, fault: &str, cause: &str) {
    let backend = Backend::with_gunicorn(&["--workers=2"]);
    backend.begin(fault);
    let broker = Broker::start(options(&backend.url(), form));
    let sent = publish(&broker, 0..20, &numbers(0..3));
    expect_down(&broker, cause);
    backend.end(fault);

    assert_eq!(wait_for_texts(&backend, &broker, &sent), 0);
    wait_for_no_problem(&broker);
}

#[track_caller]
fn follow_retry_after(form: Form, status: u16) {
    let mut backend = Backend::new();
    backend.begin("maintenance");
    backend.start_gunicorn(&[]);
    backend.start_proxy(&format!(
        "if (-f $document_root/maintenance) {{ add_header Retry-After {RETRY_AFTER_SECS} always; return {status}; }}"
    ));
    let broker = Broker::start(options(&backend.url(), form));
    let sent = publish(&broker, 0..50, &numbers(0..2));
    expect_down(&broker, &format!("the backend responded with {status}"));
    backend.end("maintenance");

    assert_eq!(wait_for_texts(&backend, &broker, &sent), 0);
    let responses = backend.responses();
    let last_refusal = responses.iter().rfind(|response| response.status == status).unwrap();
    let first_success = responses.iter().find(|response| response.status == 200).unwrap();
    let pause_secs = first_success.at_secs - last_refusal.at_secs;
    assert!(pause_secs > f64::from(RETRY_AFTER_SECS - 1), "the broker has paused for {pause_secs} s: {responses:#?}");
}

#[track_caller]
fn refuse_the_reading_node(form: Form) {
    // In zones, each node has its own source address.
    let mut backend = Backend::at(Zones::CLIENTS);
    let options = options(&backend.url(), form).without_routing_plugin();
    let mut cluster = Cluster::prepare_with(3, Some(Duration::ZERO), |_| options.clone());
    cluster.launch();
    cluster.wait_session_voters(&[1, 2, 3]);
    let refused = reading_node(&cluster[1], TEXTS);
    let others = cluster.ids().filter(|node| *node != refused);
    let allow_list: Vec<_> = others.map(|node| format!("allow {};", Zones::address(node))).collect();
    backend.start_gunicorn(&[]);
    backend.start_proxy(&format!("{} deny all;", allow_list.concat()));

    let sent = publish(&cluster[1], 0..10, &numbers(0..5));
    let origin = format!("http://{}", backend.addr);
    expect_down(&cluster[1], &format!("from node {refused} to {origin}: the backend responded with 403"));
    assert_eq!(wait_for_texts(&backend, &cluster[1], &sent), 0);
    for response in backend.responses() {
        assert_eq!(response.status, if response.client == Zones::address(refused) { 403 } else { 200 });
    }
}
