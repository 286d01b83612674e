//! Backups and imports through standard input and output, as `docker compose exec -T` and `kubectl exec -i` run them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Child, Output, Stdio};

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Broker, Connect, Link, Version, command};
use serde_json::json;

/// The command has no temporary directory, as in a container with a read-only root.
fn spawn(node: &Broker, line: &str) -> Child {
    let mut command = command(node.dir());
    command.args(["--config", "ciqadamq.toml"]).args(line.split(' ')).env("TMPDIR", node.dir().join("missing"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[track_caller]
fn pipe(node: &Broker, line: &str, input: &[u8], code: i32) -> Output {
    let mut child = spawn(node, line);
    // A command may refuse its input before the end.
    child.stdin.take().unwrap().write_all(input).ok();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

#[track_caller]
fn assert_has_no_users(node: &Broker) {
    assert_eq!(node.rest.get("/api/v1/users").json()["users"], json!([]));
}

/// Stores retained messages, so that a backup takes several calls and does not fit into a pipe.
fn fill(node: &Broker) -> String {
    let payload = "x".repeat(500_000);
    let mut backend = node.client(&node.superuser("root"), Version::V5, "backend");
    backend.publish_burst((0..8).map(|n| Publish::new(format!("state/{n}"), &payload, 1).retained()));
    payload
}

#[test]
fn a_piped_backup_is_restored_and_a_damaged_stream_changes_nothing() {
    let (old, new) = (Broker::start_default(), Broker::start_default());
    let (ann, payload) = (old.superuser("ann"), fill(&old));
    let backup = pipe(&old, "backup -", b"", 0);
    assert!(backup.stderr.starts_with(b"saved: 2 users"));
    let saved = backup.stdout;

    let mut damaged = saved.clone();
    damaged[saved.len() / 2] ^= 1;
    for (stream, reason) in [(&saved[..saved.len() - 1], "truncated"), (&damaged, "damaged"), (&[], "empty")] {
        let report = text(&pipe(&new, "restore -", stream, 2));
        assert!(report.contains(reason), "{report}");
    }
    assert!(text(&pipe(&new, "restore --check -", &saved, 0)).starts_with("valid: 2 users"));
    assert_has_no_users(&new);
    assert!(!new.rest.get("/ready").text().contains("restore"));

    let files = || fs::read_dir(new.dir().join("data")).unwrap().count();
    let files_before = files();
    assert!(pipe(&new, "restore -", &saved, 0).stdout.starts_with(b"restored: 2 users"));
    // The temporary copy is gone, and only the restore's time has been added.
    assert!(new.dir().join("data/last-backup").exists());
    assert_eq!(files(), files_before + 1);
    let mut client = new.client(&ann, Version::V5, "phone");
    client.subscribe(&["state/7"]);
    client.expect("state/7", &payload);
}

#[test]
fn a_piped_backup_fails_if_its_reader_or_its_node_ends_midway() {
    let mut node = Broker::start_default();
    fill(&node);
    let begin = |node: &Broker| {
        let mut backup = spawn(node, "backup -");
        backup.stdout.as_mut().unwrap().read_exact(&mut [0; 16]).unwrap();
        backup
    };

    let mut backup = begin(&node);
    drop(backup.stdout.take());
    let output = backup.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));

    let backup = begin(&node);
    node.kill9();
    assert_eq!(backup.wait_with_output().unwrap().status.code(), Some(3));
}

#[test]
fn users_are_imported_from_a_pipe_unless_it_is_truncated() {
    let node = Broker::start_default();
    let csv = "username,userid,password\r\nann,u1,first secret\r\nbob,u2,second secret\r\n";
    let json = r#"[{"username": "eve", "userid": "u3", "password": "third secret"}]"#;
    for truncated in [&csv[..csv.len() - 5], &json[..json.len() - 1], ""] {
        pipe(&node, "users import -", truncated.as_bytes(), 2);
    }
    assert_has_no_users(&node);

    let utf16: Vec<_> = format!("\u{feff}{csv}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (stream, report) in [(csv.as_bytes(), "2 created"), (&utf16, "2 unchanged"), (json.as_bytes(), "1 created")] {
        assert!(text(&pipe(&node, "users import -", stream, 0)).contains(report), "{report}");
    }
    node.connect(&Connect::new(Version::V5, Link::Tcp, "phone").login("bob", "second secret")).accepted();

    pipe(&node, "import rabbitmq -", include_bytes!("../../../fixtures/rabbitmq/definitions.json"), 0);
    assert!(node.rest.get("/api/v1/users").json()["users"].as_array().unwrap().len() > 3);
}
