//! One message for a list of users.

use crate::mqtt::Publish;

/// The topic of a room's message. The broker replaces `{userid}` for each user.
pub const TOPIC: &str = "chat/{userid}/inbox";

/// A message on [`TOPIC`] for these userids, which commas separate.
pub fn to_users(userids: &str, text: &str, qos: u8) -> Publish {
    Publish::new(TOPIC, text, qos).with_user_property("x-userids", userids)
}
