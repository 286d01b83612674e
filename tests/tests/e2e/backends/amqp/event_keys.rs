//! Only a superuser can read events, or publish something that a backend would take for one.

use ciqadamq_tests::amqp::{Client, Confirm, Exchange, Login, Message, Native, Queue, TOPIC, table};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, import_admin, login};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Outcome, Version, eventually, free_addresses};
use serde_json::json;

const SPELLINGS: [&str; 4] =
    ["$events/delivered/u2", "$events.delivered.u2", "$events/delivered.u2", "$events.delivered/u2"];
const NOT_AUTHORIZED: Outcome = Outcome::Acked(0x87);

/// Without the compatibility mode, a dot stays in a topic.
fn start(options: BrokerOptions) -> (Native, Client) {
    let node = Native::start(options.set("acl.on_deny", "drop").set("plugins.enable", ["rmqtt-delayed"]));
    let mut backend = node.backend();
    backend.declare_bound(&Queue::durable("receipts"), &["$events.delivered.#"]);
    backend.bind_to("amq.fanout", "receipts", "").unwrap();
    (node, backend)
}

fn forging_queue() -> Queue {
    let queue = Queue::durable("forging").with("x-max-length", 0).with("x-dead-letter-exchange", "amq.fanout");
    queue.with("x-dead-letter-routing-key", "$events.delivered.u2")
}

fn forge_over_mqtt(broker: &Broker, connect: &Connect) {
    for topic in SPELLINGS {
        let mut user = broker.connect(connect).accepted().0;
        assert_eq!(user.publish(&Publish::new(topic, "plain", 1)), NOT_AUTHORIZED, "{topic}");
        assert_eq!(user.publish(&Publish::new(topic, "retained", 1).retained()), NOT_AUTHORIZED, "{topic}");
        assert_eq!(user.publish(&Publish::new(format!("$delayed/1/{topic}"), "delayed", 1)), NOT_AUTHORIZED, "{topic}");
        // The next login waits until this Will is published, unless the ACL has refused it.
        drop(broker.connect(&connect.clone().will(Publish::new(topic, "Will", 1))));
    }
    broker.connect(connect).accepted();
}

fn forge_over_amqp(user: &mut Client) {
    user.create_exchange(&Exchange::new("outbound", "fanout")).unwrap();
    user.link("outbound", TOPIC, "").unwrap();
    // MQTT has no topic for the last key.
    for key in SPELLINGS.into_iter().chain(["$events.delivered.+"]) {
        for exchange in [TOPIC, "outbound", "amq.fanout", ""] {
            user.expect_channel_close(403, |user| user.publish(&Message::to(exchange, key, "AMQP")));
        }
    }
    user.expect_channel_close(403, |user| user.declare(&forging_queue()));
}

#[track_caller]
fn assert_nothing_was_forged(backend: &mut Client) {
    assert_eq!(backend.publish(&Message::new("$events.delivered.u2", "superuser")), Ok(Confirm::Routed));
    assert_eq!(backend.drain("receipts"), ["superuser"]);
}

#[test]
fn an_imported_user_who_may_write_every_key_cannot_forge_an_event() {
    let [management] = free_addresses();
    let (node, mut backend) = start(BrokerOptions::new().set("rabbitmq.management_addr", management.to_string()));
    import_admin(&node.broker);
    forge_over_mqtt(&node.broker, &login(ADMIN, "forger"));
    forge_over_amqp(&mut Login::new(ADMIN, PASSWORD).connect(node.amqp).unwrap());

    let api = Management(management);
    for key in SPELLINGS {
        let message = json!({"properties": {}, "routing_key": key, "payload": "HTTP", "payload_encoding": "string"});
        assert_eq!(api.call("POST", "exchanges/%2F/amq.topic/publish", &message).status, 400, "{key}");
    }
    let arguments = json!({"x-dead-letter-exchange": "amq.fanout", "x-dead-letter-routing-key": SPELLINGS[1]});
    let queue = json!({"name": "forging", "arguments": arguments});
    assert_eq!(api.call("PUT", "queues/%2F/forging", &queue).status, 401);
    api.ok("POST", "definitions", &json!({"queues": [queue]}));
    backend.expect_channel_close(404, |backend| backend.inspect("forging"));

    assert_nothing_was_forged(&mut backend);
    backend.declare(&forging_queue()).unwrap();
}

#[test]
fn without_the_acl_a_user_can_neither_forge_nor_read_an_event() {
    let (node, mut backend) = start(BrokerOptions::new().set("acl.enabled", false));
    let account = node.broker.user("eve");
    let user = &mut node.log_in(&account).unwrap();
    let own = user.declare_bound(&Queue::durable("own"), &["$events.other"]);
    for key in ["$events.#", "$events.*.u2", "$events.presence.u2"] {
        user.expect_channel_close(403, |user| user.bind(&own, key));
        user.expect_channel_close(403, |user| user.bind_with(TOPIC, &own, key, &table([("any", 1.into())])));
        user.expect_channel_close(403, |user| user.link(TOPIC, "amq.direct", key));
    }
    forge_over_mqtt(&node.broker, &account.connect(Version::V5, "forger"));
    forge_over_amqp(user);
    assert_nothing_was_forged(&mut backend);

    backend.create_exchange(&Exchange::new("inbound", "fanout")).unwrap();
    backend.link(TOPIC, "inbound", "$events.presence.u2").unwrap();
    user.bind_to("inbound", &own, "").unwrap();
    let _device = node.broker.client(&node.broker.user("u2"), Version::V5, "phone");
    eventually("the event is queued", || (backend.inspect(&own).unwrap().messages == 1).then_some(()));
    user.expect_channel_close(403, |user| user.get(&own, true));
    let kept = eventually("it is back", || backend.get(&own, true).unwrap());
    assert_eq!(kept.message.key, "$events.presence.u2");
}
