//! The keys with which the broker takes over RabbitMQ's name and a site's default queue type.

use ciqadamq_tests::BrokerOptions;
use ciqadamq_tests::amqp::{Client, Queue, Value, method};
use ciqadamq_tests::rabbitmq::Site;
use serde_json::json;

/// The `product` and the `version` in `connection.start`.
fn announced(site: &Site) -> [Value; 2] {
    let mut client = Client::open(site.amqp);
    client.send(b"AMQP\0\0\x09\x01");
    let mut start = client.wait_for(&[method::CONNECTION_START]).unwrap().arguments;
    assert_eq!([start.octet(), start.octet()], [0, 9]);
    let properties = start.table();
    ["product", "version"].map(|name| properties[name].clone())
}

/// kombu asks for a global prefetch only if the product is RabbitMQ and the version at least 3.3.
#[test]
fn the_broker_can_announce_itself_as_rabbitmq() {
    let (mut broker, site) = Site::start(BrokerOptions::new());
    assert_eq!(announced(&site)[0], "ciqadamq".into());
    broker.set("rabbitmq.amqp_product", "RabbitMQ");
    broker.restart();
    assert_eq!(announced(&site), ["RabbitMQ".into(), "4.2.5".into()]);
}

#[test]
fn a_declaration_without_a_type_gets_the_default_type() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.default_queue_type", "quorum"));
    let kind = |name: &str| site.api.ok("GET", &format!("queues/%2F/{name}"), &json!(null))["type"].clone();
    let backend = &mut site.backend();
    backend.declare(&Queue::quorum("existing-quorum")).unwrap();
    backend.declare(&Queue::durable("existing-classic").with("x-queue-type", "classic")).unwrap();
    for (queue, expected) in [
        (Queue::durable("existing-quorum"), "quorum"),
        (Queue::durable("existing-classic"), "classic"),
        (Queue::durable("new"), "quorum"),
        (Queue::durable("dead-lettering").with("x-dead-letter-exchange", ""), "quorum"),
        (Queue { is_auto_delete: true, ..Queue::durable("auto-delete") }, "classic"),
        (Queue { is_durable: true, ..Queue::exclusive("exclusive") }, "classic"),
    ] {
        backend.declare(&queue).unwrap();
        assert_eq!(kind(&queue.name), expected, "{}", queue.name);
    }
    backend
        .expect_channel_close(406, |backend| backend.declare(&Queue::durable("new").with("x-queue-type", "classic")));

    site.api.ok("PUT", "queues/%2F/untyped", &json!({}));
    site.api.ok("PUT", "queues/%2F/typed", &json!({"arguments": {"x-queue-type": "classic"}}));
    assert_eq!([kind("untyped"), kind("typed")], ["quorum", "classic"]);
}
