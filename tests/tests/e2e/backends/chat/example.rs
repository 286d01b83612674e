//! The chat example in a browser.

use std::env;

use ciqadamq_tests::programs::{install_examples, output, with_browser};
use ciqadamq_tests::{Broker, BrokerOptions, command};
use serde_json::json;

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
    run_page("backlog", BrokerOptions::chat());
}

#[test]
fn chromium_skips_only_the_messages_that_it_cannot_decode() {
    run_page("unreadable", BrokerOptions::chat());
}

#[test]
fn chromium_sends_the_texts_of_an_outage_once_and_in_order_after_a_reload() {
    run_page("outage", BrokerOptions::chat());
}

#[test]
fn chromium_shows_why_the_broker_refuses_a_text() {
    run_page("refusals", BrokerOptions::chat().set("mqtt.max_packet_size", 4096).set("acl.publish_topics", ["other"]));
}

#[test]
fn chromium_takes_purged_texts_from_the_history() {
    run_page("purge", BrokerOptions::chat());
}

#[test]
fn chromium_leaves_the_session_to_another_tab() {
    run_page("takeover", BrokerOptions::chat());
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
