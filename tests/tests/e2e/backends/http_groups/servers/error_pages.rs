//! Error pages with status 200, and the defaults of PHP and Express.

use ciqadamq_tests::chatsync::TOPIC;

use super::journal::TEXT;
use super::*;

const NOT_DONE: &str = r#"the backend responded with 200, but not with the JSON {\"done\": [...]}"#;
const SENDERS: [&str; 5] = ["ann", "bob", "cy", "dee", "eve"];

#[test]
fn php_throws_while_its_database_is_down_and_no_text_is_lost() {
    let mut backend = Backend::new();
    backend.start_php();
    lose_nothing_to_an_error_page(&backend);
    assert_eq!(backend.count_responses(200), backend.responses().len());
}

#[test]
fn express_serves_its_fallback_page_and_no_text_is_lost() {
    let mut backend = Backend::new();
    backend.start_express();
    lose_nothing_to_an_error_page(&backend);
}

#[test]
fn php_throws_for_one_text_which_is_parked() {
    let mut backend = Backend::new();
    backend.start_php();
    let broker = Broker::start(options(&backend.url(), Form::Batches).set(PARK_AFTER_SECS, 1));
    let mut zoe = phone(&broker, "zoe");
    zoe.publish_ok(TOPIC, "throw", 1);
    send(&mut zoe, 0..3);
    let mut sent = send_from_phones(&broker, &SENDERS, 0..10);
    sent.insert("zoe".into(), numbers(0..3));

    assert_eq!(wait_for_texts(&backend, &broker, &sent), 1);
    assert_eq!(backend.count_responses(200), backend.responses().len());
}

#[test]
fn express_takes_a_full_list_with_its_default_limit() {
    let mut backend = Backend::new();
    let broker = Broker::start(options(&backend.url(), Form::Batches));
    // JSON doubles each of these, so a list of 64 kB of payloads would exceed Express's 100 kB.
    let sent = publish(&broker, 0..800, &["\"".repeat(1000)]);
    backend.start_express();

    assert_eq!(wait_for_texts(&backend, &broker, &sent), 0);
    let journal = backend.journal();
    let bytes_max = journal.entries.iter().filter_map(|entry| entry["request_bytes"].as_u64()).max().unwrap();
    assert!(bytes_max > 55_000, "no list was full: the largest had {bytes_max} bytes");
    assert_eq!(broker.rest.metric("ciqadamq_http_group_requests_total", &["status"]), 0.0);
}

#[track_caller]
fn lose_nothing_to_an_error_page(backend: &Backend) {
    backend.begin("broken");
    let broker = Broker::start(options(&backend.url(), Form::Batches).set(PARK_AFTER_SECS, 1));
    let sent = send_from_phones(&broker, &SENDERS, 0..10);
    expect_down(&broker, &format!("to http://{}: {NOT_DONE}", backend.addr));
    assert_eq!(backend.journal().count("handled", TEXT), 0);

    backend.end("broken");
    assert_eq!(wait_for_texts(backend, &broker, &sent), 0);
    assert_eq!(backend.journal().count("handled", TEXT), 50);
    wait_for_no_problem(&broker);
}
