//! Names that version 2.0 released for the hand-over of sessions between nodes.

#![allow(deprecated)]

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use ciqadamq_core::NodeId;
use futures::future::BoxFuture;
use rmqtt::session::OfflineInfo;
use rmqtt::types::{ClientId, From, Id, Publish};

/// Hands a stored, unused session to a login on another node, or ends it if the login asks for a clean start. Fails if
/// the session belongs to another user.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub type GiveStray = Arc<dyn Fn(Id, bool) -> BoxFuture<'static, anyhow::Result<Option<OfflineInfo>>> + Send + Sync>;

/// Sorts each publisher's messages by their creation time, within the positions that they occupy. A message with the
/// DUP flag keeps its position.
#[deprecated(note = "the session log replaces the hand-over between nodes")]
pub fn in_order(waiting: &mut VecDeque<(From, Publish)>) {
    let mut newest = HashMap::new();
    let mut late = HashSet::new();
    for (from, publish) in waiting.iter().filter(|(_, publish)| !publish.dup) {
        let newest = newest.entry(publisher(from)).or_insert(publish.create_time);
        if publish.create_time < *newest {
            late.insert(publisher(from));
        }
        *newest = publish.create_time.max(*newest);
    }
    for late in late {
        let is_theirs = |(from, publish): &(From, Publish)| !publish.dup && publisher(from) == late;
        let (places, mut messages): (Vec<usize>, Vec<_>) =
            waiting.iter().enumerate().filter(|(_, message)| is_theirs(message)).map(|(at, m)| (at, m.clone())).unzip();
        messages.sort_by_key(|(_, publish)| publish.create_time);
        for (at, message) in places.into_iter().zip(messages) {
            waiting[at] = message;
        }
    }
}

/// A client on one node. The times of its messages come from one clock.
fn publisher(from: &From) -> (NodeId, ClientId) {
    (from.id.node_id, from.id.client_id.clone())
}

#[cfg(test)]
mod tests {
    use rmqtt::codec::types::{Publish as Packet, QoS};

    use super::*;

    fn message(publisher: &'static str, topic: &'static str, created_at: i64, dup: bool) -> (From, Publish) {
        let packet = Packet {
            dup,
            retain: false,
            qos: QoS::AtLeastOnce,
            topic: topic.into(),
            packet_id: None,
            payload: Default::default(),
            properties: None,
        };
        (From::from_custom(Id::from(1, publisher.into())), Publish::from(packet).create_time(created_at))
    }

    #[test]
    fn unsent_messages_are_sorted_for_each_publisher() {
        let mut queue = VecDeque::from([
            message("a", "sent", 5, true),
            message("a", "a2", 2, false),
            message("b", "b0", 0, false),
            message("a", "a1", 1, false),
        ]);
        crate::in_order(&mut queue);
        let topics: Vec<&str> = queue.iter().map(|(_, publish)| &*publish.topic).collect();
        assert_eq!(topics, ["sent", "a1", "b0", "a2"]);
    }
}
