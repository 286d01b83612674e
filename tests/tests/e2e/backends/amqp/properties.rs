//! How properties and bodies pass between the two protocols.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_tests::amqp::{Confirm, Login, Message, Properties, Queue, Value, table};
use ciqadamq_tests::mqtt::{self, Publish, id};
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, Site};

shared_cases![
    qos_and_delivery_mode_map_both_ways,
    mqtt_properties_reach_a_consumer,
    binary_or_long_correlation_data_becomes_a_header,
    message_expiry_becomes_expiration_and_timestamp,
    amqp_properties_reach_a_device,
    expiration_applies_to_an_offline_device,
    a_consumer_gets_every_amqp_property_unchanged,
    bodies_of_any_length_are_split_at_frame_max,
];

/// Publishes over MQTT, and returns the properties that a consumer gets.
fn to_amqp<const N: usize>(site: &Site, messages: [Publish; N]) -> [Properties; N] {
    let mut backend = site.backend();
    let mut device = site.device("phone");
    let queue = backend.declare_bound(&Queue::exclusive(""), &["up"]);
    backend.consume(&queue).unwrap();
    messages.map(|message| {
        device.publish(&message);
        backend.delivery().message.properties
    })
}

/// Publishes over AMQP, and returns what a device gets.
fn to_mqtt<const N: usize>(site: &Site, properties: [Properties; N]) -> [mqtt::Message; N] {
    let mut backend = site.backend();
    let mut device = site.device("tablet");
    device.subscribe(&["down"]);
    properties.map(|properties| {
        assert_eq!(backend.publish(&Message { properties, ..Message::new("down", "x") }), Ok(Confirm::Routed));
        device.expect("down", "x")
    })
}

fn up() -> Publish {
    Publish::new("up", "x", 1)
}

pub fn bytes(bytes: impl AsRef<[u8]>) -> mqtt::Value {
    mqtt::Value::Bytes(bytes.as_ref().into())
}

fn pair(name: &str, value: &str) -> mqtt::Value {
    mqtt::Value::Pair(name.into(), value.into())
}

fn qos_and_delivery_mode_map_both_ways(site: &Site) {
    let received = to_amqp(site, [0, 1].map(|qos| Publish::new("up", "x", qos)));
    assert_eq!(received.map(|properties| properties.delivery_mode.unwrap_or(1)), [1, 2]);
    let sent = [None, Some(1), Some(2)].map(|delivery_mode| Properties { delivery_mode, ..Properties::default() });
    assert_eq!(to_mqtt(site, sent).map(|message| message.qos), [0, 0, 1]);
}

fn mqtt_properties_reach_a_consumer(site: &Site) {
    let message = up()
        .retained()
        .with(id::PAYLOAD_FORMAT, mqtt::Value::Byte(1))
        .with(id::CONTENT_TYPE, bytes("text/plain"))
        .with(id::CORRELATION_DATA, bytes("c1"))
        .with(id::RESPONSE_TOPIC, bytes("chat/u1/reply"))
        .with(id::USER_PROPERTY, pair("colour", "red"))
        .with(id::USER_PROPERTY, pair("size", "3"))
        .with(id::USER_PROPERTY, pair("colour", "blue"));
    let expected = Properties {
        content_type: Some("text/plain".into()),
        correlation_id: Some("c1".into()),
        delivery_mode: Some(2),
        headers: table([("colour", "red".into()), ("size", "3".into()), ("x-reply-to-topic", "chat.u1.reply".into())]),
        ..Properties::default()
    };
    assert_eq!(to_amqp(site, [message]), [expected]);
}

fn binary_or_long_correlation_data_becomes_a_header(site: &Site) {
    let data = [vec![b'c'; 255], vec![b'c'; 256], vec![0xff, 0, 1]];
    let received = to_amqp(site, data.each_ref().map(|data| up().with(id::CORRELATION_DATA, bytes(data))));
    assert_eq!(received[0].correlation_id, Some("c".repeat(255)));
    assert_eq!(received[0].headers, table([]));
    for (properties, data) in received.iter().zip(data).skip(1) {
        assert_eq!(properties.correlation_id, None);
        assert_eq!(properties.headers, table([("x-correlation-id", Value::LongString(data))]));
    }
}

fn message_expiry_becomes_expiration_and_timestamp(site: &Site) {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let before = now();
    let [expiring, lasting] = to_amqp(site, [up().expiring(600), up()]);
    assert_eq!(expiring.expiration.as_deref(), Some("600000"));
    assert!((before..=now()).contains(&expiring.timestamp.unwrap()), "{expiring:?}");
    assert_eq!(lasting.expiration, None);
}

fn amqp_properties_reach_a_device(site: &Site) {
    let mapped = Properties {
        content_type: Some("text/plain".into()),
        correlation_id: Some("c1".into()),
        headers: table([
            ("x-reply-to-topic", "chatsync.u1".into()),
            ("text", "red".into()),
            ("number", Value::Int(-7)),
            ("flag", Value::Bool(true)),
            ("table", Value::Table(table([("a", "b".into())]))),
            ("array", Value::Array(vec!["a".into()])),
            ("bytes", Value::Bytes(vec![1, 2])),
        ]),
        ..Properties::default()
    };
    let dropped = Properties {
        reply_to: Some("replies".into()),
        message_id: Some("m1".into()),
        app_id: Some("chat".into()),
        priority: Some(3),
        ..Properties::default()
    };
    let long = "c".repeat(300);
    let long_correlation =
        Properties { headers: table([("x-correlation-id", long.as_str().into())]), ..Properties::default() };
    let [mapped, dropped, long_correlation] = to_mqtt(site, [mapped, dropped, long_correlation]).map(|message| {
        assert!(!message.retain);
        // Our broker adds `mqtt.message_expiry_secs` to every message.
        let mut properties = message.properties.0;
        properties.retain(|(id, _)| *id != id::MESSAGE_EXPIRY);
        properties.sort_by_key(|property| (property.0, format!("{:?}", property.1)));
        properties
    });
    let expected = [
        (id::CONTENT_TYPE, bytes("text/plain")),
        (id::RESPONSE_TOPIC, bytes("chatsync/u1")),
        (id::CORRELATION_DATA, bytes("c1")),
        (id::USER_PROPERTY, pair("flag", "true")),
        (id::USER_PROPERTY, pair("number", "-7")),
        (id::USER_PROPERTY, pair("text", "red")),
    ];
    assert_eq!(mapped, expected);
    assert_eq!(dropped, []);
    assert_eq!(long_correlation, [(id::CORRELATION_DATA, bytes(long))]);
}

fn expiration_applies_to_an_offline_device(site: &Site) {
    let mut backend = site.backend();
    let mut device = site.persistent_device("away");
    device.subscribe(&["expiring"]);
    device.disconnect();
    for millis in ["100", "600000"] {
        let message = Message::new("expiring", millis).with(|properties| properties.expiration = Some(millis.into()));
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    }
    // The first message must outlive its expiry, which MQTT counts in whole seconds.
    thread::sleep(Duration::from_millis(1500));
    site.persistent_device("away").expect("expiring", "600000");
}

fn a_consumer_gets_every_amqp_property_unchanged(site: &Site) {
    let nested = table([("list", Value::Array(vec![Value::Int(1), Value::Void, Value::Timestamp(5)]))]);
    let properties = Properties {
        content_type: Some("application/json".into()),
        content_encoding: Some("identity".into()),
        headers: table([("nested", Value::Table(nested)), ("bytes", Value::Bytes(vec![0xff]))]),
        delivery_mode: Some(2),
        priority: Some(4),
        correlation_id: Some("c1".into()),
        reply_to: Some("replies".into()),
        expiration: Some("600000".into()),
        message_id: Some("m1".into()),
        timestamp: Some(1_700_000_000),
        kind: Some("order".into()),
        user_id: Some(ADMIN.into()),
        app_id: Some("shop".into()),
    };
    let mut backend = site.backend();
    let queue = backend.declare_bound(&Queue::durable("typed"), &["typed"]);
    for properties in [properties, Properties::default()] {
        let message = Message { properties, ..Message::new("typed", "{}") };
        assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
        assert_eq!(backend.get(&queue, true).unwrap().unwrap().message, message);
    }
}

fn bodies_of_any_length_are_split_at_frame_max(site: &Site) {
    let mut backend = Login { frame_max: 8192, ..Login::new(ADMIN, PASSWORD) }.connect(site.amqp).unwrap();
    let mut device = site.device("phone");
    device.subscribe(&["sized/down"]);
    let queue = backend.declare_bound(&Queue::exclusive(""), &["sized.up"]);
    backend.consume(&queue).unwrap();
    for len in [0, 1, 8184, 8185, 300_000] {
        let body: Vec<_> = (0..len).map(|n| (n % 251) as u8).collect();
        assert_eq!(backend.publish(&Message::new("sized.down", &body)), Ok(Confirm::Routed));
        assert!(device.message().payload == body, "{len} bytes to MQTT");
        device.publish(&Publish::new("sized/up", &body, 1));
        assert!(backend.delivery().message.body == body, "{len} bytes to AMQP");
    }
}
