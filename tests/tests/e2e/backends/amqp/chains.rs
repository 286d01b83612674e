//! No chain of exchanges, dead-lettering or replies takes a user beyond its topics.

use ciqadamq_tests::amqp::{Client, Closed, Confirm, Exchange, Message, Native, Queue, TOPIC, method, table};
use ciqadamq_tests::rabbitmq::{PASSWORD, Site};
use ciqadamq_tests::{BrokerOptions, Version, eventually};
use serde_json::{Value, json};

use super::replies::{NO_ACK, REPLY_TO, echo};

/// A user with every exchange and queue, and only its own topics.
fn limited(site: &Site, name: &str) -> Client {
    site.create_user(name, [".*"; 3]);
    let own = format!(r"^chat\.{name}\.");
    site.api.set_topics(name, &own, &own);
    site.log_in(name).unwrap()
}

#[test]
fn a_user_publishes_only_to_its_topics_through_any_chain() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let mut backend = site.backend();
    let inbox = backend.declare_bound(&Queue::durable("inbox"), &["#"]);
    let mut victim = site.device("victim");
    victim.subscribe(&["#"]);
    backend.create_exchange(&Exchange::new("outbound", "fanout")).unwrap();
    backend.link("outbound", TOPIC, "").unwrap();

    let user = &mut limited(&site, "eve");
    user.create_exchange(&Exchange::new("own", "fanout")).unwrap();
    user.expect_channel_close(403, |user| user.link("own", TOPIC, ""));
    let arguments = table([("alternate-exchange", TOPIC.into())]);
    user.expect_channel_close(403, |user| {
        user.create_exchange(&Exchange { arguments, ..Exchange::new("other", "direct") })
    });
    user.link("own", "outbound", "").unwrap();
    for exchange in ["own", "outbound"] {
        for key in ["chat.bob.m", "chat/bob/m", "chat.bob.+", "$events.presence.bob"] {
            user.expect_channel_close(403, |user| user.publish(&Message::to(exchange, key, "forbidden")));
        }
    }
    site.api.set_topics("eve", r"^chat\.eve\.|^mqtt-", r"^chat\.eve\.");
    user.expect_channel_close(403, |user| user.publish(&Message::direct("mqtt-subscription-victimqos1", "forbidden")));
    let trap = Queue::durable("trap").with("x-max-length", 0).with("x-dead-letter-exchange", "outbound");
    user.declare(&trap.with("x-dead-letter-routing-key", "chat.bob.m")).unwrap();
    user.fill("trap", &["forbidden"]);
    assert_eq!(user.publish(&Message::to("own", "chat.eve.m", "allowed")), Ok(Confirm::Routed));
    victim.expect("chat/eve/m", "allowed");

    // The exchanges and bindings stay, but the user loses the right to publish through them.
    site.api.set_topics("eve", "", r"^chat\.eve\.");
    user.expect_channel_close(403, |user| user.publish(&Message::to("own", "chat.eve.m", "revoked")));
    site.api.ok("DELETE", "users/eve", &Value::Null);
    assert_eq!(user.closed(), Closed::Connection(320));
    site.create_user("eve", ["", "^own$", ""]);
    site.log_in("eve")
        .unwrap()
        .expect_channel_close(403, |user| user.publish(&Message::to("own", "chat.eve.m", "new")));
    assert_eq!(backend.publish(&Message::to("own", "end", "end")), Ok(Confirm::Routed));
    victim.expect("end", "end");
    assert_eq!(backend.drain(&inbox), ["allowed", "end"]);
}

#[test]
fn a_user_reads_only_its_topics_through_any_chain() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let mut backend = site.backend();
    for exchange in ["inbound", "failed"] {
        backend.create_exchange(&Exchange::new(exchange, "fanout")).unwrap();
    }
    backend.link(TOPIC, "inbound", "chat.#").unwrap();
    let inbox = Queue::exclusive("").with("x-max-length", 0).with("x-dead-letter-exchange", "failed");
    backend.declare_bound(&inbox.with("x-dead-letter-routing-key", "chat.eve.m"), &["chat.#"]);

    let user = &mut limited(&site, "eve");
    user.create_exchange(&Exchange::new("own", "fanout")).unwrap();
    user.expect_channel_close(403, |user| user.link(TOPIC, "own", "#"));
    user.link(TOPIC, "own", "chat.eve.#").unwrap();
    for exchange in ["inbound", "failed", "own"] {
        user.declare(&Queue::durable(exchange)).unwrap();
        user.bind_to(exchange, exchange, "").unwrap();
    }
    let mut device = site.device("phone");
    device.publish_ok("chat/eve/m", "own", 1);
    device.publish_ok("chat/bob/m", "foreign", 1);
    for queue in ["inbound", "failed"] {
        assert_eq!(user.get(queue, true).unwrap().unwrap().message.text(), "own");
        user.expect_channel_close(403, |user| user.get(queue, true));
        user.expect_channel_close(403, |user| {
            user.consume(queue).and_then(|_| user.wait_for(&[method::BASIC_DELIVER]))
        });
        // The message stays for a consumer who may read it.
        let kept = eventually("it is back", || backend.get(queue, true).unwrap());
        assert_eq!((&*kept.message.text(), kept.is_redelivered), ("foreign", false));
    }

    site.api.set_topics("eve", "", r"^chat\.eve\.status$");
    assert_eq!(user.closed(), Closed::Connection(320));
    site.log_in("eve").unwrap().expect_channel_close(403, |user| user.get("own", true));
    site.api.ok("DELETE", "users/eve", &Value::Null);
    limited(&site, "heir").expect_channel_close(403, |user| user.get("own", true));
}

#[test]
fn the_rights_of_a_device_give_it_no_exchange_or_queue() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    site.create_user("device", [r"^(amq\.topic|mqtt-.*)$"; 3]);
    let device = &mut site.log_in("device").unwrap();
    for name in ["mqtt-subscription-phoneqos1", "mqtt-will-phone"] {
        device.expect_channel_close(403, |device| device.create_exchange(&Exchange::new(name, "fanout")));
        device.expect_channel_close(403, |device| device.declare(&Queue::durable(name)));
        let fanout = serde_json::json!({"type": "fanout"});
        assert_eq!(site.api.call("PUT", &format!("exchanges/%2F/{name}"), &fanout).status, 400);
    }
}

#[test]
fn exchanges_and_dead_lettering_need_their_resource_permissions() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    site.backend().create_exchange(&Exchange::new("foreign", "topic")).unwrap();
    site.create_user("worker", ["^own"; 3]);
    let user = &mut site.log_in("worker").unwrap();
    user.create_exchange(&Exchange::new("own", "topic")).unwrap();
    let queue = user.declare_bound(&Queue::durable("own.queue").with("x-dead-letter-exchange", "own"), &[]);
    user.expect_channel_close(403, |user| user.create_exchange(&Exchange::new("other", "topic")));
    user.expect_channel_close(403, |user| user.delete_exchange("foreign", false));
    user.expect_channel_close(403, |user| user.link("foreign", "own", "#"));
    user.expect_channel_close(403, |user| user.link("own", "foreign", "#"));
    user.expect_channel_close(403, |user| user.bind_to("foreign", &queue, "#"));
    user.expect_channel_close(403, |user| user.publish(&Message::to("foreign", "key", "x")));
    for exchange in ["foreign", ""] {
        let queue = Queue::durable("own.other").with("x-dead-letter-exchange", exchange);
        user.expect_channel_close(403, |user| user.declare(&queue));
    }

    let row = serde_json::json!({"exchange": "own", "write": "^a$", "read": "^a$"});
    site.api.ok("PUT", "topic-permissions/%2F/worker", &row);
    let user = &mut site.log_in("worker").unwrap();
    user.expect_channel_close(403, |user| user.bind_to("own", &queue, "#"));
    user.expect_channel_close(403, |user| user.publish(&Message::to("own", "b", "x")));
    user.bind_to("own", &queue, "a").unwrap();
    assert_eq!(user.publish(&Message::to("own", "a", "x")), Ok(Confirm::Routed));
}

#[test]
fn a_native_user_has_replies_but_no_other_exchange() {
    let node = Native::start(BrokerOptions::new());
    let mut backend = node.backend();
    let inbox = backend.declare_bound(&Queue::durable("inbox"), &["chatsync"]);
    backend.link("amq.fanout", TOPIC, "").unwrap();
    let account = node.broker.user("u1");
    let _device = node.broker.client(&account, Version::V5, "phone");
    let user = &mut node.log_in(&account).unwrap();
    let own = user.declare_bound(&Queue::exclusive(""), &[]);
    user.expect_channel_close(403, |user| user.create_exchange(&Exchange::new("own", "fanout")));
    user.expect_channel_close(403, |user| user.link(TOPIC, "amq.direct", "chat.u1.#"));
    user.expect_channel_close(403, |user| user.bind_to("amq.fanout", &own, "chat.u1.#"));
    user.expect_channel_close(403, |user| user.bind_with(TOPIC, &own, "#", &table([("any", 1.into())])));
    user.expect_channel_close(403, |user| user.declare(&Queue::exclusive("").with("x-dead-letter-exchange", "")));
    user.expect_channel_close(403, |user| user.publish(&Message::to("amq.fanout", "chatsync", "x")));
    user.expect_channel_close(403, |user| user.publish(&Message::direct("mqtt-subscription-phoneqos1", "x")));

    backend.consume(&inbox).unwrap();
    user.consume_with(REPLY_TO, "", NO_ACK).unwrap();
    user.publish(&Message::new("chatsync", "ping").with(|properties| properties.reply_to = Some(REPLY_TO.into())))
        .unwrap();
    let address = echo(&mut backend);
    assert_eq!(user.delivery().message.text(), "ping");
    user.expect_channel_close(403, |user| user.publish(&Message::direct(&address, "x")));
}

/// A queue that sends each message to the MQTT exchange at once, with this key.
fn forwarding(name: &str, key: &str) -> Queue {
    Queue::durable(name)
        .with("x-max-length", 0)
        .with("x-dead-letter-exchange", TOPIC)
        .with("x-dead-letter-routing-key", key)
}

#[test]
fn a_dead_letter_needs_the_present_rights_of_its_queues_creator() {
    let (broker, site) = Site::start(BrokerOptions::new());
    let backend = &mut site.backend();
    let mut watcher = broker.client(&broker.superuser("root"), Version::V5, "watcher");
    watcher.subscribe(&["chat/#", "$SYS/x"]);
    backend.link(TOPIC, "amq.fanout", "private.#").unwrap();
    let is_forbidden = |queue: &str| {
        let has_line = || broker.log().lines().any(|line| line.contains("forbidden") && line.contains(queue));
        eventually(queue, || has_line().then_some(()));
    };

    let user = &mut limited(&site, "eve");
    for name in ["q-narrowed", "q-deleted", "q-relayed"] {
        user.declare(&forwarding(name, "chat.eve.m")).unwrap();
    }
    user.declare(&forwarding("q-foreign", "chat.bob.m")).unwrap();
    user.bind_to("amq.fanout", "q-relayed", "").unwrap();
    backend.declare(&forwarding("q-foreign", "chat.bob.m")).unwrap();
    backend.declare(&forwarding("q-reserved", "$SYS.x")).unwrap();
    site.api.ok("PUT", "users/eve", &json!({"password": PASSWORD, "tags": "management"}));
    let arguments =
        json!({"x-max-length": 0, "x-dead-letter-exchange": TOPIC, "x-dead-letter-routing-key": "chat.bob.m"});
    let body = json!({"arguments": arguments}).to_string();
    assert_eq!(site.api.send(Some(("eve", PASSWORD)), "PUT", "/api/queues/%2F/q-http", &body).status, 201);
    for queue in ["q-foreign", "q-reserved", "q-http"] {
        backend.fill(queue, &["refused"]);
        is_forbidden(queue);
    }
    backend.publish(&Message::new("private.bob", "refused")).unwrap();
    is_forbidden("q-relayed");
    backend.fill("q-narrowed", &["allowed"]);
    watcher.expect("chat/eve/m", "allowed");

    site.api.set_topics("eve", "^other$", r"^chat\.eve\.");
    backend.fill("q-narrowed", &["refused"]);
    is_forbidden("q-narrowed");
    site.api.set_topics("eve", ".*", ".*");
    site.api.ok("DELETE", "users/eve", &Value::Null);
    backend.fill("q-deleted", &["refused"]);
    is_forbidden("q-deleted");

    site.api.ok("POST", "definitions", &json!({"queues": [{"name": "imported", "arguments": arguments}]}));
    backend.fill("imported", &["last"]);
    watcher.expect("chat/bob/m", "last");
}

#[test]
fn a_relayed_dead_letter_needs_the_right_to_its_new_key() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    let backend = &mut site.backend();
    backend.link(TOPIC, "amq.fanout", "chat.#").unwrap();
    backend.declare(&forwarding("chat.eve.m", "chat.bob.m")).unwrap();
    let user = &mut limited(&site, "eve");
    let queue = user.declare_bound(&Queue::exclusive(""), &[]);
    user.bind_to("amq.fanout", &queue, "").unwrap();
    user.consume(&queue).unwrap();
    backend.fill("chat.eve.m", &["for bob"]);
    assert_eq!(user.wait_for(&[method::BASIC_DELIVER]).err(), Some(Closed::Channel(403)));
}
