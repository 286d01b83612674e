//! Checks the messages for lists of users of 2.5.0. `examples/fixtures/rooms.rs` writes them.

use std::net::SocketAddr;

use ciqadamq_tests::amqp::{self, Login};
use ciqadamq_tests::fixtures::{ROOM_MESSAGES, account};
use ciqadamq_tests::{Broker, Version};
use serde_json::Value;

use super::data::{assert_properties, backend, resume};

pub(super) fn check(broker: &Broker, amqp: SocketAddr) {
    let client = &mut Login::from(&account("root")).connect(amqp).unwrap();
    check_copies_in_a_queue(client);
    backend(broker).publish_ok("chat/member/end", "end", 1);
    check_push_events(broker);
    check_devices(broker);
    check_receipts(client);
    check_users_own_list(broker, client);
}

/// A restore keeps the order of the messages, but not that of one message's copies.
fn check_copies_in_a_queue(client: &mut amqp::Client) {
    for payload in ROOM_MESSAGES {
        let copies = [(); 3].map(|()| client.get("room-copies", true).unwrap().unwrap().message);
        let mut found = copies.map(|copy| (copy.text(), copy.key));
        found.sort();
        let expected = ["attentive", "member", "sessionless"].map(|id| (payload.to_owned(), format!("chat.{id}.room")));
        assert_eq!(found, expected);
    }
    assert_eq!(client.get("room-copies", true), Ok(None));
}

fn check_push_events(broker: &Broker) {
    let mut worker = resume(broker, "root", Version::V5, "room-push-worker");
    for payload in ROOM_MESSAGES {
        for (userid, reason) in [("member", "offline"), ("sessionless", "no_session")] {
            let push = worker.message().event("offline");
            let found = ["topic", "reason", "payload"].map(|field| push[field].as_str().unwrap());
            assert_eq!(found, [&*format!("chat/{userid}/room"), reason, payload]);
        }
    }
    assert_eq!(worker.message().event("offline")["payload"], "end");
}

fn check_devices(broker: &Broker) {
    for client_id in ["member-phone", "member-tablet"] {
        let mut device = resume(broker, "member", Version::V5, client_id);
        let messages = ROOM_MESSAGES.map(|payload| device.expect("chat/member/room", payload));
        assert_properties(&messages[0]);
        device.expect("chat/member/end", "end");
        device.disconnect();
        broker.rest.wait_offline(client_id);
    }
}

/// The receipts of `attentive` were waiting when the fixture was written. Those of `member` were still to come.
fn check_receipts(client: &mut amqp::Client) {
    let consumer = client.consume("room-receipts").unwrap();
    for (userid, client_id) in [("attentive", "attentive"), ("member", "member-phone")] {
        for _ in ROOM_MESSAGES {
            let receipt: Value = serde_json::from_slice(&client.delivery().message.body).unwrap();
            assert_eq!(receipt["topic"], format!("chat/{userid}/room"));
            assert_eq!(receipt["clientid"], client_id);
        }
    }
    client.cancel(&consumer).unwrap();
}

/// The release has stored the user's `x-userids`. The messages arrive without it, and with their other properties.
fn check_users_own_list(broker: &Broker, client: &mut amqp::Client) {
    let mut forwarder = resume(broker, "root", Version::V5, "forwarder");
    for (queue, payload) in [("not-forwarded", "rejected"), ("forwarded", "waiting")] {
        assert_properties(&forwarder.expect("updates", payload));
        let message = client.get(queue, true).unwrap().unwrap().message;
        let headers = &message.properties.headers;
        assert_eq!(message.text(), payload);
        assert!(headers.contains_key("name") && !headers.contains_key("x-userids"), "{headers:?}");
        assert_eq!(headers.contains_key("x-death"), payload == "rejected");
    }
}
