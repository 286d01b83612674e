//! Lists in AMQP.

use ciqadamq_tests::BrokerOptions;
use ciqadamq_tests::amqp::{self, Closed, Confirm, Native, Queue, table};

use super::*;

const KEY: &str = "chat.{userid}.inbox";

fn listed(message: amqp::Message, userids: impl Into<amqp::Value>) -> amqp::Message {
    message.with(|properties| properties.headers = table([("x-userids", userids.into()), ("id", "7".into())]))
}

#[test]
fn consumers_and_dead_letters_get_each_users_key_and_no_list() {
    let node = Native::start(BrokerOptions::new());
    let mut tab = online(&node.broker, &node.broker.user("ann"));
    let mut backend = node.backend();
    backend.declare(&Queue::durable("dead")).unwrap();
    backend.bind_to("amq.direct", "dead", "chat.42.inbox").unwrap();
    let archive = Queue::durable("archive").with("x-dead-letter-exchange", "amq.direct");
    backend.declare_bound(&archive, &["chat.*.inbox"]);

    for userids in ["ann, 42".into(), amqp::Value::Array(vec!["ann".into(), 42.into()])] {
        assert_eq!(backend.publish(&listed(amqp::Message::new(KEY, "room"), userids)), Ok(Confirm::Routed));
        assert_eq!(tab.expect(&inbox("ann"), "room").user_properties(), [("id", "7")]);
        for key in ["chat.ann.inbox", "chat.42.inbox"] {
            let copy = backend.get("archive", false).unwrap().unwrap();
            assert_eq!((&*copy.message.key, &copy.message.properties.headers), (key, &table([("id", "7".into())])));
            backend.reject(copy.tag, false);
        }
        let letter = ciqadamq_tests::eventually("the letter arrives", || backend.get("dead", true).unwrap());
        assert_eq!((&*letter.message.key, &*letter.message.text()), ("chat.42.inbox", "room"));
    }
}

#[test]
fn on_another_exchange_the_header_is_no_list_and_is_not_delivered() {
    let node = Native::start(BrokerOptions::new());
    let mut backend = node.backend();
    backend.declare(&Queue::durable("jobs")).unwrap();
    let message = listed(amqp::Message::direct("jobs", "job"), "a b");
    assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    let without_list = message.with(|properties| properties.headers = table([("id", "7".into())]));
    assert_eq!(backend.get("jobs", true).unwrap().unwrap().message, without_list);
}

#[test]
fn an_invalid_list_closes_the_channel_with_its_reason() {
    let node = Native::start(BrokerOptions::new());
    let mut watcher = node.broker.watch();
    let mut backend = node.backend();
    let long_key = format!("{}.{{userid}}", "k".repeat(240));
    for (key, userids, words) in [
        (KEY, "ann,a.b", "a userid in the list"),
        ("chat.ann.inbox", "ann", "exactly one level"),
        ("chat/{userid}", "ann", "a topic with dots"),
        (&long_key, &"u".repeat(20), "too long"),
    ] {
        backend.expect_channel_close(406, |client| client.publish(&listed(amqp::Message::new(key, "x"), userids)));
        assert!(backend.close_text.contains(words), "{}", backend.close_text);
    }
    let mut device = node.log_in(&node.broker.user("eve")).unwrap();
    assert_eq!(device.publish(&listed(amqp::Message::new(KEY, "forged"), "ann")), Err(Closed::Channel(403)));
    assert_eq!(watcher.seen(), []);
}
