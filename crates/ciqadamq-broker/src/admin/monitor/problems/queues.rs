//! Finds the backend's queues whose messages nobody takes, or whose consumers hang or are behind.

use ciqadamq_core::excerpt;
use ciqadamq_session_state::{DiscardCause, HolderKind, Millis, QoS, Session};

use super::Facts;
use super::findings::{Finding, Kind};
use super::members;
use super::words::{duration, has_group_commands, label, load, protection};
use crate::admin::monitor::backlogs::QueueSample;

/// A queue without a consumer is reported only when its first message is this old. A client that polls with `basic.get`
/// is not a consumer, but takes a message sooner than this.
const UNSERVED_SECS: u64 = 5;
const AGE_SETTING: &str = "limits.old_backlog_secs";
const TRUSTED_ONLY: &str = "Only a superuser or a name in limits.trusted_users can join this group.";
const UNTRUSTED: &str = "Its members are not trusted, so it drops messages as a device's queue does. Add their user to \
                         limits.trusted_users, reload, and let them connect again.";
const AT_QOS_2: &str = "At QoS 2, that leaves out those for which it has sent PUBREC, so let it subscribe at QoS 1.";

pub(super) fn of_removed_bridges(facts: &Facts<'_>) -> Vec<Finding> {
    let orphaned = facts.sample.queues.iter().filter(|queue| queue.is_orphaned);
    orphaned
        .map(|queue| {
            let fact = format!(
                "The {} belongs to an entry that was removed from its bridge. It holds {}, and takes no more. {}",
                label(&queue.holder),
                load(queue.load),
                outlook(queue.first_loss.filter(|(_, cause)| *cause == DiscardCause::Expired), facts.now),
            );
            let step = "Restore the entry to pass its messages on. `ciqadamq groups delete` deletes them instead.";
            Finding::new(Kind::RemovedBridge, &queue.holder, fact, step)
        })
        .collect()
}

pub(super) fn unserved(facts: &Facts<'_>) -> Vec<Finding> {
    let unserved = facts.sample.queues.iter().filter(|queue| is_unserved(queue));
    unserved
        .map(|queue| {
            let (missing, step, removal) = if queue.holder.is_group_of_bridge() {
                ("connected bridge", "Check that a node runs the bridge, and read that node's log.", None)
            } else if queue.holder.is(HolderKind::Group) {
                let removal = if has_group_commands(facts.state) {
                    "If nobody needs it, `ciqadamq groups delete` deletes the group and its messages."
                } else {
                    "If nobody needs the group, delete the sessions of its members."
                };
                ("connected worker", "Start a worker.", Some(removal))
            } else if queue.holder.is(HolderKind::Session) {
                let removal = "If nobody needs it, `ciqadamq sessions kick` ends the session and deletes its messages.";
                ("connection", "Start its client, with the same Client Identifier.", Some(removal))
            } else {
                let removal = "If nobody needs it, `ciqadamq queues delete` deletes the queue and its messages.";
                ("consumer", "Start a consumer.", Some(removal))
            };
            let outlook = match queue.first_loss {
                None if members::lose_messages(facts, &queue.holder) => "They wait for a worker.".into(),
                first_loss => outlook(first_loss, facts.now),
            };
            let fact = format!(
                "The {} has no {missing}. It holds {}, the first for {}. {outlook}",
                label(&queue.holder),
                load(queue.load),
                duration(queue.oldest_secs),
            );
            let finding = Finding::new(Kind::NoConsumer, &queue.holder, fact, step);
            // Failing messages may be the cause, but their remedy does not start a worker.
            let needs_worker = queue.work.is_some() && !queue.holder.is_group_of_bridge();
            let finding = if needs_worker { finding.with_own_step() } else { finding };
            let is_for_trusted = is_declared(facts, queue) && !queue.holder.is_group_of_bridge();
            let finding = finding.advising(is_for_trusted.then_some(TRUSTED_ONLY));
            let finding = finding.advising((!queue.is_backend).then_some(UNTRUSTED));
            finding.advising(protection(facts.state, &queue.holder)).advising(removal)
        })
        .collect()
}

pub(super) fn hung(facts: &Facts<'_>) -> Vec<Finding> {
    let hung = facts.sample.queues.iter().filter(|queue| is_hung(queue, facts.old_secs));
    hung.map(|queue| {
        let fact = format!(
            "The consumers of the {} have not acknowledged {}. The client {} has had the oldest for {}.",
            label(&queue.holder),
            load(queue.unacknowledged.load),
            excerpt(&queue.unacknowledged.client_id),
            duration(queue.unacknowledged.oldest_secs),
        );
        let consumer = facts.state.session(&queue.unacknowledged.client_id);
        let step = if consumer.is_none_or(|session| session.connection().is_some()) {
            "Restart that consumer. Its messages are then delivered again."
        } else if is_declared(facts, queue) {
            "That client is offline. Start it, or end its session with `ciqadamq sessions kick`, which returns the \
             group's messages to the group."
        } else {
            "That client is offline. Start it with the same Client Identifier, because only it can get these messages."
        };
        let is_at_qos_2 = consumer.is_some_and(|session| session.connection().is_some() && has_qos_2_message(session));
        let finding = Finding::new(Kind::HungConsumer, &queue.holder, fact, step);
        finding.advising(is_at_qos_2.then_some(AT_QOS_2)).raised_by(Some(AGE_SETTING))
    })
    .collect()
}

pub(super) fn behind(facts: &Facts<'_>) -> Vec<Finding> {
    let behind = facts.sample.queues.iter().filter(|queue| is_behind(queue, facts.old_secs));
    behind
        .map(|queue| {
            let mut fact = format!(
                "The consumers of the {} are behind. It holds {}, and the first is {} old.",
                label(&queue.holder),
                load(queue.load),
                duration(queue.oldest_secs),
            );
            if queue.drain_secs > 0 {
                fact += &format!(" At their present rate, they need {}.", duration(queue.drain_secs));
            }
            let step = if queue.holder.is_http_group() {
                "Make the backend respond sooner. If it has idle workers, raise the group's max_requests, and for \
                 events in batches its max_event_requests. If it still takes single requests, let it take lists and set \
                 the group's `batches = true`."
            } else if queue.holder.is(HolderKind::Session) {
                "Check that the client acknowledges its messages, or let several workers subscribe through $share."
            } else {
                "Check that the consumers acknowledge their messages, or add consumers."
            };
            Finding::new(Kind::OldBacklog, &queue.holder, fact, step).raised_by(Some(AGE_SETTING))
        })
        .collect()
}

/// Whether one of this file's finders lists the queue.
pub(super) fn is_neglected(queue: &QueueSample, old_secs: u64) -> bool {
    queue.is_orphaned || is_unserved(queue) || is_hung(queue, old_secs) || is_behind(queue, old_secs)
}

fn is_declared(facts: &Facts<'_>, queue: &QueueSample) -> bool {
    queue.holder.queue(facts.state).is_some_and(|group| group.declaration.is_some())
}

fn has_qos_2_message(session: &Session) -> bool {
    session.in_flight().any(|(_, delivery)| delivery.qos == QoS::ExactlyOnce)
}

fn is_unserved(queue: &QueueSample) -> bool {
    let has_waited = queue.load.messages > 0 && queue.oldest_secs.max(queue.outage_secs) >= UNSERVED_SECS;
    queue.consumers == 0 && queue.needs_consumer && !queue.is_orphaned && has_waited
}

fn is_hung(queue: &QueueSample, old_secs: u64) -> bool {
    // A work queue disconnects such a consumer by itself.
    let allowed_secs = queue.work.map_or(0, |work| work.settings.ack_wait_secs.into());
    queue.unacknowledged.oldest_secs >= old_secs.max(allowed_secs)
}

fn is_behind(queue: &QueueSample, old_secs: u64) -> bool {
    queue.consumers > 0 && queue.oldest_secs.max(queue.drain_secs) >= old_secs
}

/// Says when a queue without a consumer starts to lose messages.
fn outlook(first_loss: Option<(Millis, DiscardCause)>, now: Millis) -> String {
    let Some((at, cause)) = first_loss else { return "It loses none, except by a declared limit or expiry.".into() };
    let how = match cause {
        DiscardCause::Expired => "they expire (mqtt.message_expiry_secs)",
        DiscardCause::GroupEnded => "it ends for lack of workers",
        DiscardCause::Ended => "the session expires",
        _ => "it is abandoned, and misses those that the store has no room for (mqtt.abandoned_after_secs)",
    };
    match u64::try_from(at - now) {
        Ok(millis @ 1..) => {
            format!("It can start to lose messages in {}, when {how}.", duration(millis.div_ceil(1000)))
        }
        _ => format!("It can lose messages now, because {how}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outlook_gives_the_time_and_the_way_of_the_first_loss() {
        let now = 1_000_000;
        let text = |at, cause| outlook(Some((at, cause)), now);
        assert!(text(now + 1_200_000, DiscardCause::Expired).contains("in 20 min, when they expire"));
        assert!(text(now + 1, DiscardCause::GroupEnded).contains("in 1 s, when it ends"));
        assert!(text(now, DiscardCause::Abandoned).contains("now, because it is abandoned"));
        assert!(text(0, DiscardCause::Abandoned).contains("now, because it is abandoned"));
        assert!(outlook(None, now).starts_with("It loses none"));
    }
}
