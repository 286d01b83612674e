//! A list or an export needs only one page in memory, in the node and in the command.

use std::process::Stdio;
use std::time::Duration;
use std::{fs, thread};

use ciqadamq_tests::{Cgroup, Version, command};
use serde_json::Value;

use super::definitions::{queues, users};
use super::{MB, Node, in_cgroups};

/// The memory that all later pages may add to that of the first.
const GROWTH_MAX: u64 = 6 * MB;
const THREADS: usize = 16;

#[test]
fn sessions_are_listed_one_page_at_a_time() {
    list_sessions(&Node::start(), 5000, None);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_list_of_50_000_sessions_kills_no_node() {
    in_cgroups(|node, cgroup| list_sessions(node, 50_000, Some(cgroup)));
}

#[test]
fn users_are_exported_one_page_at_a_time_and_import_unchanged() {
    let node = Node::start();
    node.define(&users(2000).to_string());
    let export = |file: &str| node.command(&["users", "export", file, "--with-hashes"], None);
    let few = export("users.json");
    for file in ["users.csv", "users.jsonl", "users.json"] {
        export(file);
        let import = node.command(&["users", "import", file, "--dry-run"], None);
        assert_eq!(import.stdout.trim(), "dry run: 0 created, 0 updated, 2001 unchanged");
    }
    let printed = node.command(&["users", "export", "--with-hashes"], None);
    assert!(printed.stdout == fs::read_to_string(node.broker.dir().join("users.csv")).unwrap());

    node.define(&users(10_000).to_string());
    let many = export("users.json");
    assert_eq!(many.stdout.trim(), "exported 10001 users");
    assert!(many.peak_bytes < few.peak_bytes + GROWTH_MAX, "{} and {} bytes", few.peak_bytes, many.peak_bytes);
}

#[test]
#[ignore = "waits until the node would have ended an idle connection and an unread response"]
fn a_list_and_an_export_wait_for_a_reader_that_pauses() {
    const USERS: usize = 60_000;
    let node = Node::start();
    node.define(&users(USERS).to_string());
    let commands = [&["users", "list"][..], &["users", "export", "--with-hashes"]].map(|args| {
        let mut command = command(node.broker.dir());
        command.args(args).arg("--config").arg(node.broker.config()).stdout(Stdio::piped()).spawn().unwrap()
    });
    thread::sleep(Duration::from_secs(45));
    for child in commands {
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        // The output also has a head, and the user who has imported the others.
        assert_eq!(String::from_utf8(output.stdout).unwrap().lines().count(), USERS + 2);
    }
}

#[test]
fn the_management_api_describes_one_queue_at_a_time() {
    const QUEUES: usize = 10_000;
    let node = Node::start();
    node.define(&queues(QUEUES));
    for (path, list) in [("queues", ""), ("bindings", ""), ("definitions", "/queues"), ("definitions/%2F", "/queues")] {
        let response = node.within(8 * MB, path, || node.manage("GET", path, ""));
        assert_eq!(response.json().pointer(list).and_then(Value::as_array).map(Vec::len), Some(QUEUES), "{path}");
    }
}

fn list_sessions(node: &Node, count: usize, cgroup: Option<&Cgroup>) {
    let root = node.broker.superuser("root");
    let client_id = |number: usize| format!("device-{number:029}");
    thread::scope(|scope| {
        for first in 0..THREADS {
            let numbers = (first..count).step_by(THREADS);
            let logins = numbers.map(|number| root.connect(Version::V5, &client_id(number)).persistent(3600));
            scope.spawn(|| logins.for_each(|login| node.broker.connect(&login).accepted().0.disconnect()));
        }
    });
    let first_page = node.command(&["sessions", "list", "--json", "--limit", "1000"], cgroup);
    let text = node.command(&["sessions", "list"], cgroup);
    let json = node.command(&["sessions", "list", "--json"], cgroup);
    for all in [&text, &json] {
        assert!(all.peak_bytes < first_page.peak_bytes + GROWTH_MAX, "the command took {} bytes", all.peak_bytes);
    }

    let expected = Vec::from_iter((0..count).map(client_id));
    let rows = text.stdout.lines().skip(1);
    assert!(rows.clone().map(|row| row.split(' ').next().unwrap()).eq(&expected));
    assert!(rows.map(|row| row.find("root")).all(|column| column == text.stdout.find("USERNAME")));
    let listed: Value = serde_json::from_str(&json.stdout).unwrap();
    assert!(listed["sessions"].as_array().unwrap().iter().map(|session| &session["clientid"]).eq(&expected));
}
