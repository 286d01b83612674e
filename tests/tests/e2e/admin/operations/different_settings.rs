//! The nodes compare the settings on which they must agree.

use std::fs;

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, WAIT, eventually, eventually_within};
use serde_json::Value;

const RELOADED: &str = "configuration reloaded";

/// A difference becomes a problem after 30 s.
fn site(url: &str) -> BrokerOptions {
    BrokerOptions::new()
        .env("CIQADAMQ_TEST_SHORT_TIMERS", "1")
        .set("http_groups.backend.url", url)
        .set("http_groups.backend.batches", true)
        .set("http_groups.backend.filters", ["chatsync/+"])
        .set("http_groups.backend.secret", "whsec_b3BlbiBzZXNhbWUgb3BlbiBzZXNhbWUh")
}

fn problems(node: &Broker) -> Value {
    node.rest.get("/api/v1/problems").json()
}

/// The cause of the problem, or an empty text.
fn cause(node: &Broker) -> String {
    let list = problems(node);
    let problem = list["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == "different_settings");
    problem.map_or("", |problem| problem["cause"].as_str().unwrap()).into()
}

fn wait_for_cause(node: &Broker, keys: &str) {
    let expected = format!("The nodes differ in {keys}: one value on nodes 1 and 2, another on node 3.");
    eventually_within(6 * WAIT, &expected, || (cause(node) == expected).then_some(()));
}

/// The first sentence of each note in the output of `status`.
fn wait_for_noted_facts(node: &Broker) -> Vec<String> {
    let status = eventually("notes", || Some(node.cli("status", 0)).filter(|text| text.contains("note: ")));
    status.lines().filter_map(|line| line.strip_prefix("note: ")?.split(". ").next()).map(String::from).collect()
}

#[test]
fn status_names_the_keys_and_the_nodes_until_the_same_values_are_in_force() {
    let mut cluster = Cluster::start_lean(3, |node| match node {
        3 => site("http://127.0.0.1:9/in?key=hidden-three")
            .set("acl.publish_topics", ["wrong"])
            .set("mqtt.idempotency_keys", 777),
        _ => site("http://127.0.0.1:9/in?key=hidden-common")
            .set("acl.publish_topics", ["right"])
            .set("mqtt.idempotency_keys", 5000),
    });
    let all = "acl.publish_topics, http_groups.backend.url, mqtt.idempotency_keys";
    eventually("the difference is a note", || problems(&cluster[1])["notes"].to_string().contains(all).then_some(()));
    let early = cluster[1].cli("status", 0);
    assert!(early.contains("no problems") && early.contains(&format!("note: The nodes differ in {all}")), "{early}");

    wait_for_cause(&cluster[1], all);
    let status = cluster[1].cli("status", 1);
    assert!(status.starts_with("different_settings: ") && status.contains("check-config --print"), "{status}");
    for node in cluster.nodes() {
        let shown = [problems(node).to_string(), node.rest.get("/api/v1/cluster").text(), node.log()].concat();
        assert!(!shown.contains("hidden-") && !shown.contains("b3BlbiBz"), "{shown}");
    }

    // The restarted node learns from the others how long the difference has lasted.
    cluster[3].restart();
    eventually("the restarted node reports it", || cause(&cluster[3]).contains(all).then_some(()));

    let edits = [("wrong", "right"), ("hidden-three", "hidden-common"), ("keys = 777", "keys = 5000")];
    cluster[3].reload(&edits, RELOADED);
    assert!(cause(&cluster[1]).starts_with("The nodes differ in mqtt.idempotency_keys: "));

    cluster.kill(3);
    assert_eq!(cause(&cluster[1]), "");
    cluster[3].start_again();
    cluster.wait_ready();
    for node in cluster.nodes() {
        eventually("all is well", || problems(node)["problems"].as_array().unwrap().is_empty().then_some(()));
        assert_eq!(node.cli("status", 0).trim(), "no problems");
    }
}

#[test]
fn a_missing_section_and_a_secret_from_a_variable_are_named_and_a_local_key_is_not() {
    let cluster = Cluster::start_lean(2, |node| {
        let options = BrokerOptions::new().env("API_READ_TOKEN", &format!("hidden-token-of-the-node-number-{node}"));
        let options = options.set("auth.hash_concurrency", i64::from(node));
        if node == 1 { options.set("api.tokens.prometheus.scopes", ["read"]) } else { options }
    });
    let expected = [
        "The nodes differ in api.read_token: one value on node 1, another on node 2",
        "The nodes differ in api.tokens.prometheus: set on node 1, but missing on node 2",
    ];
    assert_eq!(wait_for_noted_facts(&cluster[2]), expected);
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_differs_only_in_the_keys_that_the_operator_has_set() {
    // The upgrade guide has these lines for a site that runs both releases for long.
    let new_defaults = BrokerOptions::new()
        .set("mqtt.close_when_unavailable", true)
        .set("mqtt.erase_within_secs", "7d")
        .set("mqtt.max_topic_aliases", 0)
        .set("mqtt.replace_control_characters", true);
    let mut cluster =
        Cluster::prepare_lean(2, |node| new_defaults.clone().set("mqtt.idempotency_keys", i64::from(node)));
    cluster[2].binary = Some(Release::V2_8.binary());
    cluster.launch();
    for node in cluster.nodes() {
        let expected = ["The nodes differ in mqtt.idempotency_keys: one value on node 1, another on node 2"];
        assert_eq!(wait_for_noted_facts(node), expected);
    }
}

#[test]
fn a_secret_s_file_that_one_machine_lacks_is_named_until_it_is_copied() {
    let write = |node: &Broker, name: &str, value: &str| {
        fs::create_dir_all(node.dir().join("secrets")).unwrap();
        fs::write(node.dir().join("secrets").join(name), value).unwrap();
    };
    let options = site("http://127.0.0.1:9/in").set("api.tokens.backend.scopes", ["read"]);
    let options = options.set("secrets.provider", "files").set("secrets.dir", "secrets").set("secrets.refresh_secs", 1);
    let mut cluster = Cluster::prepare_lean(2, |_| options.clone());
    for (node, letter) in cluster.nodes().iter().zip(["A", "B"]) {
        write(node, "api-token", &node.rest.token);
        write(node, "repl-token", "hidden-replication-token-of-both");
        write(node, "api-token-backend", &format!("hidden-token-of-the-backend-{letter}"));
        write(node, "webhook-secret-backend", &format!("whsec_{}", letter.repeat(32)));
    }
    cluster.launch();
    let notes = || problems(&cluster[1])["notes"].to_string();
    let both = "differ in api.tokens.backend.token, http_groups.backend.secret:";
    eventually("both are named", || notes().contains(both).then_some(()));
    assert!(!notes().contains("hidden-"));

    write(&cluster[2], "api-token-backend", "hidden-token-of-the-backend-A");
    eventually("one is left", || notes().contains("differ in http_groups.backend.secret:").then_some(()));
    write(&cluster[2], "api-token", "hidden-management-token-of-node-2");
    eventually("the management token differs", || notes().contains("api.token,").then_some(()));
}
