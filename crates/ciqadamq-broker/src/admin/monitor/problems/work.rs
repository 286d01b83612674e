//! Finds the failing and the parked messages of work queues, and idempotency keys that do not last.

use ciqadamq_core::{FailedState, FailureReason, excerpt, shell_word};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::{duration, label};
use crate::admin::monitor::backlogs::QueueSample;
use crate::base::limits::count_messages;
use crate::base::limits::holder::Holder;

/// A retry after a restart or a failover may come this late.
const KEY_SECS_MIN: u32 = 600;
/// The search for a message that has failed repeatedly looks at this many.
const SEARCHED: usize = 1000;
const KAFKA_REPAIR: &str = "Create the Kafka topic, or correct its schema, its max.message.bytes or the entry's remote.topic, as the nodes' logs say";

pub(super) fn failed(facts: &Facts<'_>) -> Vec<Finding> {
    let of_queue = |queue| [FailedState::Failing, FailedState::Parked].map(|state| describe(facts, queue, state));
    facts.sample.queues.iter().flat_map(of_queue).flatten().collect()
}

pub(super) fn short_lived_keys(facts: &Facts<'_>) -> Vec<Finding> {
    let secs = facts.state.idempotency_key_secs(facts.now);
    let count = facts.state.settings().idempotency_keys;
    if secs >= KEY_SECS_MIN || count == 0 {
        return Vec::new();
    }
    let fact =
        format!("The {count} idempotency keys last only {}. A later retry is delivered again.", duration(secs.into()));
    let step = "Raise mqtt.idempotency_keys on every node, to at least the number of keyed messages in ten minutes.";
    vec![Finding::new(Kind::NearLimit, &Holder::store(), fact, step).with_own_cause("idempotency keys")]
}

fn describe(facts: &Facts<'_>, queue: &QueueSample, state: FailedState) -> Option<Finding> {
    let work = queue.work?;
    let id = queue.holder.queue(facts.state)?.id;
    // Every restart of a worker makes its messages fail once.
    let mut failed = facts.state.failed_messages(id, state, 0).take(SEARCHED);
    let (number, failure) = failed.find(|(_, failure)| failure.count > 1)?;
    let message = facts.state.work_message(id, number)?;
    let sender = message.sender().map(|userid| format!(" from {}", excerpt(userid))).unwrap_or_default();
    let example =
        format!("Message {number}{sender} has failed {} times, last because {}.", failure.count, failure.reason);
    let group = label(&queue.holder);
    let name = shell_word(&queue.holder.name);
    // The broker's own bridge is the only worker of such a group.
    let is_for_kafka = queue.holder.is_group_of_bridge() && !queue.holder.is_http_group();
    let finding = match state {
        FailedState::Failing => {
            let waiting = if work.settings.is_ordered { ", and their senders' later messages wait" } else { "" };
            let fact = format!("The {group} is retrying {}{waiting}. {example}", count_messages(work.failing as u64));
            let repair = if is_for_kafka { KAFKA_REPAIR } else { "Read the workers' logs, and repair what fails" };
            let step = format!(
                "{repair}. `ciqadamq groups failing {name}` lists the \
                messages. With --retry it tries them at once, and with --delete it deletes them."
            );
            Finding::new(Kind::Failing, &queue.holder, fact, &step)
        }
        FailedState::Parked => {
            let fact = format!("The {group} has parked {}. {example}", count_messages(work.parked as u64));
            let repair = if is_for_kafka { KAFKA_REPAIR } else { "Repair the workers" };
            let step = format!(
                "`ciqadamq groups parked {name}` lists the messages. {repair}, and run it with \
                --retry. With --delete it deletes them."
            );
            Finding::new(Kind::Parked, &queue.holder, fact, &step).with_own_cause("parked")
        }
    };
    Some(finding.advising(http_hint(failure.reason)))
}

/// The usual mistakes behind a failure of an HTTP group.
fn http_hint(reason: FailureReason) -> Option<&'static str> {
    Some(match reason {
        FailureReason::HttpStatus(200..=299) => "With batches, the response's list `done` must have the message's id.",
        FailureReason::HttpStatus(300..=399) => {
            "The broker follows no redirect, so the group's url must be the final one, and must need no login."
        }
        FailureReason::HttpStatus(413) => "Raise the backend's limit on the size of a request.",
        FailureReason::HttpStatus(400..=499) => {
            "If all messages fail, check the group's url and secret, the clocks, and that the route needs no CSRF token."
        }
        FailureReason::HttpStatus(502..=504) => {
            "A proxy responds so while the backend is down. Start the backend, and delete nothing."
        }
        FailureReason::NoResponse => {
            "If the backend is overloaded, lower the group's max_requests. If each request is slow, raise timeout_secs."
        }
        _ => return None,
    })
}
