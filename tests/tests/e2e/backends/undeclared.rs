//! A backend that declares nothing: its session or group keeps the users' messages. The session state's tests have the
//! variants.

mod codes;
mod forgotten;
mod groups;
mod sessions;

use ciqadamq_tests::chatsync::TOPIC;
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, Client, Outcome, Version};

/// The clean session of a new user.
#[track_caller]
fn phone(node: &Broker, userid: &str) -> Client {
    node.clean_client(&node.user(userid), userid)
}

/// The texts of a worker's messages so far. The worker must have subscribed to the users' topic.
#[track_caller]
fn texts(worker: &mut Client) -> Vec<String> {
    worker.publish_ok(TOPIC, "end", 1);
    worker.until(TOPIC, "end").iter().map(|message| message.text()).collect()
}

/// The Reason Code for a text.
#[track_caller]
fn code_for(client: &mut Client, topic: &str) -> u8 {
    assert_eq!(client.version, Version::V5);
    match client.publish(&Publish::new(topic, "text", 1)) {
        Outcome::Acked(code) => code,
        other => panic!("{topic}: {other:?}"),
    }
}
