//! A file beyond its limit is refused before it is read.

use std::fs::{self, File};

use ciqadamq_tests::Cgroup;
use serde_json::json;

use super::command::run;
use super::definitions::users;
use super::{MB, Node, array, in_cgroups};

#[test]
fn a_file_of_over_1_gib_is_refused_unread() {
    refuse_a_huge_file(&Node::start(), None);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_file_of_over_1_gib_kills_no_node() {
    in_cgroups(|node, cgroup| refuse_a_huge_file(node, Some(cgroup)));
}

#[test]
fn an_import_holds_its_file_and_one_record_for_each_user() {
    const USERS: usize = 10_000;
    let node = Node::start();
    let dir = node.broker.dir();
    let config = node.broker.config();
    // An invalid last user makes each command read the whole file, and send nothing.
    let mut definitions = users(USERS);
    definitions["permissions"].as_array_mut().unwrap().push(json!({"user": "zoe", "vhost": "/"}));
    let row = |number| format!(r#"{{"username":"u{number}","userid":"u{number}","password":"{number:0100}"}}"#);
    let list = array(USERS + 1, |number| row(number % USERS));
    for (command, text, problem, bytes_per_user) in [
        (["import", "rabbitmq"], definitions.to_string(), r#""zoe" is not in `users`"#, 2000),
        (["users", "import"], list, "user 10001", 1000),
    ] {
        let import = |text: &str| {
            fs::write(dir.join("file"), text).unwrap();
            run(dir, &[&command[..], &["file", "--config", config.to_str().unwrap()]].concat(), None)
        };
        let empty = import("{}");
        let full = import(&text);
        assert!(full.code == Some(2) && full.stderr.contains(problem), "{}", full.stderr);
        let allowed = (text.len() + USERS * bytes_per_user) as u64;
        assert!(full.peak_bytes < empty.peak_bytes + allowed, "{} bytes", full.peak_bytes);
    }
}

fn refuse_a_huge_file(node: &Node, cgroup: Option<&Cgroup>) {
    let dir = node.broker.dir();
    // The file is sparse, so it takes no disk space.
    File::create(dir.join("huge")).unwrap().set_len((1 << 30) + 1).unwrap();
    fs::write(dir.join("including.toml"), "include = 'huge'").unwrap();
    let config = node.broker.config();
    let config = config.to_str().unwrap();
    for (args, code, limit) in [
        (&["users", "import", "huge", "--config", config][..], 2, "1024 MiB"),
        (&["import", "rabbitmq", "huge", "--config", config], 2, "1024 MiB"),
        (&["check-config", "--config", "huge"], 1, "8 MiB"),
        (&["check-config", "--config", "including.toml"], 1, "8 MiB"),
        (&["check-config", "--config", "/dev/zero"], 1, "8 MiB"),
        (&["status", "--config", "huge"], 2, "8 MiB"),
    ] {
        let refusal = run(dir, args, cgroup);
        let names_limit = refusal.stderr.contains(&format!("it is larger than {limit}"));
        assert!(refusal.code == Some(code) && names_limit, "{args:?}: {:?} {}", refusal.code, refusal.stderr);
        assert!(refusal.peak_bytes < 100 * MB, "{args:?} took {} bytes", refusal.peak_bytes);
    }
}
