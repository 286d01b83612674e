//! The topic on which devices write to their backend, and the group of its workers.

use crate::Client;
use crate::mqtt::Publish;

/// The topic that the default ACL lets every user publish to.
pub const TOPIC: &str = "chatsync";

/// The Topic Filter of a worker.
pub const SHARED: &str = "$share/workers/chatsync";

/// The group's path in the REST API.
pub const PATH: &str = "/api/v1/groups/workers%2Fchatsync";

/// The payloads that [`send`] publishes for this range.
pub fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Publishes numbered messages, and waits for their acknowledgements.
#[track_caller]
pub fn send(client: &mut Client, range: std::ops::Range<usize>) {
    client.publish_burst(numbers(range).iter().map(|text| Publish::new(TOPIC, text, 1)));
}
