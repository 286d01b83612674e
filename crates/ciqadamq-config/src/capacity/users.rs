//! The number of users that a chat site's limits suit. `docs/operating/sizing.md` explains the assumptions.

use ciqadamq_session_log::derived_idempotency_keys;
use ciqadamq_session_state::{COPY_BYTES, KEY_MEMORY, MESSAGE_MEMORY, new_sessions_max};

use crate::Config;
use crate::values::sizing::SESSION_MEMORY;

const DAY_SECS: f64 = 86_400.0;
const DEVICES: f64 = 3.0;
const TEXTS_A_DAY: f64 = 20.0;
/// The recipient's copy, the sender's copy, and the tick that tells the sender of the delivery.
const MESSAGES_PER_TEXT: f64 = 3.0;
/// The part of the users with a device that stays away, such as an old phone.
const ABSENT_SHARE: f64 = 0.2;
/// The part of the users who have a device connected at the same moment.
const CONNECTED_SHARE: f64 = 0.5;
/// A message's payload and topic, and the hundred bytes that the store adds for its sender.
const MESSAGE_BYTES: f64 = 230.0;

/// Says for how many users the store drops nothing, and one node can take all connections.
pub fn describe_users(config: &Config) -> String {
    let mqtt = &config.mqtt;
    let limit = |value: u64| if value == 0 { f64::INFINITY } else { value as f64 };
    let days = f64::from(mqtt.message_expiry_secs.min(mqtt.max_session_expiry_secs)) / DAY_SECS;
    let messages = ABSENT_SHARE * TEXTS_A_DAY * MESSAGES_PER_TEXT * days;
    let bytes = messages * (MESSAGE_BYTES + (DEVICES - 1.0) * COPY_BYTES as f64);
    let sessions = DEVICES * SESSION_MEMORY as f64;
    let memory = messages * MESSAGE_MEMORY as f64 + sessions;
    let key_count = mqtt.idempotency_keys.unwrap_or_else(|| derived_idempotency_keys(mqtt.msg_max_memory_bytes));
    let keys = f64::from(key_count) * KEY_MEMORY as f64;
    let by_limit = [
        (limit(mqtt.msg_max_msgs) / messages, "the store has its most messages"),
        (limit(mqtt.msg_max_bytes) / bytes, "the store has its most bytes"),
        ((limit(mqtt.msg_max_memory_bytes) - keys) / memory, "the store's memory is full"),
        (limit(new_sessions_max(mqtt.msg_max_memory_bytes)) / sessions, "the store refuses a session"),
        (limit(mqtt.max_connections as u64) / CONNECTED_SHARE, "a node refuses a connection"),
    ];
    let first = by_limit.into_iter().filter(|(users, _)| users.is_finite()).min_by(|a, b| a.0.total_cmp(&b.0));
    let Some((users, end)) = first else { return "users: no limit".into() };
    format!(
        "users: {}, before {end}\n  \
         this assumes three devices and 20 texts a day for each user, and three stored messages for each text;\n  \
         half of the users are connected, and one in five has a device that stays away",
        two_digits(users)
    )
}

/// Rounds down to two significant digits.
pub(super) fn two_digits(number: f64) -> u64 {
    let number = number as u64;
    let unit = 10_u64.pow(number.max(10).ilog10() - 1);
    number / unit * unit
}
