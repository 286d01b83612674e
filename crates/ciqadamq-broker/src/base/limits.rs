//! Names the limit behind a refusal or a loss, and the setting that raises it.

pub(crate) mod discards;
pub(crate) mod faults;
pub(crate) mod holder;
pub(crate) mod incidents;
pub(crate) mod members;
mod significance;
pub(crate) mod suspects;

use ciqadamq_session_state::{DiscardCause, HolderKind, Limits, State, Thresholds, Usage};
use serde::{Deserialize, Serialize};

use crate::base::limits::holder::Holder;

/// A limit counts as nearly reached once this fraction of it is used.
pub(crate) const NEAR_LIMIT: f64 = 0.7;
pub(crate) const MEMORY_KEY: &str = "mqtt.msg_max_memory_bytes";
const STORE_KEYS: &str = "mqtt.msg_max_bytes, mqtt.msg_max_msgs, mqtt.msg_max_memory_bytes";

/// A description of a limit for the operator. The order of the fields is the wire format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Limit {
    /// See [`Holder::known_name`].
    pub(crate) known_name: String,
    /// For a sender's quota: the queue in which the messages wait. For a member's fault: the session that had them.
    pub(crate) queue: Option<Holder>,
    /// The limit and its value, in words. `None` if the cause is not a limit.
    pub(crate) text: Option<String>,
    pub(crate) setting: Option<String>,
}

impl Limit {
    /// Describes the limit behind `cause`. This can be slow, because it may visit all groups and queues.
    pub(crate) fn describe(state: &State, limits: &Limits, holder: &Holder, cause: DiscardCause) -> Self {
        let mut limit = Self {
            known_name: holder.known_name(state).into(),
            queue: None,
            text: text_of(state, limits, cause),
            setting: setting_of(cause).map(Into::into),
        };
        match cause {
            DiscardCause::InputQuota if holder.is(HolderKind::User) => {
                let fullest = state.fullest_queue_of(&holder.name).and_then(|id| state.shared_queue(id));
                limit.queue = fullest.map(|queue| Holder::of(queue.holder)).or_else(|| longest_backend_queue(state));
            }
            DiscardCause::QueueFull if is_limited_by_store(state, limits, holder) => {
                limit.text =
                    limit.text.map(|own| format!("the room that a crowded store leaves for a queue, or {own}"));
                limit.setting = Some(STORE_KEYS.into());
            }
            DiscardCause::Abandoned if holder.queue(state).is_some_and(|queue| queue.is_input_queue) => {
                limit.text = Some("the room that an undeclared queue gets while it has no consumer".into());
                limit.setting = None;
            }
            DiscardCause::LengthLimit => limit.add_length(state, &holder.name),
            _ => {}
        }
        limit
    }

    fn add_length(&mut self, state: &State, name: &str) {
        let effective = state.queue_id(name).and_then(|id| state.effective_declaration(id));
        let Some((queue, effective)) = state.queue(name).zip(effective) else { return };
        let in_force = (effective.settings.messages_max, effective.settings.bytes_max);
        self.text = Some(format!("the length limit of {}", amounts(in_force.0, in_force.1)));
        let policies = [queue.policies.policy, queue.policies.operator_policy];
        self.setting = Some(if in_force == (queue.settings.messages_max, queue.settings.bytes_max) {
            "the queue's arguments x-max-length, x-max-length-bytes".into()
        } else {
            let names: Vec<_> = policies.into_iter().flatten().collect();
            format!("max-length, max-length-bytes in the policy {}", names.join(" or "))
        });
    }
}

/// The backend's queue with the most messages. It is the one to blame for a sender's quota under a cluster version that
/// sums the quota over all queues.
pub(crate) fn longest_backend_queue(state: &State) -> Option<Holder> {
    let waiting = state.backend_queues().filter(|queue| queue.load.messages > 0);
    waiting.max_by_key(|queue| queue.load.messages).map(|queue| Holder::of(queue.holder))
}

/// Whether the store is so crowded that a large queue, or this session's, stops growing before its own limit.
pub(crate) fn is_limited_by_store(state: &State, limits: &Limits, holder: &Holder) -> bool {
    let Thresholds { large_queue, crowded, .. } = limits.thresholds();
    let session = holder.is(HolderKind::Session).then(|| state.session(&holder.name)).flatten();
    let messages = large_queue.messages.max(session.map_or(0, |session| session.queued() as u64));
    let used = state.charged();
    let reaches = |amount: u64, threshold: u64| threshold > 0 && amount >= threshold;
    reaches(used.messages + messages, crowded.messages)
        || reaches(used.bytes + large_queue.bytes, crowded.bytes)
        || reaches(used.memory + large_queue.memory, crowded.memory)
}

/// Nearly every store has a limit of memory, so the texts name it only when it matters.
pub(crate) fn is_near_memory_limit(state: &State, limits: &Limits) -> bool {
    let limit = limits.store_memory.bytes();
    limit > 0 && state.charged().memory as f64 >= NEAR_LIMIT * limit as f64
}

pub(crate) fn setting_of(cause: DiscardCause) -> Option<&'static str> {
    Some(match cause {
        DiscardCause::QueueFull => "mqtt.max_mqueue_len, mqtt.max_mqueue_bytes",
        DiscardCause::StoreFull | DiscardCause::BackendFull | DiscardCause::Outlived => STORE_KEYS,
        DiscardCause::Abandoned => "mqtt.abandoned_after_secs, mqtt.msg_max_bytes, mqtt.msg_max_msgs",
        DiscardCause::InputQuota => "limits.input_messages_per_user, limits.input_bytes_per_user",
        DiscardCause::AccountFull => "limits.account_bytes, limits.trusted_users",
        DiscardCause::DelayedLimit => "limits.delayed_per_user",
        DiscardCause::SessionsFull => MEMORY_KEY,
        DiscardCause::Expired => "mqtt.message_expiry_secs",
        DiscardCause::Forbidden => "the topic permissions of the queue's creator",
        _ => return None,
    })
}

pub(crate) fn text_of(state: &State, limits: &Limits, cause: DiscardCause) -> Option<String> {
    let both = |messages: u64, bytes: u64| amounts((messages > 0).then_some(messages), (bytes > 0).then_some(bytes));
    let with_memory = |Usage { messages, bytes, memory }: Usage| {
        let of_memory =
            (memory > 0 && is_near_memory_limit(state, limits)).then(|| format!("{} of memory", size(memory)));
        let others = Some(both(messages, bytes)).filter(|text| !text.is_empty());
        others.into_iter().chain(of_memory).collect::<Vec<_>>().join(" or ")
    };
    let store = || with_memory(Usage { memory: limits.store_memory.bytes(), ..limits.of_store() });
    Some(match cause {
        DiscardCause::QueueFull => {
            format!("the queue limit of {}", both(limits.queue_messages.into(), limits.queue_bytes))
        }
        DiscardCause::StoreFull => format!("the store's limit of {}", store()),
        DiscardCause::BackendFull | DiscardCause::Abandoned | DiscardCause::Outlived => {
            format!("the backend's share of {}", with_memory(state.limits_of_queues(limits).thresholds().backend_share))
        }
        DiscardCause::InputQuota => {
            let quota = state.input_quota();
            format!("the sender's quota of {}", both(quota.messages, quota.bytes))
        }
        DiscardCause::AccountFull => match state.settings().account_bytes {
            0 => "the user's share of the cluster's limits".into(),
            bytes => format!("the user's account of {}, or its share of the cluster's limits", size(bytes)),
        },
        DiscardCause::SessionsFull => format!("the sessions' part of {} of memory", size(limits.store_memory.bytes())),
        DiscardCause::DelayedLimit => {
            format!("the limit of {} delayed messages", state.settings().delayed_per_user)
        }
        _ => return None,
    })
}

/// Formats limits, for example as `100 messages or 64 MiB`.
pub(crate) fn amounts(messages: Option<u64>, bytes: Option<u64>) -> String {
    let parts = [messages.map(count_messages), bytes.map(size)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" or ")
}

pub(crate) fn count_messages(count: u64) -> String {
    if count == 1 { "1 message".into() } else { format!("{count} messages") }
}

/// Formats a size with a binary unit and at most one decimal. Small sizes stay exact.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) if bytes >= 10_000 => {
            format!("{} {name}", (bytes as f64 / unit as f64 * 10.0).round() / 10.0)
        }
        _ => format!("{bytes} bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        let sizes = [4000, 10_240, 64 << 20, 1_610_612_736, 10_000_000_000].map(size);
        assert_eq!(sizes, ["4000 bytes", "10 KiB", "64 MiB", "1.5 GiB", "9.3 GiB"]);
    }
}
