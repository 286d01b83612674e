//! A request takes about twice the size of its body, whatever shape the JSON has.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::{Response, Version};
use serde_json::json;

use super::{MB, Node, array, in_cgroups};

const PUBLISH: &str = "exchanges/%2F/amq.topic/publish";
/// The memory that a first request of its kind may take, such as the pages of the program's code.
const SLACK: u64 = 12 * MB;

#[test]
fn a_rest_body_of_tiny_items_takes_little_more_than_its_size() {
    post_tiny_items_to_rest(&Node::start(), MB);
}

#[test]
fn a_management_body_of_tiny_items_takes_little_more_than_its_size() {
    send_tiny_items_to_management(&Node::start(), MB);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_rest_body_of_tiny_items_kills_no_node() {
    in_cgroups(|node, _| post_tiny_items_to_rest(node, 4 * MB));
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_management_body_of_tiny_items_kills_no_node() {
    in_cgroups(|node, _| send_tiny_items_to_management(node, 16 * MB));
}

#[test]
fn a_large_payload_is_copied_once_and_arrives_whole() {
    let node = Node::start();
    let picture = Vec::from_iter(0..=250).repeat(12_000);
    let lines = Vec::from_iter(picture.chunks(57).map(|line| BASE64_STANDARD.encode(line)));
    let mut watcher = node.broker.client(&node.broker.superuser("root"), Version::V5, "watcher");
    watcher.subscribe(&["wrapped"]);

    let unheard = json!({"topic": "unheard", "payload": lines.concat(), "encoding": "base64"}).to_string();
    let publish = || node.post_to_rest("/api/v1/publish", &unheard);
    assert_eq!(node.within(allowance(&unheard), "base64", publish).status, 200);

    let wrapped = json!({"topic": "wrapped", "payload": lines[..1000].join("\r\n"), "encoding": "base64"});
    assert_eq!(node.post_to_rest("/api/v1/publish", &wrapped.to_string()).status, 200);
    assert!(watcher.message().payload == picture[..57_000]);
}

fn post_tiny_items_to_rest(node: &Node, bytes: u64) {
    let objects = tiny_objects(bytes);
    let texts = array(bytes as usize / 4, |_| r#""a""#.into());
    let keys = array(bytes as usize / 14, |key| format!(r#""{key:06}":null"#)).replace('[', "{").replace(']', "}");
    let message = |field: &str| format!(r#"{{"topic":"to/{{userid}}","payload":"",{field}}}"#);
    for (path, body, status, text) in [
        ("publish", format!(r#"{{"messages":{objects}}}"#), 400, "must be an array of 1 to 1000 objects"),
        ("publish", message(&format!(r#""other":{objects}"#)), 400, "`other` is not a known field"),
        ("publish", message(&format!(r#""properties":{{"user_properties":{objects}}}"#)), 400, "at most 128 arrays"),
        ("publish", message(&format!(r#""properties":{keys}"#)), 400, "beyond the 1000 fields"),
        ("publish", message(&format!(r#""userids":{texts}"#)), 200, r#""userid":"a""#),
        ("import/rabbitmq", format!(r#"{{"status":{{"other":{objects}}}}}"#), 400, "50000 JSON values"),
    ] {
        let response = node.within(allowance(&body), text, || node.post_to_rest(&format!("/api/v1/{path}"), &body));
        assert_response(&response, status, text);
    }
}

/// Only a publish and definitions may be larger than 1 MiB.
fn send_tiny_items_to_management(node: &Node, bytes: u64) {
    let large = tiny_objects(bytes);
    let small = tiny_objects(MB);
    let message = r#""routing_key":"key","payload":"text","payload_encoding":"string""#;
    let too_many = "may have at most 4096 values";
    for (method, path, body, status, text) in [
        ("POST", PUBLISH, format!(r#"{{{message},"properties":{{"headers":{{"x":{large}}}}}}}"#), 200, "routed"),
        ("POST", "definitions", format!(r#"{{"users":{large}}}"#), 400, if bytes > 4 * MB { "rows" } else { "name" }),
        ("POST", "definitions", format!(r#"{{"other":{large}}}"#), 204, ""),
        ("PUT", "queues/%2F/work", format!(r#"{{"arguments":{{"x":{small}}}}}"#), 400, too_many),
        ("PUT", "policies/%2F/all", format!(r#"{{"pattern":"","definition":{small}}}"#), 400, too_many),
        ("PUT", "users/ann", format!(r#"{{"tags":"{}"}}"#, "a,".repeat(500_000)), 400, too_many),
        ("POST", "users/bulk-delete", format!(r#"{{"users":{small}}}"#), 400, "must be a list of strings"),
    ] {
        let response = node.within(allowance(&body), path, || node.manage(method, path, &body));
        assert_response(&response, status, text);
    }
}

/// As a `serde_json::Value`, this array takes 80 times its size.
fn tiny_objects(bytes: u64) -> String {
    array(bytes as usize / 8, |_| r#"{"a":0}"#.into())
}

fn allowance(body: &str) -> u64 {
    2 * body.len() as u64 + SLACK
}

#[track_caller]
fn assert_response(response: &Response, status: u16, text: &str) {
    assert!(response.status == status && response.text().contains(text), "{} {}", response.status, response.text());
}
