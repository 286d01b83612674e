//! Finds the limits that are nearly reached.

use ciqadamq_session_state::{DiscardCause, HolderKind, MemoryLimit, Overflow};

use super::Facts;
use super::findings::{Finding, Kind};
use super::queues::is_neglected;
use super::words::{ADD_CONSUMERS, CHECK_SENDER, SERVE_LARGEST, label, percent, place};
use crate::base::limits::holder::Holder;
use crate::base::limits::{Limit, NEAR_LIMIT, is_near_memory_limit, longest_backend_queue, setting_of, size, text_of};

/// The backend's queues are reported once they hold this fraction of the store.
const BACKEND_RATIO: f64 = 0.35;

pub(super) fn filling_store(facts: &Facts<'_>) -> Vec<Finding> {
    let used = facts.state.charged().ratio(facts.limits);
    let by_backend = facts.state.backend_load().ratio(&facts.state.limits_of_queues(facts.limits));
    // With `drop_oldest`, a full store is the normal state, for as long as it has messages that it may drop.
    let is_derived = matches!(facts.limits.store_memory, MemoryLimit::Derived(_));
    let will_refuse =
        facts.state.is_full(facts.limits) || is_derived && is_near_memory_limit(facts.state, facts.limits);
    let makes_room = facts.state.settings().overflow == Overflow::DropOldest && !will_refuse;
    if (used < NEAR_LIMIT || makes_room) && by_backend < BACKEND_RATIO {
        return Vec::new();
    }
    let charged = facts.state.charged();
    let of_memory = if is_near_memory_limit(facts.state, facts.limits) {
        format!(" and {} of memory", size(charged.memory))
    } else {
        String::new()
    };
    let fact = format!(
        "The store is {} full with {}{of_memory}, and the backend's queues hold {} of it.",
        percent(used),
        size(charged.bytes),
        percent(by_backend.min(used))
    );
    let finding = Finding::new(Kind::NearLimit, &filler_of_store(facts), fact, SERVE_LARGEST);
    vec![finding.raised_by(setting_of(DiscardCause::StoreFull))]
}

pub(super) fn filling_queues(facts: &Facts<'_>) -> Vec<Finding> {
    let filling = facts.sample.queues.iter().filter(|queue| queue.length_ratio >= NEAR_LIMIT);
    filling
        .map(|queue| {
            let limit = Limit::describe(facts.state, facts.limits, &queue.holder, DiscardCause::LengthLimit);
            let fact = format!(
                "The {} has used {} of {}, at which it refuses messages.",
                label(&queue.holder),
                percent(queue.length_ratio),
                limit.text.unwrap_or_default(),
            );
            Finding::new(Kind::NearLimit, &queue.holder, fact, ADD_CONSUMERS).raised_by(limit.setting.as_deref())
        })
        .collect()
}

pub(super) fn filling_quotas(facts: &Facts<'_>) -> Vec<Finding> {
    let longest = facts.sample.senders.first().and_then(|_| longest_backend_queue(facts.state));
    let quota = text_of(facts.state, facts.limits, DiscardCause::InputQuota).unwrap_or_default();
    let senders = facts.sample.senders.iter().zip(facts.sender_names);
    senders
        .map(|(sender, name)| {
            let user = Holder::new(HolderKind::User, &sender.userid);
            let name = name.as_deref().unwrap_or_else(|| user.known_name(facts.state));
            let queue = sender.queue.as_ref().or(longest.as_ref());
            let fact = format!("The user {name} has used {} of {quota}{}.", percent(sender.ratio), place(queue));
            let finding = Finding::new(Kind::NearLimit, queue.unwrap_or(&user), fact, CHECK_SENDER);
            finding.raised_by(setting_of(DiscardCause::InputQuota))
        })
        .collect()
}

pub(super) fn many_objects(facts: &Facts<'_>) -> Vec<Finding> {
    let near = facts.sample.object_limits.iter().filter(|limit| limit.ratio() >= NEAR_LIMIT);
    near.map(|limit| {
        let objects = limit.name.replace('_', " ");
        let fact = format!("The cluster has {} AMQP {objects}, and allows {}.", limit.used, limit.max);
        let step =
            "Delete those that nobody uses; deleting a queue deletes its messages. No setting raises this limit.";
        Finding::new(Kind::NearLimit, &Holder::store(), fact, step).with_own_cause(limit.name)
    })
    .collect()
}

/// The neglected queue that holds most of what is stored, or else the store itself.
pub(super) fn filler_of_store(facts: &Facts<'_>) -> Holder {
    let used = facts.state.charged().ratio(facts.limits);
    let mut neglected = facts.sample.queues.iter().filter(|queue| is_neglected(queue, facts.old_secs));
    let filler = neglected.find(|queue| queue.load.ratio(facts.limits) > used / 2.0);
    filler.map_or_else(Holder::store, |queue| queue.holder.clone())
}
