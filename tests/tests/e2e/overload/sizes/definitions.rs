//! Definitions cost as much as the users, queues and policies that they create.

use std::time::Instant;

use ciqadamq_tests::rabbitmq::{definitions, import, login};
use serde_json::{Value, json};

use super::{MB, Node, array, in_cgroups};

#[test]
fn the_users_of_definitions_are_read_in_batches() {
    let node = Node::start();
    node.define(&users(100).to_string());
    // The last user is invalid, so the node reads all of them and stores none.
    let mut document = users(10_000);
    document["users"].as_array_mut().unwrap().push(json!({"name": "zoe", "password_hash": ""}));
    let document = document.to_string();

    let response = node.within(3 * document.len() as u64 + 8 * MB, "10,000 users", || node.try_define(&document));
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("tags_not_present"), "{response}");
    assert_eq!(node.manage("GET", &format!("users/{}", name(100)), "").status, 404);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_definitions_with_85_000_users_kill_no_node() {
    let document = users(85_000).to_string();
    in_cgroups(|node, _| {
        // An unoptimised node cannot store all users in the 120 s of one request. The peak comes with the last of them.
        for count in [30_000, 60_000] {
            node.define(&users(count).to_string());
        }
        node.within(200 * MB, "85,000 users", || node.define(&document));
        node.broker.connect(&login(&name(84_999), "last")).accepted();
    });
}

#[test]
fn an_import_compares_the_queues_with_its_policies_once() {
    import_policies(&Node::start(), 100);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_400_policies_take_ten_times_the_work_of_40() {
    for count in [40, 400] {
        in_cgroups(|node, _| import_policies(node, count));
    }
}

/// The cluster compares the queues with the policies in entries of a fixed budget, so their number measures the work.
fn import_policies(node: &Node, count: usize) {
    const QUEUES: usize = 5000;
    /// A policy's own entry, those that pass while the next policy is on its way, and its part of the last comparison.
    const ENTRIES_PER_POLICY: usize = 6;
    node.define(&queues(QUEUES));
    let entries = || node.broker.rest.metric("ciqadamq_sessions_raft_applied_index", &[]) as usize;
    for (length, is_command) in [(10, false), (20, true)] {
        let policy = |number| {
            let pattern = format!("^q{}$", QUEUES - 1 - number);
            json!({"name": format!("p{number}"), "pattern": pattern, "definition": {"max-length": length}})
        };
        let mut document = users(1);
        document["policies"] = (0..count).map(policy).collect();
        let before = entries();
        let started = Instant::now();
        match is_command {
            true => drop(import(&node.broker, &document, &[])),
            false => node.define(&document.to_string()),
        }
        let spent = entries() - before;
        println!("{count} policies took {spent} entries, and {:.1?}", started.elapsed());
        assert!((count..=count * ENTRIES_PER_POLICY).contains(&spent), "{count} policies took {spent} entries");
        // The comparison reaches this queue late, and this policy is the last to be stored.
        let queue = node.manage("GET", &format!("queues/%2F/q{}", QUEUES - count.min(100)), "").json();
        assert_eq!(queue["effective_policy_definition"]["max-length"], length);
    }
}

pub(super) fn queues(count: usize) -> String {
    format!(r#"{{"queues":{}}}"#, array(count, |number| format!(r#"{{"name":"q{number}"}}"#)))
}

pub(super) fn users(count: usize) -> Value {
    definitions((0..count).map(|number| (name(number), "^updates$", format!(r"^[^.]+\.u{number}\."))))
}

fn name(number: usize) -> String {
    format!("u{number}")
}
