//! One message for a list of users. The session state's tests compare it with its separate publishes.

mod amqp;
mod cluster;
mod forwarding;
mod http;
mod imported;
mod libraries;
pub mod mqtt;

use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::rooms::{TOPIC, to_users};
use ciqadamq_tests::{Account, Broker, Client, Message, Version};

const PUSH_EVENTS: &str = "$share/push/$events/offline/+";

fn inbox(userid: &str) -> String {
    TOPIC.replace("{userid}", userid)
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
    let event = worker.message().event("offline");
    ["userid", "reason", "topic"].map(|field| event[field].as_str().unwrap().to_owned())
}

fn push(userid: &str, reason: &str) -> [String; 3] {
    [userid.into(), reason.into(), inbox(userid)]
}
