//! Texts that crash a worker of gunicorn, or hang it until gunicorn ends it, while other people keep chatting.

mod lists;

use std::collections::BTreeSet;

use ciqadamq_tests::chatsync::TOPIC;

use super::*;

const OTHERS: [&str; 3] = ["ann", "bob", "cy"];

struct Case {
    /// The payload, which tells the application what to do.
    text: &'static str,
    accounts: usize,
    workers: usize,
    park_after_secs: u32,
}

const CRASH: Case = Case { text: "crash", accounts: 3, workers: 1, park_after_secs: 2 };
const HANG_ONE_WORKER: Case = Case { text: "hang", accounts: 1, workers: 1, park_after_secs: 2 };
const HANG_THREE_ACCOUNTS: Case = Case { text: "hang", accounts: 3, workers: 5, park_after_secs: 2 };
const HANG_BOTH: Case = Case { text: "hang", accounts: 3, workers: 1, park_after_secs: 90 };

#[test]
fn single_texts_that_crash_the_only_worker_are_parked() {
    assert_eq!(park(Form::Single, &CRASH), 0);
}

#[test]
fn batched_texts_that_crash_the_only_worker_are_parked() {
    assert_eq!(park(Form::Batches, &CRASH), 0);
}

#[test]
fn a_single_text_that_hangs_the_only_worker_is_parked() {
    park(Form::Single, &HANG_ONE_WORKER);
}

#[test]
fn a_batched_text_that_hangs_the_only_worker_is_parked() {
    park(Form::Batches, &HANG_ONE_WORKER);
}

#[test]
fn hanging_single_texts_of_three_accounts_are_parked() {
    park(Form::Single, &HANG_THREE_ACCOUNTS);
}

#[test]
fn hanging_batched_texts_of_three_accounts_are_parked() {
    park(Form::Batches, &HANG_THREE_ACCOUNTS);
}

#[test]
#[ignore = "takes two minutes"]
fn three_accounts_that_hang_the_only_worker_get_no_other_single_text_parked() {
    assert_eq!(park(Form::Single, &HANG_BOTH), 0);
}

#[test]
#[ignore = "takes two minutes"]
fn three_accounts_that_hang_the_only_worker_get_no_other_batched_text_parked() {
    assert_eq!(park(Form::Batches, &HANG_BOTH), 0);
}

/// Checks that all bad texts are parked, and that the application has handled all others in order.
///
/// Returns the number of good texts that are parked too. With a `park_after_secs` as short as one hang, that happens to a
/// text that times out behind a hanging one twice.
#[track_caller]
fn park(form: Form, case: &Case) -> usize {
    // As with the defaults, gunicorn waits twice as long as the broker.
    let backend = Backend::with_gunicorn(&["--timeout=2", &format!("--workers={}", case.workers)]);
    let timeout_secs = if case.text == "hang" { 1 } else { 15 };
    let options = options(&backend.url(), form).set(TIMEOUT_SECS, timeout_secs);
    let broker = Broker::start(options.set(PARK_AFTER_SECS, i64::from(case.park_after_secs)));
    let mut others = OTHERS.map(|userid| phone(&broker, userid));
    let bad_senders: BTreeSet<_> = (0..case.accounts).map(|number| format!("bad{number}")).collect();
    let mut sent = Texts::new();
    for userid in &bad_senders {
        let mut phone = phone(&broker, userid);
        phone.publish_ok(TOPIC, case.text, 1);
        send(&mut phone, 0..2);
        sent.insert(userid.clone(), numbers(0..2));
    }

    let mut rounds = 0;
    let patience = PATIENCE + Duration::from_secs(case.park_after_secs.into());
    eventually_within(patience, "the bad texts are parked", || {
        others.iter_mut().for_each(|phone| send(phone, rounds..rounds + 1));
        rounds += 1;
        (senders_of_parked(&broker, case.text) == bad_senders).then_some(())
    });
    sent.extend(OTHERS.map(|userid| (userid.to_owned(), numbers(0..rounds))));
    let parked = wait_for_texts(&backend, &broker, &sent);
    println!("{parked} texts are parked after {rounds} rounds");
    parked - case.accounts
}

#[track_caller]
fn senders_of_parked(node: &Broker, text: &str) -> BTreeSet<String> {
    let list = node.rest.get("/api/v1/groups/http%2Bapp%2Fchatsync%2F%23/failed?payloads=true").json();
    let parked = list["messages"].as_array().unwrap().iter().filter(|parked| parked["message"]["payload"] == text);
    parked.map(|parked| parked["sender"].as_str().unwrap().to_owned()).collect()
}
