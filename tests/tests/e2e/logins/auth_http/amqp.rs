//! Service users on AMQP connections.

use ciqadamq_tests::BrokerOptions;
use ciqadamq_tests::amqp::{Closed, Confirm, Exchange, Login, Message, Queue, TOPIC};
use ciqadamq_tests::programs::text;

use super::Site;

#[test]
fn the_service_decides_on_logins_queues_and_keys() {
    let site = Site::start(BrokerOptions::new().set("auth_http.cache_ttl_secs", 0));
    assert_eq!(Login::new("ann", "wrong").connect(site.amqp).err(), Some(Closed::Connection(403)));
    site.service.deny("ip", "127.0.0.1");
    assert_eq!(site.connect_amqp("ann").err(), Some(Closed::Connection(530)));
    site.service.reset();

    let mut root = Login::from(&site.broker.superuser("root")).connect(site.amqp).unwrap();
    root.declare_bound(&Queue::durable("private"), &["#"]);
    let ann = &mut site.connect_amqp("ann").unwrap();
    ann.declare_bound(&Queue::durable("inbox"), &["ann.#"]);
    ann.expect_channel_close(403, |ann| ann.bind("inbox", "bob.#"));
    for key in ["bob.x", "chatsync", "ann/x", "ann/x.y", ""] {
        ann.expect_channel_close(403, |ann| ann.publish(&Message::new(key, "forged")));
    }
    assert_eq!(ann.publish(&Message::new("ann.x", "allowed")), Ok(Confirm::Routed));
    assert_eq!(ann.drain("inbox"), ["allowed"]);

    site.service.deny("name", "private");
    ann.expect_channel_close(403, |ann| ann.declare(&Queue::durable("private")));
    ann.expect_channel_close(403, |ann| ann.bind("private", "ann.#"));
    ann.expect_channel_close(403, |ann| ann.consume("private"));
    ann.expect_channel_close(403, |ann| ann.get("private", true));
    ann.expect_channel_close(403, |ann| ann.purge("private"));
    ann.expect_channel_close(403, |ann| ann.delete("private"));
    site.service.deny("resource", "exchange");
    ann.expect_channel_close(403, |ann| ann.declare_exchange(TOPIC, "topic", false));
    ann.expect_channel_close(403, |ann| ann.bind("inbox", "ann.y"));
    ann.expect_channel_close(403, |ann| ann.publish(&Message::direct("private", "forged")));
    site.service.allow_all();
    ann.expect_channel_close(403, |ann| ann.bind("inbox", "$events.#"));
    assert_eq!(root.drain("private"), ["allowed"]);
}

#[test]
fn no_chain_of_exchanges_takes_a_service_user_beyond_its_keys() {
    let site = Site::start(BrokerOptions::new().set("auth_http.cache_ttl_secs", 0));
    let mut root = Login::from(&site.broker.superuser("root")).connect(site.amqp).unwrap();
    root.link("amq.fanout", TOPIC, "").unwrap();
    root.link(TOPIC, "amq.direct", "#").unwrap();
    let ann = &mut site.connect_amqp("ann").unwrap();
    ann.create_exchange(&Exchange::new("own", "fanout")).unwrap();
    ann.link("own", "amq.fanout", "").unwrap();
    ann.declare(&Queue::durable("relayed").with("x-dead-letter-exchange", "own")).unwrap();
    for key in ["ann.x", "bob.x"] {
        ann.bind_to("amq.direct", "relayed", key).unwrap();
    }
    ann.expect_channel_close(403, |ann| ann.link("own", TOPIC, "ann.#"));
    ann.expect_channel_close(403, |ann| ann.link(TOPIC, "own", "bob.#"));
    ann.expect_channel_close(403, |ann| ann.publish(&Message::to("own", "bob.x", "forged")));
    ann.expect_channel_close(403, |ann| ann.publish(&Message::direct("mqtt-subscription-phoneqos1", "forged")));
    assert_eq!(ann.publish(&Message::to("own", "ann.x", "own")), Ok(Confirm::Routed));
    assert_eq!(root.publish(&Message::new("bob.x", "foreign")), Ok(Confirm::Routed));
    assert_eq!(ann.get("relayed", true).unwrap().unwrap().message.text(), "own");
    ann.expect_channel_close(403, |ann| ann.get("relayed", true));

    site.service.deny("name", "own");
    ann.expect_channel_close(403, |ann| ann.delete_exchange("own", false));
    ann.expect_channel_close(403, |ann| ann.bind_to("own", "relayed", ""));
    ann.expect_channel_close(403, |ann| ann.publish(&Message::to("own", "ann.x", "revoked")));
    ann.expect_channel_close(403, |ann| ann.declare(&Queue::durable("other").with("x-dead-letter-exchange", "own")));
}

#[test]
fn a_request_without_a_verdict_closes_the_connection() {
    let unavailable = Some(Closed::Connection(320));
    let site = Site::start(BrokerOptions::new());
    site.service.fail(&["user"]);
    assert_eq!(site.connect_amqp("ann").err(), unavailable);
    site.service.fail(&["resource"]);
    assert_eq!(site.connect_amqp("ann").unwrap().declare(&Queue::durable("inbox")).err(), unavailable);
    for message in [Message::new("ann.x", ""), Message::direct("inbox", "")] {
        assert_eq!(site.connect_amqp("ann").unwrap().publish(&message).err(), unavailable);
    }
}

#[test]
fn only_a_named_service_user_has_no_account() {
    let mut site = Site::start(BrokerOptions::new().set("limits.account_bytes", 5000));
    let warns = |site: &Site| {
        text(&site.broker.run(&["--config", "ciqadamq.toml", "check-config"])).contains("limits.trusted_users is empty")
    };
    assert!(warns(&site));
    site.broker.set("limits.trusted_users", ["backend"]);
    assert!(!warns(&site));
    site.broker.restart();

    site.service.allow_all();
    for (name, outcome) in [("backend", Ok(())), ("ann", Err(Closed::Channel(406)))] {
        let mut user = site.connect_amqp(name).unwrap();
        user.declare(&Queue::durable(name)).unwrap();
        assert_eq!(user.bind(name, &"a.".repeat(20)), outcome);
    }
}

#[test]
fn a_service_users_durable_queue_is_the_backends_unless_amqp_logins_are_not_trusted() {
    for is_trusted in [true, false] {
        let site = Site::start(BrokerOptions::new().set("rabbitmq.trust_amqp_logins", is_trusted));
        let mut ann = site.connect_amqp("ann").unwrap();
        let own = ann.declare_bound(&Queue::exclusive(""), &[]);
        ann.declare(&Queue::durable("inbox")).unwrap();
        let details = site.broker.rest.queue_details("inbox");
        assert!(details["backend"] == is_trusted && details["creator"] == "ann", "{details}");
        assert!(ann.inspect(&own).is_ok());
    }
}
