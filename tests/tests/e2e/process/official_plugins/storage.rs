//! rmqtt-retainer, rmqtt-message-storage and rmqtt-session-storage. They store after the PUBACK, so the tests poll.

use std::fs;
use std::path::Path;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Message, Version, eventually, random_token};

use super::backend;

const TOPIC: &str = "chat/ua/x";

/// The message that a new client receives when it subscribes.
pub(super) fn replayed(broker: &Broker, root: &Account) -> Option<Message> {
    let marker = random_token();
    let mut client = broker.client(root, Version::V5, &marker);
    client.subscribe(&["chat/ua/#", &marker]);
    client.publish_ok(&marker, "end", 1);
    client.until(&marker, "end").pop()
}

/// Waits until a file in the plugin's directory contains `text`.
#[track_caller]
fn wait_stored(broker: &Broker, dir: &str, text: &str) {
    fn contains(path: &Path, text: &str) -> bool {
        match fs::read_dir(path) {
            Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
            Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
        }
    }
    eventually(&format!("`{text}` is in {dir}"), || contains(&broker.dir().join(dir), text).then_some(()));
}

#[test]
fn retainer_keeps_messages_across_a_restart() {
    for persist in [true, false] {
        let mut broker =
            Broker::start_with_plugin(BrokerOptions::new().set("mqtt.persist_messages", persist), "rmqtt-retainer", "");
        let root = broker.superuser("root");
        broker.client(&root, Version::V5, "backend").publish_burst([Publish::new(TOPIC, "switched on", 1).retained()]);
        wait_stored(&broker, "data/retain", "switched on");
        broker.restart();
        let message = eventually("the message is retained", || replayed(&broker, &root));
        assert_eq!((message.text().as_str(), message.retain), ("switched on", true));
        broker.client(&root, Version::V5, "backend").publish_burst([Publish::new(TOPIC, "", 1).retained()]);
        eventually("the message is cleared", || replayed(&broker, &root).is_none().then_some(()));
    }
}

#[test]
fn message_storage_replays_earlier_messages_to_a_new_subscriber() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-message-storage", "");
    let root = broker.superuser("root");
    broker.client(&root, Version::V5, "backend").publish_ok(TOPIC, "earlier", 1);
    let message = eventually("the message is stored", || replayed(&broker, &root));
    assert_eq!((message.topic.as_str(), message.text().as_str(), message.retain), (TOPIC, "earlier", false));
}

#[test]
fn session_storage_keeps_sessions_subscriptions_and_offline_messages_across_a_restart() {
    let mut broker = Broker::start_with_plugin(
        BrokerOptions::new().set("mqtt.persist_messages", false),
        "rmqtt-session-storage",
        "",
    );
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    let sessions = [(Version::V311, "phone"), (Version::V5, "tablet")].map(|(version, client_id)| {
        let (topic, payload) = (format!("chat/ua/{client_id}"), format!("queued for {client_id}"));
        let connect = ua.connect(version, client_id).persistent(600);
        let (mut client, _) = broker.connect(&connect).accepted();
        client.subscribe(&[&topic]);
        client.disconnect();
        broker.rest.wait_offline(client_id);
        backend.publish_ok(&topic, &payload, 1);
        wait_stored(&broker, "data/session", &payload);
        (connect, topic, payload)
    });
    backend.disconnect();
    broker.restart();
    let mut watcher = broker.watch();
    for (connect, topic, payload) in sessions {
        let (mut client, connack) = broker.connect(&connect).accepted();
        assert!(connack.session_present, "{topic}");
        client.expect(&topic, &payload);
        watcher.publish(&topic, "new");
        client.expect(&topic, "new");
    }
}
