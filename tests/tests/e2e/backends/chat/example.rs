//! The chat example in a browser.

use std::env;
use std::process::Command;

use ciqadamq_tests::programs::{find, output, script};
use ciqadamq_tests::{Broker, command};
use serde_json::json;

use super::retention::sample_options;

#[test]
fn chromium_chats_through_the_example() {
    let mut node = with_browser("chat.js");
    node.env("CIQADAMQ_BIN", command(&env::temp_dir()).get_program())
        .env("SCREENSHOTS", concat!(env!("CARGO_TARGET_TMPDIR"), "/chat"));
    assert!(node.status().unwrap().success());
}

#[cfg(unix)]
#[test]
fn chromium_that_is_killed_in_a_backlog_shows_every_message_once() {
    run_page("kill");
}

#[test]
fn chromium_skips_only_the_messages_that_it_cannot_decode() {
    run_page("unreadable");
}

/// Runs the page without the example's broker, whose queues are too short for a backlog.
fn run_page(story: &str) {
    let broker = Broker::start(sample_options());
    let phone = broker.user("u1");
    let backend = broker.superuser("backend");
    let setup = json!({
        "url": format!("ws://{}", broker.ws),
        "phone": {"userid": phone.userid, "username": phone.username, "password": phone.password},
        "backend": {"username": backend.username, "password": backend.password},
        "profile": broker.dir().join("chromium"),
    });
    assert_eq!(output(with_browser("manual/chat_page.js").arg(story).env("SETUP", setup.to_string())), "passed\n");
}

fn with_browser(name: &str) -> Command {
    let mut node = find("node");
    node.arg(script(name))
        .env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default())
        .env("CHROMIUM", find("chromium").get_program());
    node
}
