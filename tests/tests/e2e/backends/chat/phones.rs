//! Phones that vanish, reconnect at once, or repeat a refused login.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{Value as Property, id};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, unix_millis};
use serde_json::{Value, json};

const SERVER_KEEP_ALIVE: u8 = 0x13;

#[track_caller]
fn presence(broker: &Broker, userid: &str) -> Value {
    broker.rest.post("/api/v1/presence", &json!({"userids": [userid]})).json()["presence"][userid].take()
}

#[test]
fn the_times_of_a_users_presence_events_rise_strictly() {
    let broker = Broker::start_default();
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    backend.subscribe(&["$events/presence/ua"]);
    let ua = broker.user("ua");
    let mut last = 0;
    for number in 0..20 {
        broker.client(&ua, Version::V5, &format!("phone{number}")).disconnect();
        for _ in ["online", "offline"] {
            let at = backend.message().event("presence")["at"].as_i64().unwrap();
            assert!(at > last, "{at} after {last}");
            last = at;
        }
    }
}

#[test]
fn a_phone_without_keep_alive_goes_offline_at_its_last_packet_and_is_forgotten_with_its_user() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_keepalive_secs", 2));
    let ua = broker.user("ua");
    let _old = broker.connect(&ua.connect(Version::V311, "old").keep_alive(0)).accepted();
    let (mut phone, connack) = broker.connect(&ua.connect(Version::V5, "phone").keep_alive(0)).accepted();
    assert_eq!(connack.properties.number(SERVER_KEEP_ALIVE), Some(2));
    let before = unix_millis();
    assert!(phone.ping());
    let after = unix_millis();
    let last_seen = eventually("the user is offline", || presence(&broker, "ua")["last_seen"].as_u64());
    // The connection ends three seconds after the packet.
    assert!((before - 1000..after + 1000).contains(&last_seen), "{last_seen} is not near {before}");

    broker.rest.delete_user(&ua.username);
    eventually("the user is forgotten", || presence(&broker, "ua")["last_seen"].is_null().then_some(()));
}

#[test]
fn only_a_longer_keep_alive_is_replaced() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_keepalive_secs", 60));
    let ua = broker.user("ua");
    for (asked, granted) in [(30, 30), (60, 60), (120, 60)] {
        let (_, connack) = broker.connect(&ua.connect(Version::V5, "phone").keep_alive(asked)).accepted();
        assert_eq!(connack.properties.number(SERVER_KEEP_ALIVE).unwrap_or(asked.into()), granted);
    }
}

#[test]
fn the_broker_sends_topic_aliases_within_both_limits() {
    for (setting, asked, expected) in [(0, 5, 0), (2, 0, 0), (2, 5, 2), (5, 1, 1)] {
        let broker = Broker::start(BrokerOptions::new().set("mqtt.server_topic_aliases", setting));
        let mut connect = broker.superuser("root").connect(Version::V5, "phone").persistent(600);
        connect.properties = connect.properties.with(id::TOPIC_ALIAS_MAXIMUM, Property::Short(asked));
        let mut client = broker.connect(&connect).accepted().0;
        client.subscribe(&["chat/#"]);
        let mut known = BTreeMap::new();
        let mut abbreviated = 0;
        for topic in ["chat/a", "chat/a", "chat/b", "chat/b", "chat/c", "chat/a"] {
            client.publish_ok(topic, "hello", 1);
            let message = client.message();
            match (message.properties.number(id::TOPIC_ALIAS), message.topic.as_str()) {
                (Some(alias), "") => {
                    assert_eq!(known[&alias], topic);
                    abbreviated += 1;
                }
                (alias, sent) => {
                    assert_eq!(sent, topic);
                    known.extend(alias.map(|alias| (alias, topic)));
                }
            }
        }
        assert!(known.keys().copied().eq(1..=expected), "{setting} and {asked}: {known:?}");
        assert_eq!(abbreviated > 0, expected > 0);
    }
}

#[test]
fn a_repeated_refusal_is_slow_and_leaves_the_address_usable() {
    let broker = Broker::start_default();
    let ua = broker.user("ua");
    let deleted = Connect::new(Version::V5, Link::Tcp, "phone").login("deleted", "password");
    let start = Instant::now();
    for _ in 0..13 {
        broker.connect(&deleted).refused();
    }
    assert!(start.elapsed() >= Duration::from_millis(1400), "ten refusals are free, and each further one takes 0.5 s");
    broker.client(&ua, Version::V5, "tablet");
}
