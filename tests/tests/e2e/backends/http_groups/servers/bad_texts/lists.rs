//! Texts that hang among forty that wait, after a burst has let the lists grow.

use super::super::journal::TEXT;
use super::*;

const BURST: usize = 1000;
const WAITING: usize = 40;

#[test]
fn one_text_that_hangs_holds_up_at_most_a_quarter_of_the_others() {
    // No list times out during this test.
    let (backend, broker) = after_burst(300);
    publish_waiting(&broker, |position| position == 0);

    let others = WAITING - 1;
    eventually_within(PATIENCE, "three quarters of the others are handled", || {
        (backend.journal().count("handled", TEXT) - BURST >= others - others / 4).then_some(())
    });
    assert_eq!(failed_requests(&broker, TEXTS), 0);
}

#[test]
fn ten_texts_that_hang_cost_the_others_no_more_than_one_attempt_of_each() {
    let (backend, broker) = after_burst(2);
    let burst_entries = backend.journal().entries.len();
    publish_waiting(&broker, |position| position % 4 == 0);

    let mut journal = eventually_within(PATIENCE, "the thirty others are handled", || {
        Some(backend.journal()).filter(|journal| journal.texts().len() == BURST + 30)
    });
    let last_handled = journal.entries.iter().rposition(|entry| entry["handled"].is_object()).unwrap();
    let meanwhile = journal.entries.drain(burst_entries..last_handled);
    let hangs = meanwhile.filter(|entry| entry["began"]["payload"] == "hang").count();
    assert!(hangs <= 2 * 10, "each may hang once in a list and once alone, but {hangs} attempts have hung");
}

#[track_caller]
fn after_burst(timeout_secs: i64) -> (Backend, Broker) {
    let backend = Backend::with_gunicorn(&["--threads=40"]);
    let broker = Broker::start(options(&backend.url(), Form::Batches).set(TIMEOUT_SECS, timeout_secs));
    let sent = publish(&broker, 0..BURST, &numbers(0..1));
    wait_for_texts(&backend, &broker, &sent);
    (backend, broker)
}

#[track_caller]
fn publish_waiting(node: &Broker, hangs: impl Fn(usize) -> bool) {
    let message = |position| {
        let payload = if hangs(position) { "hang" } else { "good" };
        json!({"topic": format!("chatsync/{}", BURST + position), "payload": payload, "qos": 1})
    };
    let response = node.rest.post("/api/v1/publish", &json!({"messages": Value::from_iter((0..WAITING).map(message))}));
    assert_eq!(response.status, 200, "{}", response.text());
}
