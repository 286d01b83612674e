//! The chat example in a browser.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use ciqadamq_tests::programs::{client_modules, find, output, script};
use ciqadamq_tests::{Broker, BrokerOptions, command};
use serde_json::json;

use super::retention::sample_options;

#[test]
fn chromium_chats_through_the_example() {
    let dir = tempfile::tempdir().unwrap();
    install_examples(dir.path());
    let mut node = with_browser("chat.js");
    node.current_dir(&dir)
        .env("CIQADAMQ_BIN", command(&env::temp_dir()).get_program())
        .env("SCREENSHOTS", concat!(env!("CARGO_TARGET_TMPDIR"), "/chat"));
    assert!(node.status().unwrap().success());
}

#[test]
fn chromium_that_is_killed_or_reloaded_in_a_backlog_shows_every_message_once() {
    run_page("backlog", sample_options());
}

#[test]
fn chromium_skips_only_the_messages_that_it_cannot_decode() {
    run_page("unreadable", sample_options());
}

#[test]
fn chromium_sends_the_texts_of_an_outage_once_and_in_order_after_a_reload() {
    run_page("outage", sample_options());
}

#[test]
fn chromium_shows_why_the_broker_refuses_a_text() {
    run_page("refusals", sample_options().set("mqtt.max_packet_size", 4096).set("acl.publish_topics", ["other"]));
}

#[test]
fn chromium_takes_purged_texts_from_the_history() {
    run_page("purge", sample_options());
}

#[test]
fn chromium_leaves_the_session_to_another_tab() {
    run_page("takeover", sample_options());
}

/// Copies the examples into a directory. The built client stands in for their `npm install`.
pub fn install_examples(dir: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for part in ["configs", "examples/chat", "examples/chat/web", "examples/chat-http"] {
        fs::create_dir_all(dir.join(part)).unwrap();
        for file in fs::read_dir(root.join(part)).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
            fs::copy(file.path(), dir.join(part).join(file.file_name())).unwrap();
        }
    }
    fs::create_dir(dir.join("clients")).unwrap();
    symlink(client_modules().join("ciqadamq-client"), dir.join("clients/js")).unwrap();
}

/// Node.js with a script that drives Chromium.
pub fn with_browser(name: &str) -> Command {
    let mut node = find("node");
    node.arg(script(name))
        .env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default())
        .env("CHROMIUM", find("chromium").get_program());
    node
}

/// Runs the page without the example's broker, whose queues are too short for a backlog.
fn run_page(story: &str, options: BrokerOptions) {
    let broker = Broker::start(options);
    let dir = tempfile::tempdir().unwrap();
    install_examples(dir.path());
    let publisher = broker.superuser("publisher");
    let setup = json!({
        "apiUrl": format!("http://{}", broker.rest.addr),
        "mqttUrl": format!("ws://{}", broker.ws),
        "token": broker.rest.token,
        "login": {"username": publisher.username, "password": publisher.password},
    });
    let mut node = with_browser("manual/chat_page.js");
    node.arg(story).current_dir(&dir).env("SETUP", setup.to_string());
    assert_eq!(output(&mut node).lines().last(), Some("passed"));
}
