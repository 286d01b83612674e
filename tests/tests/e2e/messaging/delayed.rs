//! Delayed messages have the guarantees of other messages, and a restore keeps each message's expiry.

use std::fs;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::{Outcome, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Role, Traffic, Version};

fn with_plugin(options: BrokerOptions) -> BrokerOptions {
    options.set("plugins.enable", ["rmqtt-delayed"])
}

#[test]
fn expiry_starts_when_the_delay_ends() {
    let broker = Broker::start(with_plugin(BrokerOptions::new()).set("mqtt.message_expiry_secs", 2));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let connects = [ua.connect(Version::V311, "clean"), ua.connect(Version::V5, "persistent").persistent(600)];
    let mut clients = connects.map(|connect| broker.connect(&connect).accepted().0);
    clients.iter_mut().for_each(|client| client.subscribe(&["chat/ua/#"]));
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish_burst([Publish::new("$delayed/3/chat/ua/m", "later", 1).retained()]);
    backend.publish_ok("chat/ua/m", "now", 1);
    for client in &mut clients {
        client.expect("chat/ua/m", "now");
        client.expect("chat/ua/m", "later");
    }
    backend.subscribe(&["chat/ua/m"]);
    assert!(backend.expect("chat/ua/m", "later").retain);
}

#[test]
fn delayed_messages_keep_their_order_and_arrive_once_when_their_node_dies_as_leader() {
    let mut cluster = Cluster::start_lean(3, |_| with_plugin(Traffic::options()));
    let [leader, second, third] = cluster.by_role(Role::Leader);
    let (root, ua) = (cluster[leader].superuser("root"), cluster[leader].user("ua"));
    let connects =
        [(second, ua.connect(Version::V311, "clean")), (third, ua.connect(Version::V5, "phone").persistent(600))];
    let mut clients = connects.map(|(node, connect)| cluster[node].connect_when_available(&connect).0);
    clients.iter_mut().for_each(|client| client.subscribe(&["chat/ua/#"]));
    let (mut backend, _) = cluster[leader].connect_when_available(&root.connect(Version::V5, "backend"));
    backend.publish_burst((0..20).map(|n| Publish::new("$delayed/3/chat/ua/m", n.to_string(), 1)));
    backend.publish_ok("$delayed/4/chat/ua/end", "end", 2);
    cluster.kill(leader);
    for client in &mut clients {
        let texts: Vec<String> = client.until("chat/ua/end", "end").iter().map(|message| message.text()).collect();
        assert_eq!(texts, (0..20).map(|n| n.to_string()).collect::<Vec<_>>());
    }
}

#[test]
fn delayed_messages_survive_a_crash_and_a_restore_and_count_against_the_quota() {
    let options = || with_plugin(BrokerOptions::new()).set("mqtt.msg_max_msgs", 2);
    let mut broker = Broker::start(options());
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let phone = ua.connect(Version::V5, "phone").persistent(600);
    let (mut client, _) = broker.connect(&phone).accepted();
    client.subscribe(&["chat/ua/m"]);
    client.disconnect();
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish_ok("$delayed/3600/chat/ua/m", "much later", 1);
    backend.publish_ok("$delayed/4/chat/ua/m", "later", 1);
    assert_eq!(backend.publish(&Publish::new("$delayed/1/chat/ua/m", "refused", 1)), Outcome::Acked(0x97));
    broker.cli("backup saved", 0);
    broker.kill9();
    broker.start_again();
    let restored = Broker::start(options());
    fs::copy(broker.dir().join("saved"), restored.dir().join("saved")).unwrap();
    restored.cli("restore saved", 0);
    for node in [&broker, &restored] {
        node.connect(&phone).accepted().0.expect("chat/ua/m", "later");
    }
}

#[test]
fn the_plugins_limit_refuses_a_message_unless_the_operator_wants_it_published_at_once() {
    for (choice, code, expected) in [("", 0x97, &[][..]), ("publish_immediate = true", 0, &["third"])] {
        let settings = format!("publish_max = 2\n{choice}");
        let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-delayed", &settings);
        let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
        let mut phone = broker.client(&broker.user("ua"), Version::V5, "phone");
        phone.subscribe(&["chat/ua/m"]);
        backend.publish_burst(["first", "second"].map(|text| Publish::new("$delayed/3600/chat/ua/m", text, 1)));
        assert_eq!(backend.publish(&Publish::new("$delayed/3600/chat/ua/m", "third", 1)), Outcome::Acked(code));
        backend.publish_ok("chat/ua/m", "end", 1);
        assert_eq!(phone.until("chat/ua/m", "end").iter().map(|message| message.text()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_mqtt_3_publisher_gets_no_acknowledgement_beyond_the_plugins_limit() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-delayed", "publish_max = 1");
    let mut backend = broker.client(&broker.superuser("root"), Version::V311, "backend");
    backend.publish_ok("$delayed/3600/chat/ua/m", "first", 1);
    let outcome = backend.publish(&Publish::new("$delayed/3600/chat/ua/m", "second", 1));
    assert!(!matches!(outcome, Outcome::Acked(_)), "{outcome:?}");
}

#[test]
fn a_restore_under_a_shorter_setting_keeps_each_messages_expiry() {
    const MONTH_SECS: u32 = 30 * 24 * 3600;
    const MESSAGE_EXPIRY_INTERVAL: u8 = 0x02;
    let old = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", i64::from(MONTH_SECS)));
    let phone = old.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut client, _) = old.connect(&phone).accepted();
    client.subscribe(&["chat/ua/m"]);
    client.disconnect();
    old.rest.wait_offline("phone");
    old.client(&old.superuser("root"), Version::V5, "backend").publish_ok("chat/ua/m", "kept", 1);
    old.cli("backup saved", 0);
    let new = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    fs::copy(old.dir().join("saved"), new.dir().join("saved")).unwrap();
    new.cli("restore saved", 0);
    // The message must be older than the new setting.
    thread::sleep(Duration::from_millis(1100));
    let message = new.connect(&phone).accepted().0.expect("chat/ua/m", "kept");
    assert!(message.properties.number(MESSAGE_EXPIRY_INTERVAL).is_some_and(|secs| secs > MONTH_SECS - 600));
}
