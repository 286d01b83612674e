//! The regexes of users who come from RabbitMQ.

use ciqadamq_tests::BrokerOptions;
use ciqadamq_tests::amqp::{Closed, Confirm, Message, Queue, method};
use ciqadamq_tests::rabbitmq::Site;
use serde_json::Value;

shared_cases![
    declaring_and_deleting_need_configure,
    binding_needs_queue_write_exchange_read_and_the_topic_read_regex,
    publishing_needs_exchange_write_and_the_topic_write_regex,
    consuming_needs_only_queue_read,
    deleting_a_user_closes_its_connection_and_keeps_its_queue,
];

fn declaring_and_deleting_need_configure(site: &Site) {
    site.backend().declare(&Queue::durable("foreign")).unwrap();
    site.create_user("declarer", ["^own", ".*", ".*"]);
    let user = &mut site.log_in("declarer").unwrap();
    assert!(user.declare(&Queue::durable("own")).is_ok());
    assert_eq!(user.delete("own"), Ok(0));
    user.expect_channel_close(403, |user| user.declare(&Queue::durable("foreign")));
    user.expect_channel_close(403, |user| user.declare(&Queue::exclusive("")));
    user.expect_channel_close(403, |user| user.delete("foreign"));
    assert!(user.inspect("foreign").is_ok());
}

fn binding_needs_queue_write_exchange_read_and_the_topic_read_regex(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::durable("bound"), &[]);
    for (name, write, read) in [("no-queue", r"^amq\.topic$", ".*"), ("no-exchange", ".*", "^bound$")] {
        site.create_user(name, [".*", write, read]);
        site.log_in(name).unwrap().expect_channel_close(403, |user| user.bind(&queue, "news.#"));
    }
    site.create_user("binder", ["", "^bound$", r"^amq\.topic$"]);
    site.api.set_topics("binder", "", r"^news\.{username}\.");
    let user = &mut site.log_in("binder").unwrap();
    user.expect_channel_close(403, |user| user.bind(&queue, "news.#"));
    assert_eq!(user.bind(&queue, "news.binder.#"), Ok(()));
    assert_eq!(backend.publish(&Message::new("news.other.x", "x")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&Message::new("news.binder.x", "x")), Ok(Confirm::Routed));
}

fn publishing_needs_exchange_write_and_the_topic_write_regex(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::durable("written"), &["#"]);
    let mut device = site.device("phone");
    device.subscribe(&["#"]);

    site.create_user("direct", ["", r"^amq\.default$", ""]);
    let user = &mut site.log_in("direct").unwrap();
    user.expect_channel_close(403, |user| user.publish(&Message::new("updates", "no exchange")));
    user.fill(&queue, &["direct"]);

    site.create_user("writer", ["", r"^(amq\.topic|written)$", ""]);
    site.api.set_topics("writer", "^updates$", "");
    let user = &mut site.log_in("writer").unwrap();
    user.expect_channel_close(403, |user| user.publish(&Message::direct(&queue, "no default exchange")));
    for key in ["secrets", "secrets/updates", "secrets.+", ""] {
        user.expect_channel_close(403, |user| user.publish(&Message::new(key, "no topic")));
    }
    assert_eq!(user.publish(&Message::new("updates", "allowed")), Ok(Confirm::Routed));
    assert_eq!(backend.drain(&queue), ["direct", "allowed"]);
    device.expect("updates", "allowed");
}

fn consuming_needs_only_queue_read(site: &Site) {
    let mut backend = site.backend();
    for queue in ["readable", "hidden"] {
        backend.declare_bound(&Queue::durable(queue), &["secrets"]);
    }
    assert_eq!(backend.publish(&Message::new("secrets", "x")), Ok(Confirm::Routed));
    site.create_user("reader", ["", "", "^readable$"]);
    site.api.set_topics("reader", "", "");
    let user = &mut site.log_in("reader").unwrap();
    user.expect_channel_close(403, |user| user.consume("hidden"));
    user.expect_channel_close(403, |user| user.get("hidden", true));
    user.expect_channel_close(403, |user| user.purge("hidden"));
    user.consume("readable").unwrap();
    assert_eq!(user.delivery().message.key, "secrets");
    assert_eq!(backend.drain("hidden"), ["x"]);
}

fn deleting_a_user_closes_its_connection_and_keeps_its_queue(site: &Site) {
    site.create_user("leaver", [".*"; 3]);
    let mut user = site.log_in("leaver").unwrap();
    let queue = user.declare_bound(&Queue::durable("left"), &[]);
    user.fill(&queue, &["unfinished"]);
    user.consume(&queue).unwrap();
    user.delivery();
    site.api.ok("DELETE", "users/leaver", &Value::Null);
    assert_eq!(user.closed(), Closed::Connection(320));
    let mut backend = site.backend();
    backend.consume(&queue).unwrap();
    assert!(backend.delivery().is_redelivered);
}

/// RabbitMQ lets such a consumer continue.
#[test]
fn a_consumer_gets_nothing_after_it_loses_the_right_to_read() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &[]);
    site.create_user("reader", [".*"; 3]);
    let mut user = site.log_in("reader").unwrap();
    user.consume(&queue).unwrap();
    site.api.ok("PUT", "permissions/%2F/reader", &serde_json::json!({"configure": ".*", "write": ".*", "read": ""}));
    backend.fill(&queue, &["secret"]);
    assert!(user.wait_for(&[method::BASIC_DELIVER]).is_err());
    backend.consume(&queue).unwrap();
    assert_eq!(backend.delivery().message.text(), "secret");
}
