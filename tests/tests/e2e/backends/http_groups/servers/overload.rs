//! A backlog for one slow worker. nginx responds with 504 to a request that waits too long, but the worker still handles it.

use super::journal::TEXT;
use super::*;

struct Load {
    texts: usize,
    text_secs: f64,
    proxy_timeout_secs: u32,
}

/// In both, the worker needs longer for 16 requests than nginx waits.
const SMALL: Load = Load { texts: 100, text_secs: 0.08, proxy_timeout_secs: 1 };
const FULL: Load = Load { texts: 200, text_secs: 0.4, proxy_timeout_secs: 5 };

#[test]
fn one_slow_worker_drains_a_backlog_of_single_requests() {
    drain(Form::Single, &SMALL);
}

#[test]
fn one_slow_worker_drains_a_backlog_in_batches() {
    drain(Form::Batches, &SMALL);
}

#[test]
#[ignore = "takes two minutes"]
fn one_slow_worker_drains_80_seconds_of_single_requests() {
    drain(Form::Single, &FULL);
}

#[test]
#[ignore = "takes two minutes"]
fn one_slow_worker_drains_80_seconds_of_batches() {
    drain(Form::Batches, &FULL);
}

#[track_caller]
fn drain(form: Form, load: &Load) {
    let mut backend = Backend::new();
    backend.start_gunicorn(&[&format!("--env=TEXT_SECS={}", load.text_secs)]);
    backend.start_proxy(&format!("proxy_read_timeout {}s;", load.proxy_timeout_secs));
    let broker = Broker::start(options(&backend.url(), form));
    let sent = publish(&broker, 0..load.texts, &numbers(0..1));

    let work = Duration::from_secs_f64(load.text_secs * load.texts as f64);
    eventually_within(PATIENCE + 2 * work, "the queue is drained", || {
        let handled = backend.journal().count("handled", TEXT);
        assert!(handled < 2 * load.texts, "the worker has handled {handled} texts for {}", load.texts);
        parked_if_drained(&broker, TEXTS).filter(|_| handled >= load.texts)
    });
    let journal = backend.journal();
    assert_eq!(journal.texts(), sent);
    println!("{} texts handled, {} responses with 504", journal.count("handled", TEXT), backend.count_responses(504));
}
