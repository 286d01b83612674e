//! Workers that are broken or hang, and retries after a repair.

use std::time::Duration;

use ciqadamq_tests::WAIT;

use super::failures::expect_output;
use super::*;

const GLANCE: Duration = Duration::from_millis(1);

/// Responds to all messages that have arrived, and returns their number.
fn respond_to_all(worker: &mut Client, code: u8) -> usize {
    let messages = Vec::from_iter(std::iter::from_fn(|| worker.message_within(GLANCE).ok()));
    messages.iter().for_each(|message| respond_to(worker, message, code));
    messages.len()
}

/// Messages of the backend have a lane for each topic.
fn send_in_own_lanes(broker: &Broker, count: usize) {
    let mut backend = broker.clean_client(&broker.superuser("sender"), "sender");
    backend.publish_burst((0..count).map(|number| Publish::new(format!("jobs/{number}"), "", 1)));
}

fn workers_of_jobs<const N: usize>(broker: &Broker, names: [&str; N]) -> [Client; N] {
    assert_eq!(broker.rest.put("/api/v1/groups/workers%2Fjobs%2F%2B", &json!({"work": {}})).status, 201);
    let backend = broker.superuser("backend");
    names.map(|name| {
        let mut worker = broker.clean_client(&backend, name);
        worker.auto_ack = false;
        worker.subscribe(&["$share/workers/jobs/+"]);
        worker
    })
}

#[test]
fn a_broken_worker_gets_few_messages_and_is_named_until_it_restarts() {
    const MESSAGES: usize = 2000;
    let broker = Broker::start_default();
    let [mut broken, mut first, mut second] = workers_of_jobs(&broker, ["broken", "first", "second"]);
    send_in_own_lanes(&broker, MESSAGES);
    let mut refused = 0;
    let mut done = 0;
    let began = std::time::Instant::now();
    while done < MESSAGES {
        refused += respond_to_all(&mut broken, UNSPECIFIED_ERROR);
        done += respond_to_all(&mut first, 0) + respond_to_all(&mut second, 0);
        assert!(began.elapsed() < 4 * WAIT, "only {done} messages are done");
    }
    assert!(refused * 50 < MESSAGES, "the broken worker got {refused} messages");
    broker.rest.wait_for_problem("broken_consumer", "workers/jobs/+");
    expect_output(&broker, "status", 1, &["The worker broken of the group workers/jobs/+", "0x80"]);

    respond_to_all(&mut broken, 0);
    broken.disconnect();
    eventually("no problem is left", || {
        (broker.rest.get("/api/v1/problems").json()["problems"] == json!([])).then_some(())
    });
}

#[test]
fn retries_widen_after_a_repair_and_narrow_at_a_failure() {
    const MESSAGES: usize = 200;
    let broker = Broker::start_default();
    let [mut worker] = workers_of_jobs(&broker, ["worker"]);
    send_in_own_lanes(&broker, MESSAGES);
    let mut refused = std::collections::BTreeSet::new();
    while refused.len() < MESSAGES {
        let message = worker.message();
        respond_to(&mut worker, &message, UNSPECIFIED_ERROR);
        refused.insert(message.topic);
    }
    let mut round = |count: usize, code: u8| {
        let held: Vec<_> = (0..count).map(|_| worker.message()).collect();
        assert_eq!(worker.pending(), [], "it holds more than {count} retries");
        held.iter().for_each(|message| respond_to(&mut worker, message, code));
    };
    [1, 2, 4, 8].into_iter().for_each(|count| round(count, 0));
    round(16, UNSPECIFIED_ERROR);
    round(1, 0);
}

#[test]
fn a_worker_that_reconnects_after_each_timeout_is_named() {
    let broker = Broker::start_default();
    declare(&broker, &json!({"ack_wait_secs": 1}));
    let backend = broker.superuser("backend");
    for user in ["ann", "cy"] {
        send(&mut broker.clean_client(&broker.user(user), user), 0..1);
        let mut hung = join(broker.clean_client(&backend, "hung"));
        hung.expect(TOPIC, "0");
        hung.expect_closed();
    }
    let mut worker = join(broker.clean_client(&backend, "hung"));
    let problem = broker.rest.wait_for_problem("hung_consumer", GROUP);
    assert!(problem["cause"].as_str().unwrap().contains("The worker hung of the group"), "{problem}");
    respond(&mut worker, "0", 0);
    respond(&mut worker, "0", 0);
    eventually("no problem is left", || {
        (broker.rest.get("/api/v1/problems").json()["problems"] == json!([])).then_some(())
    });
}
