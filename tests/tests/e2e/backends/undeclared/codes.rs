//! An MQTT 5 client learns that nobody has taken its message.

use ciqadamq_tests::mqtt::reason::NO_MATCHING_SUBSCRIBERS;
use ciqadamq_tests::mqtt::{Value, id, kind};
use ciqadamq_tests::{BrokerOptions, Cluster};

use super::*;

const OWN_TOPIC: &str = "chatsync/ann";

fn with_own_topics() -> BrokerOptions {
    BrokerOptions::new().set("acl.publish_topics", ["chatsync/{userid}"])
}

#[test]
fn a_text_before_the_backends_first_subscription_gets_no_success() {
    let broker = Broker::start_default();
    let (root, ann) = (broker.superuser("root"), broker.user("ann"));
    let mut phone = broker.resume_session(&ann, "phone");
    for (qos, kind) in [(1, kind::PUBACK), (2, kind::PUBREC)] {
        let packet_id = phone.send_publish(&Publish::new(TOPIC, "early", qos));
        assert_eq!(phone.expect_ack(kind, packet_id), NO_MATCHING_SUBSCRIBERS, "QoS {qos}");
    }
    let old = broker.client(&ann, Version::V311, "old").publish(&Publish::new(TOPIC, "early", 1));
    assert_eq!(old, Outcome::Acked(0));

    let mut worker = broker.clean_client(&root, "worker");
    worker.subscribe(&[TOPIC]);
    assert_eq!(code_for(&mut phone, TOPIC), 0);
    assert_eq!(code_for(&mut worker, "chat/nobody/inbox"), NO_MATCHING_SUBSCRIBERS);
    let retained = Publish::new("fanout/news", "kept", 1).retained();
    assert_eq!(worker.publish(&retained), Outcome::Acked(0));
}

#[test]
fn the_senders_own_devices_do_not_count_on_any_node() {
    let cluster = Cluster::start_lean(2, |_| with_own_topics());
    cluster.wait_session_voters(&[1, 2]);
    let (root, ann) = (cluster[1].superuser("root"), cluster[1].user("ann"));
    cluster[1].leave_session(&ann, "tablet", &["+/ann/#", "$share/own/+/ann/#"]);
    let [mut phone, _laptop] = [(1, "phone"), (2, "laptop")].map(|(node, client_id)| {
        let mut device = cluster[node].clean_client(&ann, client_id);
        assert_eq!(device.try_subscribe(&[("+/ann/#", 0)]), [0]);
        device
    });
    assert_eq!(code_for(&mut phone, OWN_TOPIC), NO_MATCHING_SUBSCRIBERS);

    let filters = [(1, "chatsync/+"), (1, OWN_TOPIC), (2, "chatsync/+"), (2, "$share/workers/chatsync/ann")];
    for (node, filter) in filters {
        let mut worker = cluster[node].clean_client(&root, "worker");
        worker.subscribe(&[filter]);
        assert_eq!(code_for(&mut phone, OWN_TOPIC), 0, "{filter} on node {node}");
        worker.expect(OWN_TOPIC, "text");
        worker.unsubscribe(&[filter]);
        worker.disconnect();
    }
}

#[test]
fn a_delayed_or_repeated_message_gets_success() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-delayed", "");
    let mut worker = broker.clean_client(&broker.superuser("root"), "worker");
    assert_eq!(code_for(&mut worker, "$delayed/3600/chat/nobody/inbox"), 0);
    let mut keyed = Publish::new("chat/nobody/inbox", "text", 1);
    keyed.properties.0.push((id::USER_PROPERTY, Value::Pair("x-idempotency-key".into(), "1".into())));
    assert_eq!(worker.publish(&keyed), Outcome::Acked(NO_MATCHING_SUBSCRIBERS));
    assert_eq!(worker.publish(&keyed), Outcome::Acked(0));
}

#[test]
fn a_message_that_a_plugin_passes_on_gets_success() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-web-hook", "urls = ['file://hook.log']");
    assert_eq!(code_for(&mut phone(&broker, "ann"), TOPIC), 0);
}
