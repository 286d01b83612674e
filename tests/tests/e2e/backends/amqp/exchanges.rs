//! The backend's own exchanges, and the name of the MQTT exchange.

use ciqadamq_tests::amqp::{Closed, Confirm, Exchange, Message, Native, Queue, TOPIC, Value, table};
use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, Site, compatible, import, try_import};
use ciqadamq_tests::{Broker, BrokerOptions, free_addresses};
use serde_json::json;

shared_story![
    exchanges_behave_as_in_rabbitmq:
    each_kind_of_exchange_matches_its_bindings,
    a_cycle_through_the_mqtt_exchange_gives_each_recipient_one_copy,
    an_alternate_exchange_takes_the_rest,
    a_refused_change_of_an_exchange_closes_the_channel,
    an_auto_delete_exchange_ends_with_its_last_binding,
    bindings_with_other_arguments_are_other_bindings,
    a_star_does_not_match_the_empty_key,
    the_queue_name_of_a_session_reaches_its_device,
];

fn each_kind_of_exchange_matches_its_bindings(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    for kind in ["direct", "fanout", "topic"] {
        backend.create_exchange(&Exchange::new(&format!("own.{kind}"), kind)).unwrap();
        backend.bind_to(&format!("own.{kind}"), &queue, "a.*").unwrap();
    }
    let arguments = table([("x-match", "all".into()), ("kind", "report".into()), ("size", 3.into())]);
    backend.bind_with("amq.headers", &queue, "", &arguments).unwrap();
    let sized = |size: i64| {
        let headers = table([("kind", "report".into()), ("size", size.into()), ("more", Value::Bool(true))]);
        Message::to("amq.headers", "any", "x").with(|properties| properties.headers = headers)
    };
    for (message, is_routed) in [
        (Message::to("own.direct", "a.*", "x"), true),
        (Message::to("own.direct", "a.b", "x"), false),
        (Message::to("own.fanout", "b", "x"), true),
        (Message::to("own.topic", "a.b", "x"), true),
        (Message::to("own.topic", "b.a", "x"), false),
        (sized(3), true),
        (sized(4), false),
    ] {
        assert_eq!(backend.publish(&message), Ok(if is_routed { Confirm::Routed } else { Confirm::Returned }));
        let got = backend.get(&queue, true).unwrap().map(|delivery| delivery.message);
        assert_eq!(got, is_routed.then_some(message));
    }
}

fn a_cycle_through_the_mqtt_exchange_gives_each_recipient_one_copy(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &["cycle.#"]);
    backend.create_exchange(&Exchange::new("cycle", "topic")).unwrap();
    backend.link("cycle", TOPIC, "cycle.#").unwrap();
    backend.link(TOPIC, "cycle", "cycle.#").unwrap();
    backend.bind_to("cycle", &queue, "#").unwrap();
    let mut devices = [site.device("cycle-clean"), site.persistent_device("cycle-stored")];
    for device in &mut devices {
        device.subscribe(&["cycle/#"]);
    }
    assert_eq!(backend.publish(&Message::to("cycle", "cycle.down", "1")), Ok(Confirm::Routed));
    devices.iter_mut().for_each(|device| drop(device.expect("cycle/down", "1")));

    backend.unbind(&queue, "cycle.#").unwrap();
    backend.unlink("cycle", TOPIC, "cycle.#").unwrap();
    assert_eq!(backend.publish(&Message::to("cycle", "cycle.down", "2")), Ok(Confirm::Routed));
    site.device("cycle-sender").publish_ok("cycle/up", "3", 1);
    devices.iter_mut().for_each(|device| drop(device.expect("cycle/up", "3")));
    assert_eq!(backend.drain(&queue), ["1", "2", "3"]);
    backend.delete_exchange("cycle", false).unwrap();
}

fn an_alternate_exchange_takes_the_rest(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.create_exchange(&Exchange { is_internal: true, ..Exchange::new("rest", "fanout") }).unwrap();
    let arguments = table([("alternate-exchange", "rest".into())]);
    backend.create_exchange(&Exchange { arguments, ..Exchange::new("picky", "direct") }).unwrap();
    backend.bind_to("rest", &queue, "").unwrap();
    assert_eq!(backend.publish(&Message::to("picky", "odd", "left over")), Ok(Confirm::Routed));
    backend.expect_channel_close(403, |backend| backend.publish(&Message::to("rest", "", "internal")));
    assert_eq!(backend.drain(&queue), ["left over"]);
}

fn a_refused_change_of_an_exchange_closes_the_channel(site: &Site) {
    let backend = &mut site.backend();
    backend.create_exchange(&Exchange::new("settled", "direct")).unwrap();
    backend.link("settled", "amq.fanout", "").unwrap();
    assert_eq!(backend.declare_exchange("settled", "topic", true), Ok(()));
    backend.expect_channel_close(406, |backend| backend.create_exchange(&Exchange::new("settled", "topic")));
    backend.expect_channel_close(406, |backend| backend.create_exchange(&Exchange::new("amq.direct", "topic")));
    backend.expect_channel_close(406, |backend| backend.delete_exchange("settled", true));
    backend.expect_channel_close(403, |backend| backend.create_exchange(&Exchange::new("amq.mine", "topic")));
    backend.expect_channel_close(403, |backend| backend.delete_exchange("amq.direct", false));
    backend.expect_channel_close(403, |backend| backend.link("", "settled", ""));
    backend.expect_channel_close(404, |backend| backend.link("missing", "settled", ""));
    backend.expect_channel_close(404, |backend| backend.link("settled", "missing", ""));
    for _ in 0..2 {
        assert_eq!(backend.delete_exchange("settled", false), Ok(()));
    }
    backend.expect_channel_close(404, |backend| backend.publish(&Message::to("settled", "", "x")));
}

fn an_auto_delete_exchange_ends_with_its_last_binding(site: &Site) {
    let backend = &mut site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    backend.create_exchange(&Exchange { is_auto_delete: true, ..Exchange::new("fleeting", "fanout") }).unwrap();
    backend.bind_to("fleeting", &queue, "").unwrap();
    backend.delete(&queue).unwrap();
    backend.expect_channel_close(404, |backend| backend.declare_exchange("fleeting", "fanout", true));
}

fn bindings_with_other_arguments_are_other_bindings(site: &Site) {
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::exclusive(""), &[]);
    let both = [1, 2].map(|number| table([("number", Value::Int(number))]));
    both.iter().for_each(|arguments| backend.bind_with(TOPIC, &queue, "twice", arguments).unwrap());
    for (arguments, confirm) in both.iter().zip([Confirm::Routed, Confirm::Returned]) {
        backend.unbind_with(TOPIC, &queue, "twice", arguments).unwrap();
        assert_eq!(backend.publish(&Message::new("twice", "x")), Ok(confirm));
    }
}

fn a_star_does_not_match_the_empty_key(site: &Site) {
    let mut backend = site.backend();
    let queues = ["*", "#", ""].map(|key| backend.declare_bound(&Queue::exclusive(""), &[key]));
    assert_eq!(backend.publish(&Message::new("", "x")), Ok(Confirm::Routed));
    assert_eq!(queues.map(|queue| backend.delete(&queue).unwrap()), [0, 1, 1]);
}

fn the_queue_name_of_a_session_reaches_its_device(site: &Site) {
    let mut backend = site.backend();
    for (client_id, mut device) in [("fleet1", site.device("fleet1")), ("fleet2", site.persistent_device("fleet2"))] {
        device.subscribe(&["fleet/#"]);
        let name = format!("mqtt-subscription-{client_id}qos1");
        assert_eq!(backend.publish(&Message::direct(&name, "direct")), Ok(Confirm::Routed));
        device.expect(&name, "direct");
    }
    assert_eq!(backend.publish(&Message::direct("mqtt-subscription-nobodyqos1", "x")), Ok(Confirm::Returned));
}

#[test]
fn the_mqtt_exchange_can_have_another_name() {
    let [amqp, api] = free_addresses();
    let options = compatible().set("rabbitmq.mqtt_exchange", "mqtt").set("rabbitmq.amqp_addr", amqp.to_string());
    let broker = Broker::start(options.set("rabbitmq.management_addr", api.to_string()));
    let site = Site { amqp, mqtt: broker.tcp, api: Management(api) };
    let own = r"^(mqtt|inbox|mqtt-subscription-.*)$";
    let topics = json!([{"user": ADMIN, "vhost": "/", "exchange": "mqtt", "write": r"^chat\.", "read": r"^chat\."}]);
    let file = json!({
        "users": [{"name": ADMIN, "password": PASSWORD, "tags": "administrator"}],
        "permissions": [{"user": ADMIN, "vhost": "/", "configure": own, "write": own, "read": own}],
        "topic_permissions": topics,
        "exchanges": [{"name": "mqtt", "vhost": "/", "type": "topic"}],
    });
    let refusal = try_import(&broker, file.to_string(), &[]);
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("--mqtt-exchange"), "{refusal:?}");
    import(&broker, &file, &["--mqtt-exchange", "mqtt"]);
    assert_eq!(site.api.ok("GET", "topic-permissions", &json!(null)), topics);

    let backend = &mut site.backend();
    let mut device = site.device("phone");
    device.subscribe(&["chat/down"]);
    backend.declare(&Queue::durable("inbox")).unwrap();
    backend.bind_to("mqtt", "inbox", "chat.up").unwrap();
    backend.expect_channel_close(403, |backend| backend.bind_to("mqtt", "inbox", "#"));
    backend.expect_channel_close(403, |backend| backend.publish(&Message::to("mqtt", "other", "x")));
    device.publish_ok("chat/up", "up", 1);
    assert_eq!(backend.get("inbox", true).unwrap().unwrap().message.exchange, "mqtt");

    let mut root = ciqadamq_tests::amqp::Login::from(&broker.superuser("root")).connect(amqp).unwrap();
    assert_eq!(root.publish(&Message::to(TOPIC, "chat.down", "an ordinary exchange")), Ok(Confirm::Returned));
    assert_eq!(backend.publish(&Message::to("mqtt", "chat.down", "down")), Ok(Confirm::Routed));
    device.expect("chat/down", "down");
}

#[test]
fn cluster_version_3_refuses_exchanges_and_dead_lettering_by_name() {
    let node = Native::start(BrokerOptions::new().set("cluster.version_max", 3));
    let mut backend = node.backend();
    let queue = backend.declare_bound(&Queue::durable("inbox"), &[]);
    backend.declare_exchange(TOPIC, "topic", false).unwrap();
    backend.bind_with(TOPIC, &queue, "key", &table([("ignored", 1.into())])).unwrap();
    assert_eq!(backend.publish(&Message::new("key", "x")), Ok(Confirm::Routed));
    let tag = backend.get(&queue, false).unwrap().unwrap().tag;
    backend.reject(tag, false);
    backend.close();
    assert_eq!(node.backend().get(&queue, true), Ok(None));
    for step in 0..3 {
        let mut backend = node.backend();
        let refusal = match step {
            0 => backend.create_exchange(&Exchange::new("own", "fanout")),
            1 => backend.bind_to("amq.direct", &queue, "key"),
            _ => backend.declare(&Queue::durable("retries").with("x-dead-letter-exchange", "")).map(drop),
        };
        assert_eq!(refusal, Err(Closed::Connection(320)));
        assert!(backend.close_text.contains("needs cluster version 4"), "{}", backend.close_text);
    }
}
