//! PUBLISH: validation, Message Expiry, Maximum Packet Size and Topic Aliases.

use ciqadamq_tests::mqtt::{Publish, Value, id, publish};
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version};

use super::Case;

in_every_mode![
    invalid_topic_name_closes_the_connection,
    dup_at_qos_0_closes_the_connection,
    message_expiry_0_is_accepted,
    packet_up_to_the_clients_maximum_size_is_delivered,
    retained_message_without_expiry_is_sent_without_one,
    no_topic_alias_is_offered_or_accepted,
];

fn invalid_topic_name_closes_the_connection(case: &Case) {
    let mut observer = case.observer();
    let invalid = ["#", "+", "a\0b"].map(|level| format!("{}/{level}", case.topic));
    for version in Version::COMMON {
        for topic in invalid.iter().map(String::as_str).chain([""]) {
            let outcome = case.client(version, "sender").publish(&Publish::new(topic, "invalid", 1));
            let closed = matches!(outcome, Outcome::Closed(code) if code.is_some() == version.is_v5());
            assert!(closed, "{version:?} {topic:?}: {outcome:?}");
        }
    }
    assert_eq!(case.received(&mut observer), [""; 0]);
}

fn dup_at_qos_0_closes_the_connection(case: &Case) {
    let mut observer = case.observer();
    for version in Version::COMMON {
        let mut sender = case.client(version, "sender");
        sender.publish(&Publish { dup: true, ..Publish::new(&case.topic, "dup", 0) });
        assert!(!sender.ping(), "{version:?}");
    }
    assert_eq!(case.received(&mut observer), [""; 0]);
}

fn message_expiry_0_is_accepted(case: &Case) {
    let mut client = case.observer();
    let outcome = client.publish(&Publish::new(&case.topic, "now", 1).expiring(0));
    assert!(matches!(outcome, Outcome::Acked(0 | 0x10)), "{outcome:?}");
    assert!(client.ping());
}

fn packet_up_to_the_clients_maximum_size_is_delivered(case: &Case) {
    let overhead = publish(Version::V5, &Publish::new(&case.topic, "", 1), 1).len();
    let mut sender = case.client(Version::V5, "sender");
    for mut connect in [case.login(Version::V5, "clean"), case.login(Version::V5, "persistent").persistent(600)] {
        connect.properties = connect.properties.int(id::MAXIMUM_PACKET_SIZE, 100);
        let mut phone = case.subscribed(&connect);
        for size in [98, 101, 100] {
            sender.publish_ok(&case.topic, &"x".repeat(size - overhead), 1);
        }
        sender.publish_ok(&case.topic, "end", 1);
        let received = phone.until(&case.topic, "end");
        assert_eq!(received.iter().map(|message| message.payload.len() + overhead).collect::<Vec<_>>(), [98, 100]);
        assert!(received.iter().all(|message| message.properties.0.is_empty()), "{received:?}");
    }
}

fn retained_message_without_expiry_is_sent_without_one(case: &Case) {
    case.client(Version::V5, "sender").publish(&Publish::new(&case.topic, "state", 1).retained());
    // rmqtt-retainer stores the message after the PUBACK.
    ciqadamq_tests::eventually("the message is retained", || case.received(&mut case.observer()).pop());
    for connect in [case.login(Version::V5, "clean"), case.login(Version::V5, "persistent").persistent(600)] {
        let message = case.subscribed(&connect).expect(&case.topic, "state");
        assert_eq!(message.properties.number(id::MESSAGE_EXPIRY), None, "Clean Start {}", connect.clean);
    }
}

fn aliased(topic: &str, alias: u16) -> Publish {
    Publish::new(topic, "aliased", 1).with(id::TOPIC_ALIAS, Value::Short(alias))
}

fn no_topic_alias_is_offered_or_accepted(case: &Case) {
    let (mut sender, connack) = case.broker.connect(&case.login(Version::V5, "sender")).accepted();
    assert_eq!(connack.properties.number(id::TOPIC_ALIAS_MAXIMUM).unwrap_or(0), 0);
    assert_eq!(sender.publish(&aliased(&case.topic, 1)), Outcome::Closed(Some(0x94)));
}

#[test]
fn with_topic_aliases() {
    let cases: [super::NamedCase; 3] = [
        ("topic_aliases_are_offered_and_resolved", topic_aliases_are_offered_and_resolved),
        ("topic_alias_out_of_range_gets_0x94", topic_alias_out_of_range_gets_0x94),
        ("topic_alias_ends_with_the_connection", topic_alias_ends_with_the_connection),
    ];
    super::run(BrokerOptions::new().set("mqtt.max_topic_aliases", 32), &cases);
}

fn topic_aliases_are_offered_and_resolved(case: &Case) {
    let mut observer = case.observer();
    let (mut sender, connack) = case.broker.connect(&case.login(Version::V5, "sender")).accepted();
    assert_eq!(connack.properties.number(id::TOPIC_ALIAS_MAXIMUM), Some(32));
    for topic in ["first", "remapped"].map(|level| format!("{}/{level}", case.topic)) {
        for name in [topic.as_str(), ""] {
            assert_eq!(sender.publish(&aliased(name, 32)), Outcome::Acked(0));
            assert_eq!(observer.expect(&topic, "aliased").properties.get(id::TOPIC_ALIAS), None);
        }
    }
}

fn topic_alias_out_of_range_gets_0x94(case: &Case) {
    for alias in [33, 0] {
        let outcome = case.client(Version::V5, "sender").publish(&aliased(&case.topic, alias));
        assert_eq!(outcome, Outcome::Closed(Some(0x94)), "alias {alias}");
    }
}

fn topic_alias_ends_with_the_connection(case: &Case) {
    let connect = case.login(Version::V5, "sender").persistent(600);
    assert!(matches!(case.open(&connect).publish(&aliased(&case.topic, 1)), Outcome::Acked(0 | 0x10)));
    let outcome = case.open(&connect).publish(&aliased("", 1));
    assert!(matches!(outcome, Outcome::Closed(Some(0x82 | 0x94))), "{outcome:?}");
}

#[test]
fn topic_alias_maximum_is_configurable() {
    for maximum in [0, 2] {
        let broker = Broker::start(BrokerOptions::new().set("mqtt.max_topic_aliases", i64::from(maximum)));
        let (mut phone, connack) = broker.connect(&broker.user("ua").connect(Version::V5, "phone")).accepted();
        assert_eq!(connack.properties.number(id::TOPIC_ALIAS_MAXIMUM).unwrap_or(0), u32::from(maximum));
        assert_eq!(phone.publish(&aliased("chatsync", maximum + 1)), Outcome::Closed(Some(0x94)));
    }
}
