//! One message for a list of users. The session state's tests compare it with its separate publishes.

mod amqp;
mod cluster;
mod forwarding;
mod http;
mod imported;
mod libraries;
pub mod mqtt;

use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Account, Broker, Client, Message, Version};

const TOPIC: &str = "chat/{userid}/inbox";
const PUSH_EVENTS: &str = "$share/push/$events/offline/+";

fn inbox(userid: &str) -> String {
    TOPIC.replace("{userid}", userid)
}

pub fn with_property(message: Publish, name: &str, value: &str) -> Publish {
    message.with(id::USER_PROPERTY, Value::Pair(name.into(), value.into()))
}

pub fn to_users(userids: &str, text: &str, qos: u8) -> Publish {
    with_property(Publish::new(TOPIC, text, qos), "x-userids", userids)
}

pub fn user_properties(message: &Message) -> Vec<(&str, &str)> {
    let pairs = message.properties.0.iter().filter_map(|(_, value)| match value {
        Value::Pair(name, value) => Some((str::from_utf8(name).unwrap(), str::from_utf8(value).unwrap())),
        _ => None,
    });
    pairs.collect()
}

/// A clean session that has subscribed to its user's inbox.
#[track_caller]
pub fn online(node: &Broker, user: &Account) -> Client {
    let mut client = node.connect_when_available(&user.connect(Version::V5, &format!("{}-tab", user.userid))).0;
    client.subscribe(&[&inbox(&user.userid)]);
    client
}

/// The userid, the reason and the topic of the next push event.
#[track_caller]
fn next_push(worker: &mut Client) -> [String; 3] {
    let event = crate::backends::chat::event("offline", &worker.message());
    ["userid", "reason", "topic"].map(|field| event[field].as_str().unwrap().to_owned())
}

fn push(userid: &str, reason: &str) -> [String; 3] {
    [userid.into(), reason.into(), inbox(userid)]
}
