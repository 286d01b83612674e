//! By default, an unconfirmed text does not lock Paho Java out.

use ciqadamq_tests::mqtt::{Publish, Value, id, publish};
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version};

const TOPIC: &str = "chatsync";

/// Acts as Paho Java 1.2.5 does. If CONNACK allows aliases, it sends a topic only once. It stores a message in the form in
/// which it has sent it, and resends that after a reconnect. Returns the outcome of the resend.
fn resend_like_paho_java(options: BrokerOptions) -> Outcome {
    let broker = Broker::start(options);
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    backend.subscribe(&[TOPIC]);
    let connect = broker.user("ann").connect(Version::V5, "phone").persistent(3600);
    let (mut phone, connack) = broker.connect(&connect).accepted();
    let mut first = Publish::new(TOPIC, "first", 1);
    let mut second = Publish::new(TOPIC, "second", 1);
    if connack.properties.number(id::TOPIC_ALIAS_MAXIMUM).is_some_and(|maximum| maximum > 0) {
        first = first.with(id::TOPIC_ALIAS, Value::Short(1));
        second = Publish { topic: Vec::new(), ..second }.with(id::TOPIC_ALIAS, Value::Short(1));
    }
    assert_eq!(phone.publish(&first), Outcome::Acked(0));
    backend.expect(TOPIC, "first");
    // The link fails, and the second text is lost on its way.
    let packet_id = phone.packet_id();
    phone.cut();

    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.send(&publish(Version::V5, &Publish { dup: true, ..second }, packet_id));
    let outcome = phone.finish_publish(1, packet_id);
    if outcome == Outcome::Acked(0) {
        backend.expect(TOPIC, "second");
    }
    outcome
}

#[test]
fn paho_javas_resent_text_arrives_only_because_the_default_allows_no_aliases() {
    assert_eq!(resend_like_paho_java(BrokerOptions::new()), Outcome::Acked(0));
    assert_eq!(
        resend_like_paho_java(BrokerOptions::new().set("mqtt.max_topic_aliases", 32)),
        Outcome::Closed(Some(0x82))
    );
}
