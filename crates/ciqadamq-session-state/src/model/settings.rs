//! Settings that change the result of applying an entry. The leader writes its own into the log.

use crate::{Affinity, Limits, Overflow, Usage};

/// The least default quota. One ordinary sender may fill more than a quarter of a small store.
const DEFAULT_INPUT_MIN: Usage = Usage::new(10_000, 64 << 20);

/// The settings of all cluster versions. One that the version in force lacks has its default.
///
/// [`Limits`] stands apart, because each entry carries it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The action of a full store when a new message arrives.
    pub overflow: Overflow,
    /// A filter gets a stream when it has this many persistent subscribers.
    pub stream_subscribers: u32,
    /// The sessions and messages that one entry handles for work that can be continued later.
    pub work_per_entry: u32,
    /// How long a user counts as online after their last device has left.
    pub presence_grace_secs: u32,
    /// How long a message may wait for a session. It applies to events, and not to named queues. `u32::MAX` means no limit.
    pub message_expiry_secs: u32,
    /// Messages under these topic prefixes cause no push event, and a full queue drops them before private ones.
    pub fanout_prefixes: Vec<Box<str>>,
    /// The key that keeps a group's messages with one member. With `None`, the members take turns.
    pub affinity: Option<Affinity>,
    /// Delayed messages of one user who is not a superuser. 0 means no limit.
    pub delayed_per_user: u32,
    /// How long a connected device has to acknowledge a message before its push event. 0 means no limit.
    pub push_wait_secs: u32,
    /// Whether each device has push events of its own.
    pub push_per_device: bool,
    /// The size to which the driver shortens an event about a message. 0 means no limit.
    pub event_bytes: u32,
    /// The memory of one user's subscriptions, queues, exchanges, bindings and routing data. 0 means no limit.
    pub account_bytes: u64,
    /// One user's messages that wait in one of the backend's queues, or under version 5 in all of them. 0 means a quarter
    /// of [`Limits::messages_max`], and at least 10,000.
    pub input_messages: u64,
    /// The bytes of those messages. 0 means a quarter of [`Limits::store_bytes`], and at least 64 MiB.
    pub input_bytes: u64,
    /// The delivery limit of a quorum queue that has none from an argument or a policy.
    pub quorum_delivery_limit: Option<u64>,
    /// One of the backend's queues is abandoned after this time without a consumer. 0 means never.
    pub abandoned_after_secs: u32,
    /// The most idempotency keys that are remembered. 0 turns them off.
    pub idempotency_keys: u32,
}

impl ClusterSettings {
    /// Whether a topic has one of the fan-out prefixes.
    pub fn is_fanout(&self, topic: &str) -> bool {
        let mut rests = self.fanout_prefixes.iter().filter_map(|prefix| topic.strip_prefix(&**prefix));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The quota of one user in the backend's queues. 0 means no limit.
    pub fn input_quota(&self, limits: &Limits) -> Usage {
        let quota = |own: u64, store: u64, least: u64| {
            if own > 0 || store == 0 { own } else { (store / 4).max(least) }
        };
        Usage::new(
            quota(self.input_messages, limits.messages_max(), DEFAULT_INPUT_MIN.messages),
            quota(self.input_bytes, limits.store_bytes, DEFAULT_INPUT_MIN.bytes),
        )
    }
}
