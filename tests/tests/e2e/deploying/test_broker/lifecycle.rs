//! A test broker's directory and ports, from its start to its end.

use std::fs::File;

use ciqadamq_tests::programs::{output, text};
use ciqadamq_tests::{Signal, eventually};

use super::*;

/// A ready broker on free ports, with the directory `site`.
struct Running {
    process: Child,
    settings: Settings,
}

impl Running {
    fn start(dir: &Path, options: &[&str]) -> Self {
        let mut broker = command(dir);
        broker.args(["test-broker", "site", "--free-ports"]).args(options);
        // These belong to the application under test.
        broker.env("DB_URL", "postgres://localhost/app").env("API_TOKEN", "test");
        let process = broker.stdout(File::create(dir.join("log")).unwrap()).spawn().unwrap();
        let mut running = Self { process, settings: Settings(BTreeMap::new()) };
        let file = eventually("the broker is ready", || fs::read_to_string(dir.join("site/backend.env")).ok());
        running.settings = Settings::read(&file, "=");
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        Signal::Term.send(self.process.id());
        self.process.wait().unwrap();
    }
}

#[track_caller]
fn assert_fails(command: &mut Command, code: i32, reason: &str) {
    let result = command.output().unwrap();
    assert!(result.status.code() == Some(code) && text(&result).contains(reason), "{}", text(&result));
}

fn tool(dir: &Path, words: &str) -> Command {
    let mut tool = command(dir);
    tool.args(words.split(' ')).args(["--config", "site/ciqadamq.toml"]);
    tool
}

#[test]
fn the_node_reports_its_free_ports_and_the_commands_find_it() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    fs::write(dir.join("own.toml"), "api.internal_addr = '127.0.0.1:0'\nrabbitmq.amqp_addr = '127.0.0.1:0'").unwrap();
    let broker = Running::start(dir, &["--include", "own.toml"]);

    let listeners: BTreeMap<String, SocketAddr> = serde_json::from_str(&read("site/data/listeners.json")).unwrap();
    let keys: Vec<_> = listeners.keys().collect();
    assert_eq!(keys, ["api.addr", "api.internal_addr", "mqtt.tcp_addr", "mqtt.ws_addr", "rabbitmq.amqp_addr"]);
    eventually("the log is complete", || read("log").contains("serve: ready").then_some(()));
    let log = read("log");
    for addr in listeners.values() {
        assert!(addr.ip().is_loopback() && addr.port() != 0 && log.contains(&format!("addr={addr}")), "{addr}: {log}");
    }
    assert!(!log.contains("127.0.0.1:0") && !log.contains(&broker.settings.0["API_TOKEN"]), "{log}");
    assert_eq!(read("site/data/api-url").trim(), broker.settings.0["API_URLS"]);
    for words in ["health --ready", "status", "users list", "backup copy"] {
        output(&mut tool(dir, words));
    }
    assert_fails(&mut tool(dir, "check-config --production"), 1, "auth.argon2");

    drop(broker);
    assert!(!dir.join("site/backend.env").exists());
    for words in ["health", "status"] {
        assert_fails(&mut tool(dir, words), 3, "wait until the node is ready");
    }
}

#[test]
fn a_restart_keeps_the_users_and_the_secrets_and_follows_new_options() {
    let dir = TempDir::new().unwrap();
    let user = |name| json!({"username": name, "userid": name, "password": "chosen"});
    let first = Running::start(dir.path(), &[]);
    let token = first.settings.api().token;
    assert_eq!(first.settings.api().post("/api/v1/users", &user("u1")).status, 201);
    assert_fails(command(dir.path()).args(["test-broker", "site"]), 1, "its own directory");
    assert!(dir.path().join("site/backend.env").exists());
    drop(first);

    let second = Running::start(dir.path(), &["--userid-pattern", "alice"]);
    let api = second.settings.api();
    assert_eq!(api.token, token);
    assert_eq!(api.get("/api/v1/users/u1").status, 200);
    assert_eq!(api.post("/api/v1/users", &user("alice")).status, 201);
}

#[test]
fn a_mistake_changes_no_file() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    let start = || {
        let mut broker = command(dir);
        broker.args(["test-broker", "site", "--free-ports"]);
        broker
    };
    assert_fails(start().env("CIQADAMQ_API_TOKEN", "short"), 1, "CIQADAMQ_API_TOKEN is invalid");
    assert_fails(start().env("CIQADAMQ_WEBHOOK_SECRET", "short"), 1, "CIQADAMQ_WEBHOOK_SECRET is invalid");
    assert_fails(start().args(["--userid-pattern", "("]), 1, "userid_pattern");
    assert_fails(start().args(["--config", "own.toml"]), 1, "--include");
    assert!(!dir.join("site").exists());

    output(command(dir).args(["init", "site", "--memory", "1GB"]));
    let files = || ["ciqadamq.toml", "backend.env"].map(|name| fs::read(dir.join("site").join(name)).unwrap());
    let before = files();
    assert_fails(&mut start(), 1, "is not from a test broker");
    assert_eq!(files(), before);
}

#[test]
fn an_included_file_overrides_the_broker_s_own_settings() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("own.toml"), "preset.memory = '256MB'\n[mqtt]\nws_addr = ''").unwrap();
    let broker = Running::start(dir.path(), &["--include", "own.toml"]);
    assert!(!broker.settings.0["WS_URLS"].contains("ws://"));
    assert!(output(&mut tool(dir.path(), "check-config --print")).contains("\nmemory_bytes = 268435456\n"));
}
