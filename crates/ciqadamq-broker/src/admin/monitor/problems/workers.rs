//! Finds the members of work queues that keep failing, and the senders that wait for messages which are gone.

use ciqadamq_core::{FailureReason, excerpt, shell_word};
use ciqadamq_session_state::{FailingMember, Millis, ShareId};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::{duration, label};
use crate::admin::monitor::backlogs::QueueSample;
use crate::base::limits::count_messages;

/// A member may have been repaired, and have had no message since.
const CONNECTED_REPORT: Millis = 60_000;
/// A member that hangs fails only once in each `ack_wait_secs`.
const HUNG_REPORT: Millis = 10 * 60_000;
/// A member that has not returned in this time is gone.
const OFFLINE_REPORT: Millis = 30_000;
/// A shorter wait is usual after a worker's restart.
const WAIT_MIN: Millis = 10_000;
/// The search for a sender that waits looks at this many lanes.
const SEARCHED: usize = 1000;

pub(super) fn failing_members(facts: &Facts<'_>) -> Vec<Finding> {
    let members =
        work_queues(facts).flat_map(|(queue, id)| facts.state.failing_members(id).map(move |one| (queue, one)));
    members.filter_map(|(queue, member)| describe_member(facts, queue, member)).collect()
}

/// A failing message explains its lane's wait, and is reported itself.
pub(super) fn waiting_senders(facts: &Facts<'_>) -> Vec<Finding> {
    let describe = |(queue, id): (&QueueSample, ShareId)| {
        let lanes = facts.state.delayed_lanes(id, None).take(SEARCHED);
        let lanes = lanes.filter_map(|lane| facts.state.lane_status(id, lane));
        let mut blocked = lanes.filter(|lane| lane.messages > 0 && !lane.is_first_failing);
        let lane = blocked.find(|lane| lane.retry_at >= Some(facts.now + WAIT_MIN))?;
        let owner = lane.sender.map_or_else(|| "a topic".into(), |userid| excerpt(&userid).to_string());
        let fact = format!(
            "In the {}, {} from {owner} must wait for another {}, because earlier ones have failed.",
            label(&queue.holder),
            count_messages(lane.messages as u64),
            duration(u64::try_from(lane.retry_at? - facts.now).ok()? / 1000),
        );
        let step = format!(
            "`ciqadamq groups lanes {}` lists the senders that wait. If the workers work again, run it with --resume.",
            shell_word(&queue.holder.name)
        );
        Some(Finding::new(Kind::Failing, &queue.holder, fact, &step).with_own_step())
    };
    work_queues(facts).filter_map(describe).collect()
}

fn work_queues<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = (&'a QueueSample, ShareId)> {
    let queues = facts.sample.queues.iter().filter(|queue| queue.work.is_some());
    queues.filter_map(|queue| Some((queue, queue.holder.queue(facts.state)?.id)))
}

fn describe_member(facts: &Facts<'_>, queue: &QueueSample, member: FailingMember<'_>) -> Option<Finding> {
    let report_time = match (member.is_connected, member.reason) {
        (false, _) => OFFLINE_REPORT,
        (true, FailureReason::Timeout) => HUNG_REPORT,
        (true, _) => CONNECTED_REPORT,
    };
    if facts.now - member.last_at > report_time {
        return None;
    }
    let worker = format!("The worker {} of the {}", excerpt(member.client_id), label(&queue.holder));
    // If the others do no better, the messages may be at fault, and are reported themselves.
    let is_alone = queue.consumers <= usize::from(member.is_connected);
    let (kind, fact, step) = if member.timeouts > 1 && (member.is_broken || is_alone) {
        let fact = format!("{worker} has not acknowledged a message in time, {} times in a row.", member.timeouts);
        let step =
            "Restart that worker, and read its log. If its jobs take that long, raise the queue's ack_wait_secs.";
        (Kind::HungConsumer, fact, step)
    } else if member.is_broken {
        let fact = format!(
            "{worker} has failed {} times in a row while others work, last because {}. It now gets few messages.",
            member.failures, member.reason
        );
        (Kind::BrokenConsumer, fact, "Read that worker's log, repair it, and restart it.")
    } else {
        return None;
    };
    Some(Finding::new(kind, &queue.holder, fact, step).with_own_step())
}
