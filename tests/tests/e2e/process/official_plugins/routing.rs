//! Plugins that change where or when a message is delivered.

use std::time::{Duration, Instant};

use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};

use super::backend;

#[test]
fn auto_subscription_subscribes_each_client() {
    let settings = "[[subscribes]]\ntopic_filter = 'fanout/${clientid}'\nqos = 1\nno_local = false\n\
        retain_as_published = false\nretain_handling = 0";
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-auto-subscription", settings);
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    for (version, client_id) in [(Version::V311, "phone"), (Version::V5, "tablet")] {
        let mut client = broker.client(&ua, version, client_id);
        eventually("it is subscribed", || broker.rest.session(client_id).filter(|s| s["subscriptions"] == 1));
        let topic = format!("fanout/{client_id}");
        backend.publish_ok(&topic, "hello", 2);
        assert_eq!(client.expect(&topic, "hello").qos, 1);
    }
}

#[test]
fn delayed_publishes_after_the_delay() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-delayed", "");
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    let connects = [ua.connect(Version::V311, "clean"), ua.connect(Version::V5, "persistent").persistent(600)];
    let mut clients = connects.map(|connect| broker.connect(&connect).accepted().0);
    clients.iter_mut().for_each(|client| client.subscribe(&["chat/ua/x"]));
    let since = Instant::now();
    backend.publish_ok("$delayed/3600/chat/ua/x", "much later", 1);
    backend.publish_ok("$delayed/2/chat/ua/x", "later", 1);
    backend.disconnect();
    for client in &mut clients {
        client.expect("chat/ua/x", "later");
        assert!(since.elapsed() >= Duration::from_secs(1));
    }
}

#[test]
fn p2p_reaches_only_the_named_client() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-p2p-messaging", "");
    let (ua, mut watcher) = (broker.user("ua"), broker.watch());
    let persistent = ua.connect(Version::V5, "phone").persistent(600);
    for connect in [&ua.connect(Version::V311, "phone"), &persistent] {
        let (mut phone, _) = broker.connect(connect).accepted();
        watcher.publish("p2p/phone/chat/ua/x", "online");
        phone.expect("chat/ua/x", "online");
        phone.disconnect();
    }
    broker.rest.wait_offline("phone");
    watcher.publish("p2p/phone/chat/ua/x", "offline");
    broker.connect(&persistent).accepted().0.expect("chat/ua/x", "offline");
    assert_eq!(watcher.seen(), []);
}

#[test]
fn topic_rewrite_applies_before_the_acl() {
    let settings =
        "rules = [{ action = 'all', source_topic_filter = 'old/#', dest_topic = '$1', regex = '^old/(.+)$' }]";
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-topic-rewrite", settings);
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    backend.subscribe(&["chatsync"]);
    for version in Version::COMMON {
        let mut phone = broker.client(&ua, version, "phone");
        phone.publish_ok("old/chatsync", "up", 1);
        backend.expect("chatsync", "up");
        assert!(!phone.may_subscribe("old/ua/x"));
        phone.subscribe(&["old/chat/ua/x", "chat/ua/end"]);
        backend.publish_ok("chat/ua/x", "down", 1);
        phone.expect("chat/ua/x", "down");
        assert_eq!(phone.unsubscribe(&["old/chat/ua/x"]), version.pick(vec![0], vec![]));
        backend.publish_ok("chat/ua/x", "unwanted", 1);
        backend.publish_ok("chat/ua/end", "end", 1);
        phone.expect("chat/ua/end", "end");
    }
}
