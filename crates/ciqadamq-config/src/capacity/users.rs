//! The number of users that a chat site's limits suit. `docs/operating/sizing.md` explains the assumptions.

use super::{DEVICES, ENTRY_CHARGE, MESSAGE_CHARGE};
use crate::Config;

const DAY_SECS: f64 = 86_400.0;
const TEXTS_A_DAY: f64 = 20.0;
/// The recipient's copy, the sender's copy, and the tick that tells the sender of the delivery.
const MESSAGES_PER_TEXT: f64 = 3.0;
/// The part of the users with a device that stays away, such as an old phone.
const ABSENT_SHARE: f64 = 0.2;
/// A message's payload and topic.
const CONTENT_BYTES: f64 = 130.0;

/// Says for how many users the store drops nothing, and one node can connect all devices.
pub fn describe_users(config: &Config) -> String {
    let mqtt = &config.mqtt;
    let limit = |value: u64| if value == 0 { f64::INFINITY } else { value as f64 };
    let message_bytes = CONTENT_BYTES + MESSAGE_CHARGE + (DEVICES - 1.0) * ENTRY_CHARGE;
    let messages = limit(mqtt.msg_max_msgs).min(limit(mqtt.msg_max_bytes) / message_bytes);
    let days = f64::from(mqtt.message_expiry_secs.min(mqtt.max_session_expiry_secs)) / DAY_SECS;
    let messages_per_user = ABSENT_SHARE * TEXTS_A_DAY * MESSAGES_PER_TEXT * days;
    let by_store = messages / messages_per_user;
    let by_connections = limit(mqtt.max_connections as u64) / DEVICES;
    let users = by_store.min(by_connections);
    if users.is_infinite() {
        return "users: no limit".into();
    }
    let users = two_digits(users);
    let end = if by_store <= by_connections { "the store drops a message" } else { "a node refuses a connection" };
    format!(
        "users: {users}, with {:.2} texts a second on average, before {end}\n  \
         this assumes three devices and 20 texts a day for each user, three stored messages for each text,\n  \
         and that one user in five has a device that stays away",
        users as f64 * TEXTS_A_DAY / DAY_SECS
    )
}

/// Rounds down to two significant digits.
fn two_digits(number: f64) -> u64 {
    let number = number as u64;
    let unit = 10_u64.pow(number.max(10).ilog10() - 1);
    number / unit * unit
}
