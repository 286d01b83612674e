//! The work queue, as its operator sees it through the API.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_tests::{Rest, eventually_within};
use serde_json::{Value, json};

use super::letter::Letter;
use crate::violations::PATIENCE;

pub const FILTER: &str = "$share/routers/chatsync/+";
const PATH: &str = "/api/v1/groups/routers%2Fchatsync%2F%2B";
/// A busy machine can make a healthy worker miss this time, which only adds a fault to the run.
const ACK_WAIT_SECS: u64 = 4;
/// A good letter meets the faults of only one step, which is much shorter. The bad ones fail during all steps.
const PARK_AFTER: Duration = Duration::from_secs(30);

pub struct Queue(Rest);

impl Queue {
    pub fn of(rest: &Rest) -> Self {
        Self(rest.clone())
    }

    /// Declares a work queue or a plain group. A new cluster takes a moment to reach the version of work queues.
    pub fn declare(&self, is_work_queue: bool) {
        let work = json!({"ack_wait_secs": ACK_WAIT_SECS, "park_after_secs": PARK_AFTER.as_secs()});
        let body = if is_work_queue { json!({"work": work}) } else { json!({}) };
        self.call("PUT", "", Some(&body));
    }

    /// Retries the bad letters that have failed for long enough to be parked. Their own waits can last for minutes.
    pub fn retry_overdue(&self) {
        for failed in self.list("failing").iter().filter(|failed| letter_in(failed).flaw.is_some()) {
            if time(failed, "first_failed_at") + PARK_AFTER < SystemTime::now() {
                let response =
                    self.0.call("POST", &format!("{PATH}/failed/retry?state=failing&id={}", failed["id"]), None);
                // It may have been parked meanwhile.
                assert!(matches!(response.status, 200 | 404 | 503), "{}", response.text());
            }
        }
    }

    /// Succeeds if the queue holds only these letters, and has parked each of them after the whole time.
    pub fn check_parked(&self, bad: &BTreeSet<Letter>) -> Result<(), String> {
        let parked = self.list("parked");
        let is_early = |failed| time(failed, "last_failed_at") < time(failed, "first_failed_at") + PARK_AFTER;
        let letters: BTreeSet<_> = parked.iter().map(letter_in).collect();
        let backlog = &self.call("GET", "/messages?limit=1", None)["total"];
        if letters == *bad && !parked.iter().any(is_early) && *backlog == parked.len() {
            return Ok(());
        }
        Err(format!(
            "bad: {bad:?}; parked: {}; failing: {}; in all: {backlog}",
            json!(parked),
            json!(self.list("failing"))
        ))
    }

    pub fn delete_parked(&self) {
        self.call("DELETE", "/failed", None);
    }

    fn list(&self, state: &str) -> Vec<Value> {
        let page = self.call("GET", &format!("/failed?state={state}&payloads=true"), None);
        page["messages"].as_array().unwrap().clone()
    }

    fn call(&self, method: &str, below: &str, body: Option<&Value>) -> Value {
        let response = eventually_within(PATIENCE, "the API is available", || {
            Some(self.0.call(method, &format!("{PATH}{below}"), body)).filter(|response| response.status != 503)
        });
        assert!(matches!(response.status, 200 | 201), "{method} {PATH}{below}: {}", response.text());
        response.json()
    }
}

fn letter_in(failed: &Value) -> Letter {
    failed["message"]["payload"].as_str().and_then(Letter::parse).unwrap_or_else(|| panic!("no letter: {failed}"))
}

fn time(failed: &Value, field: &str) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(failed[field].as_u64().unwrap())
}
