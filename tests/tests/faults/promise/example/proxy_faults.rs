//! The steps in which nginx responds in place of the application, or passes on the errors of one instance.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_tests::Signal;
use serde_json::Value;

use super::{Example, INSTANCE_PORTS, broken_file};
use crate::promise::Run;
use crate::promise::steps::{chat, chat_for_a_moment, wait_until};
use crate::violations::Kind;

const FAILING_LETTERS: &str = "/api/v1/groups/http%2Bbackend%2Fchatsync%2F%2B/failed?state=failing";
/// The time for which a fault goes on after it has been noticed. It covers two retries of a message that fails.
const FAULT_TIME: Duration = Duration::from_secs(3);

pub fn deploy(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    strike(run, "502", Example::kill);
    outlast_outage(run, "the backend responded with 502");
    run.backend.start_again();
}

/// The instances then handle the requests that nginx has given up, beside their retries.
pub fn time_out(run: &mut Run<Example>) {
    run.backend.begin_fault("short-timeout");
    chat_for_a_moment(run);
    strike(run, "504", |backend| backend.signal(Signal::Stop));
    outlast_outage(run, "the backend responded with 504");
    run.backend.end_fault("short-timeout");
    run.backend.signal(Signal::Continue);
}

pub fn limit_rate(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    strike(run, "429", |backend| backend.begin_fault("rate-limit"));
    thread::sleep(FAULT_TIME);
    run.backend.end_fault("rate-limit");
}

pub fn send_error_pages(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    strike(run, "200 text/html", |backend| backend.begin_fault("error-page"));
    outlast_outage(run, "the backend responded with 200, but");
    run.backend.end_fault("error-page");
}

/// All letters must arrive while the node is still refused.
pub fn refuse_posting_node(run: &mut Run<Example>) {
    chat_for_a_moment(run);
    let fault = format!("refuse-{}", run.backend.latest_poster());
    strike(run, "403", |backend| backend.begin_fault(&fault));
    run.settle();
    run.backend.end_fault(&fault);
}

pub fn break_instance(run: &mut Run<Example>) {
    let fault = broken_file(*run.random.pick(&INSTANCE_PORTS));
    chat_for_a_moment(run);
    strike(run, "500", |backend| backend.begin_fault(&fault));
    // Each attempt meets the broken instance with a chance of a third, and doubles its lane's wait. So no time limit
    // holds for an unlucky letter while the fault lasts.
    thread::sleep(FAULT_TIME);
    run.backend.end_fault(&fault);
}

/// Starts a fault, and chats until nginx has sent this response.
fn strike(run: &mut Run<Example>, response: &str, begin: impl FnOnce(&mut Example)) {
    let before = run.backend.responses_with(response);
    begin(&mut run.backend);
    chat(run);
    wait_until(run, &format!("nginx responds with {response}"), || run.backend.responses_with(response) > before);
}

/// With batches, `status` must name the outage, and no letter may go on failing. An hour of that would park it.
fn outlast_outage(run: &Run<Example>, cause: &str) {
    if !run.backend.has_batches {
        return thread::sleep(FAULT_TIME);
    }
    run.violations.expect(Kind::WrongStatus, || {
        let problems = read_list(run, "/api/v1/problems", "problems")?;
        let is_named = problems.iter().any(|problem| {
            problem["severity"] == "critical" && problem["cause"].as_str().is_some_and(|text| text.contains(cause))
        });
        is_named.then_some(()).ok_or_else(|| format!("no problem has `{cause}`: {problems:?}"))
    });
    let down_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    thread::sleep(FAULT_TIME);
    run.violations.expect(Kind::WronglyParked, || {
        let mut failing = read_list(run, FAILING_LETTERS, "messages")?;
        // A success from before the outage can arrive late, and make one failure count.
        failing.retain(|letter| letter["failures"] != 1 && letter["last_failed_at"].as_u64().unwrap() > down_at);
        failing.is_empty().then_some(()).ok_or_else(|| format!("letters fail while the backend is down: {failing:?}"))
    });
}

fn read_list(run: &Run<Example>, path: &str, field: &str) -> Result<Vec<Value>, String> {
    let response = run.cluster[1].rest.get(path);
    response.json()[field].as_array().cloned().ok_or_else(|| format!("{path}: {}", response.text()))
}
