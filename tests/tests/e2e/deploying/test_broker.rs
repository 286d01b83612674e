//! `ciqadamq test-broker` with the recipes of docs/testing.md, and listeners with the port 0.

mod container;
mod lifecycle;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use ciqadamq_tests::http_group::Application;
use ciqadamq_tests::{Client, Connect, Link, Rest, Version, command};
use serde_json::json;
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../../docs/testing.md");

/// The page's block of code in this language.
fn recipe(language: &str) -> &'static str {
    PAGE.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0
}

fn program() -> PathBuf {
    command(Path::new(".")).get_program().into()
}

/// The variables of a backend.
struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the lines that have a name, `separator` and a value.
    fn read(text: &str, separator: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.trim().strip_prefix("CIQADAMQ_")?.split_once(separator));
        Self(pairs.map(|(name, value)| (name.into(), value.into())).collect())
    }

    fn addr(&self, name: &str) -> SocketAddr {
        self.0[name].split_once("://").unwrap().1.parse().unwrap()
    }

    fn api(&self) -> Rest {
        Rest::new(self.addr("API_URLS"), self.0["API_TOKEN"].clone())
    }

    /// Takes a text from one device through the backend to another, within the limits of the preset.
    fn chat(&self, backend: &Application) {
        let api = self.api();
        let create = |userid: &str| {
            api.post("/api/v1/users", &json!({"username": userid, "userid": userid, "password": "chosen"}))
        };
        let device = |userid: &str, link, variable| {
            assert_eq!(create(userid).status, 201);
            let connect = Connect::new(Version::V5, link, userid).login(userid, "chosen");
            Client::connect(&connect, self.addr(variable)).accepted().0
        };
        let mut phone = device("u1", Link::Tcp, "MQTT_URLS");
        let mut browser = device("u2", Link::ws(), "WS_URLS");
        assert!(create("alice").text().contains("api.tokens.backend.userid_pattern"));
        assert!(!browser.may_subscribe("chat/u1/#"));
        browser.subscribe(&["chat/u2/#"]);

        phone.publish_ok("chatsync/u1", "hello", 1);
        let requests = backend.wait_for(1, |request| request.items().iter().any(|item| item["payload"] == "hello"));
        assert!(requests[0].is_signed_with(&self.0["WEBHOOK_SECRET"]));
        let message = json!({"topic": "chat/u2/inbox", "payload": "hello", "qos": 1});
        assert_eq!(api.post("/api/v1/publish", &message).status, 200);
        browser.expect("chat/u2/inbox", "hello");
    }
}

/// Starts the page's script. Its tests print their environment, and last until the standard input closes.
fn start_script(dir: &Path, port: &str) -> Child {
    let tests = dir.join("run-tests");
    fs::write(&tests, "#!/bin/sh\nenv; echo; cat; exit 7\n").unwrap();
    fs::set_permissions(&tests, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", program().parent().unwrap().display(), env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-c", recipe("sh")]).current_dir(dir).env_clear();
    shell.env("PATH", path).env("TMPDIR", dir).env("PORT", port);
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn the_script_of_the_manual_serves_two_runs_at_once() {
    let mut runs = [(); 2].map(|()| {
        let dir = TempDir::new().unwrap();
        let backend = Application::start();
        let script = start_script(dir.path(), &backend.addr.port().to_string());
        (dir, backend, script)
    });
    for (_, backend, script) in &mut runs {
        let lines = BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap);
        let environment = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
        Settings::read(&environment, "=").chat(backend);
    }
    for (dir, _, script) in &mut runs {
        assert_eq!(script.wait().unwrap().code(), Some(7));
        assert_eq!(fs::read_dir(dir).unwrap().count(), 1, "the script leaves files");
    }
}

#[test]
fn the_script_of_the_manual_ends_with_the_error_of_a_failed_start() {
    let dir = TempDir::new().unwrap();
    let result = start_script(dir.path(), "no-port").wait_with_output().unwrap();
    assert_eq!(result.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&result.stdout).contains("backend_url"));
}
