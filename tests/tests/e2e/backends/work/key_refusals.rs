//! The broker refuses a bad idempotency key, and does not remember the key of a refused message.

use ciqadamq_tests::amqp::{self, Confirm, Native, Queue};

use super::keys::with_header;
use super::*;
use crate::backends::rooms::mqtt::refusal;
use crate::backends::rooms::online;

const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;
const PRECONDITION_FAILED: u16 = 406;

#[test]
fn each_protocol_says_why_it_refuses_a_key() {
    const LENGTH: &str = "1 to 256 bytes";
    let node = Native::start(BrokerOptions::new().set("plugins.enable", ["rmqtt-delayed"]));
    let mut tab = online(&node.broker, &node.broker.user("bob"));
    let mut backend = node.broker.clean_client(&node.root, "backend");
    let mut channel = node.backend();
    let longest = "é".repeat(128);
    for key in ["", &format!("{longest}k")] {
        let response = post(&node.broker, &keyed_json(key, "refused"));
        assert_eq!((response.status, &response.json()["field"]), (400, &json!("idempotency_key")));
        assert!(response.text().contains(LENGTH), "{}", response.text());
        expect_refusal(&mut backend, &keyed(key, "refused", 1), LENGTH);
        let message = with_header(amqp::Message::new("chat.bob.inbox", "refused"), key);
        channel.expect_channel_close(PRECONDITION_FAILED, |channel| channel.publish(&message));
        assert!(channel.close_text.contains(LENGTH), "{}", channel.close_text);
    }
    expect_refusal(&mut backend, &keyed("a", "refused", 2).with_user_property(KEY, "b"), "only one");
    let delayed = Publish::new(format!("$delayed/1/{INBOX}"), "refused", 1);
    expect_refusal(&mut backend, &delayed.with_user_property(KEY, "a"), "delayed");

    let batch = [keyed_json(&longest, "refused"), keyed_json("", "refused")];
    assert_eq!(post(&node.broker, &json!({"messages": batch})).status, 400);
    backend.publish_burst([keyed(&longest, "accepted", 1)]);
    tab.expect(INBOX, "accepted");
}

#[test]
fn a_message_that_a_full_store_refuses_can_be_repeated() {
    let node = Native::start(BrokerOptions::new().set("mqtt.msg_max_msgs", 20));
    let mut tab = online(&node.broker, &node.broker.user("bob"));
    let mut backend = node.broker.clean_client(&node.root, "backend");
    let mut channel = node.backend();
    channel.declare_bound(&Queue::durable("archive"), &["chat.bob.inbox"]);
    let is_refused = |key: &String| backend.publish(&keyed(key, key, 1)) == Outcome::Acked(QUOTA_EXCEEDED);
    let accepted = numbers(0..30).iter().position(is_refused).unwrap();
    assert!(is_duplicate(&node.broker, &keyed_json("0", "a repeat needs no room")));

    assert_eq!(channel.drain("archive"), numbers(0..accepted));
    let repeat = with_header(amqp::Message::new("chat.bob.inbox", "repeat"), &accepted.to_string());
    assert_eq!(channel.publish(&repeat), Ok(Confirm::Routed));
    assert_eq!(tab.texts_until(INBOX, "repeat"), numbers(0..accepted));
}

#[track_caller]
fn expect_refusal(client: &mut Client, message: &Publish, words: &str) {
    let (code, reason) = refusal(client, message);
    assert!(code == IMPLEMENTATION_SPECIFIC_ERROR && reason.contains(words), "{code:#x}: {reason}");
}
