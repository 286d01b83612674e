//! Definitions cost as much as the users, queues and policies that they create.

use serde_json::{Value, json};

use super::{MB, Node, in_cgroups};
use crate::migrations::rabbitmq::support::{definitions, login};

#[test]
fn the_users_of_definitions_are_read_in_batches() {
    let node = Node::start();
    node.define(&users(100).to_string());
    // The last user is invalid, so the node reads all of them and stores none.
    let mut document = users(10_000);
    document["users"].as_array_mut().unwrap().push(json!({"name": "zoe", "password_hash": ""}));
    let document = document.to_string();

    let import = || node.manage("POST", "definitions", &document);
    let response = node.within(3 * document.len() as u64 + 8 * MB, "10,000 users", import);
    assert!(response.status == 400 && response.text().contains("tags_not_present"), "{}", response.text());
    assert_eq!(node.manage("GET", &format!("users/{}", name(100)), "").status, 404);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_definitions_with_85_000_users_kill_no_node() {
    let document = users(85_000).to_string();
    in_cgroups(|node, _| {
        node.within(200 * MB, "85,000 users", || node.define(&document));
        node.broker.connect(&login(&name(84_999), "last")).accepted();
    });
}

pub(super) fn users(count: usize) -> Value {
    definitions((0..count).map(|number| (name(number), "^updates$", format!(r"^[^.]+\.u{number}\."))))
}

fn name(number: usize) -> String {
    format!("u{number}")
}
