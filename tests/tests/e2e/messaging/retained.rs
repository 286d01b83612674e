//! Retained Messages: ownership, expiry, delivery and replication.

use std::collections::HashMap;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::mqtt::{Connect, Event, Properties, Publish, Value, id, kind, packet, text};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Client, Cluster, Outcome, Toml, Version, WAIT, eventually};
use serde_json::json;

fn retain(client: &mut Client, topic: &str, text: &str) -> Outcome {
    client.publish(&Publish::new(topic, text, 1).retained())
}

/// The retained messages that a new subscriber of `#` receives, sorted.
fn retained(broker: &Broker, root: &Account) -> Vec<(String, String)> {
    let mut late = broker.client(root, Version::V5, "late");
    late.subscribe(&["#"]);
    late.publish_ok("end", "end", 1);
    let mut got: Vec<_> = late.until("end", "end").iter().map(|m| (m.topic.clone(), m.text())).collect();
    late.disconnect();
    got.sort();
    got
}

#[track_caller]
fn wait_for(broker: &Broker, root: &Account, expected: &[(&str, &str)]) {
    let expected: Vec<_> = expected.iter().map(|(topic, text)| ((*topic).to_owned(), (*text).to_owned())).collect();
    eventually(&format!("retained are {expected:?}"), || (retained(broker, root) == expected).then_some(()));
}

/// `mqtt.message_expiry_secs`, here 1200, applies only to queued messages.
#[test]
fn a_new_subscriber_gets_the_remaining_expiry_of_a_retained_message() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut backend = broker.client(&root, Version::V5, "backend");
    backend.publish(&Publish::new("long", "x", 1).retained().expiring(86_400));
    backend.publish(&Publish::new("short", "x", 1).retained().expiring(100));
    retain(&mut backend, "for ever", "x");
    let mut late = broker.client(&root, Version::V5, "late");
    let mut secs = |filter: &str| {
        late.subscribe(&[filter]);
        late.expect(filter, "x").properties.number(id::MESSAGE_EXPIRY)
    };
    assert!(secs("long").is_some_and(|secs| (80_000..=86_400).contains(&secs)));
    assert!(secs("short").is_some_and(|secs| (1..=100).contains(&secs)));
    assert_eq!(secs("for ever"), None);
}

#[test]
fn deleting_a_user_removes_only_its_own_retained_messages() {
    let mut broker = Broker::start_default();
    let root = broker.superuser("root");
    let (ua, ub) = (broker.user("ua"), broker.user("ub"));
    let mut a = broker.client(&ua, Version::V5, "a");
    let mut b = broker.client(&ub, Version::V5, "b");
    let mut backend = broker.client(&root, Version::V5, "root");
    retain(&mut a, "chatsync", "a's");
    retain(&mut a, "updates", "a's");
    retain(&mut backend, "news", "root's");
    wait_for(&broker, &root, &[("chatsync", "a's"), ("news", "root's"), ("updates", "a's")]);
    // A retained message belongs to the user who published it last.
    retain(&mut b, "updates", "b's");
    wait_for(&broker, &root, &[("chatsync", "a's"), ("news", "root's"), ("updates", "b's")]);
    // The messages and their owners survive a restart.
    drop((a, b, backend));
    broker.restart();
    wait_for(&broker, &root, &[("chatsync", "a's"), ("news", "root's"), ("updates", "b's")]);
    // Disabling a user or changing a password removes no retained message.
    broker.rest.change_user(&ub.username, &json!({"disabled": true}));
    broker.rest.delete_user(&ua.username);
    wait_for(&broker, &root, &[("news", "root's"), ("updates", "b's")]);
    eventually("the log says so", || broker.log().contains("retained_cleared").then_some(()));
    // A re-created user finds nothing, and may retain again.
    let mut a = broker.client(&broker.user("ua"), Version::V5, "a");
    retain(&mut a, "chatsync", "new");
    wait_for(&broker, &root, &[("chatsync", "new"), ("news", "root's"), ("updates", "b's")]);
    // A superuser's retained messages belong to the application, so they survive that user's deletion.
    let second = broker.superuser("second");
    broker.rest.delete_user("root");
    let mut backend = broker.client(&second, Version::V5, "root");
    retain(&mut backend, "more", "second's");
    wait_for(&broker, &second, &[("chatsync", "new"), ("more", "second's"), ("news", "root's"), ("updates", "b's")]);
}

#[test]
fn a_deleted_users_retained_messages_are_removed_despite_an_immediate_crash() {
    let topics: Vec<String> = (0..60).map(|n| format!("notes/{n}")).collect();
    let mut broker = Broker::start(BrokerOptions::new().set("acl.publish_topics", Toml(json!(topics).to_string())));
    let (root, ua) = (broker.superuser("root"), broker.user("ua"));
    let mut a = broker.client(&ua, Version::V5, "a");
    let mut backend = broker.client(&root, Version::V5, "root");
    for topic in &topics {
        retain(&mut a, topic, "a's");
    }
    retain(&mut backend, "news", "root's");
    broker.rest.delete_user(&ua.username);
    broker.kill9();
    broker.start_again();
    wait_for(&broker, &root, &[("news", "root's")]);
}

#[test]
fn the_retain_flag_may_be_for_superusers_only() {
    let options = BrokerOptions::new().set("acl.retain", "superusers").set("acl.on_deny", "drop");
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    for version in Version::COMMON {
        let mut client = broker.client(&ua, version, "client");
        for qos in [1, 2] {
            let refused = client.publish(&Publish::new("chatsync", "kept", qos).retained());
            assert_eq!(refused, Outcome::Acked(version.pick(0x87, 0)));
        }
        client.publish_ok("chatsync", "passing", 1);
        watcher.expect("chatsync", "passing");
        // The same rule applies to a Will.
        let will = Publish::new("updates", "kept", 1).retained();
        assert_eq!(broker.connect(&ua.connect(version, "will").will(will)).refused(), version.pick(0x87, 5));
        let will = Publish::new("updates", "passing", 1);
        broker.connect(&ua.connect(version, "will").will(will)).accepted().0.cut();
        watcher.expect("updates", "passing");
    }
    retain(&mut broker.client(&root, Version::V5, "root"), "news", "root's");
    wait_for(&broker, &root, &[("news", "root's")]);
    assert_eq!(broker.rest.metric("ciqadamq_acl_publish_refused_total", &["retain_not_allowed"]), 4.0);
}

/// SUBSCRIBE with a Subscription Identifier.
fn subscribe_as(client: &mut Client, filter: &str, number: u32) {
    let packet_id = client.packet_id().to_be_bytes();
    let properties = Properties::new().with(id::SUBSCRIPTION_IDENTIFIER, Value::Varint(number));
    client.send(&packet(kind::SUBSCRIBE, 2, &[&packet_id[..], &properties.encode(), &text(filter), &[1]].concat()));
}

#[test]
fn a_retained_message_is_for_the_subscription_that_asked_for_it_and_never_for_a_shared_one() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let ua = broker.user("ua");
    let mut backend = broker.client(&root, Version::V5, "root");
    for name in ["x", "y"] {
        retain(&mut backend, &format!("chat/ua/{name}"), "kept");
    }
    // One message comes from an MQTT 3.1.1 client, which sends no properties.
    let mut old = broker.client(&root, Version::V311, "old");
    retain(&mut old, "chat/ua/z", "kept");
    for version in Version::COMMON {
        let mut member = broker.client(&ua, version, "member");
        member.subscribe(&["$share/g/chat/ua/#", "end/ua"]);
        // A later plain subscription gets only the retained messages that match its own filter.
        member.subscribe(&["chat/ua/y"]);
        member.expect("chat/ua/y", "kept");
        backend.publish_ok("chat/ua/x", "now", 1);
        member.expect("chat/ua/x", "now");
        backend.publish_ok("end/ua", "end", 1);
        let others = member.until("end/ua", "end");
        assert!(others.is_empty(), "{version:?}: {others:?}");
        member.disconnect();
    }
    let filters: [(&str, u32, &[&str]); 3] =
        [("chat/ua/x", 7, &["x"]), ("chat/ua/+", 300, &["x", "y", "z"]), ("+/ua/z", 9, &["z"])];
    for connect in [ua.connect(Version::V5, "phone"), ua.connect(Version::V5, "phone").persistent(60)] {
        let (mut phone, _) = broker.connect(&connect).accepted();
        for (filter, number, expected) in filters {
            subscribe_as(&mut phone, filter, number);
            let mut names: Vec<String> = Vec::new();
            while names.len() < expected.len() {
                match phone.message_within(WAIT) {
                    Ok(message) => {
                        let told = message.properties.number(id::SUBSCRIPTION_IDENTIFIER);
                        assert_eq!(told, Some(number), "{filter}: {message:?}");
                        names.push(message.topic.replace("chat/ua/", ""));
                    }
                    // The SUBACK may arrive before or after the retained messages.
                    Err(Event::Packet(_)) => {}
                    Err(other) => panic!("{filter}: {other:?}"),
                }
            }
            names.sort();
            assert_eq!(names, expected, "{filter}");
        }
        for publisher in [&mut backend, &mut old] {
            publisher.publish_ok("chat/ua/w", "now", 1);
            let message = loop {
                match phone.message_within(WAIT) {
                    Ok(message) => break message,
                    // Skip the last SUBACK, which may arrive only now.
                    Err(Event::Packet(_)) => {}
                    Err(other) => panic!("{other:?}"),
                }
            };
            let told = message.properties.number(id::SUBSCRIPTION_IDENTIFIER);
            assert_eq!((message.topic.as_str(), told), ("chat/ua/w", Some(300)));
        }
        phone.disconnect();
    }
}

fn of(all: &[(&str, &str)]) -> Vec<(String, String)> {
    all.iter().map(|(topic, text)| ((*topic).to_owned(), (*text).to_owned())).collect()
}

#[track_caller]
fn wait_on(node: &Broker, root: &Account, expected: &[(&str, &str)]) {
    let expected = of(expected);
    eventually(&format!("retained are {expected:?}"), || (node.retained_messages(root) == expected).then_some(()));
}

#[test]
fn a_restarted_node_catches_up_on_retained_messages_and_restores_no_cleared_one() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    let root = cluster[1].superuser("root");
    let mut publisher = cluster[1].client(&root, Version::V5, "backend");
    let before = [("again", "old"), ("changed", "old"), ("cleared", "private"), ("kept", "as it was")];
    for (topic, text) in before {
        retain(&mut publisher, topic, text);
    }
    // Add a retained message of a user who is deleted while node 3 is down.
    let gone = cluster[3].user("gone");
    retain(&mut cluster[3].client(&gone, Version::V5, "phone"), "chatsync", "private");
    let with_it =
        [("again", "old"), ("changed", "old"), ("chatsync", "private"), ("cleared", "private"), ("kept", "as it was")];
    wait_on(&cluster[1], &root, &with_it);
    wait_on(&cluster[3], &root, &with_it);
    cluster.kill(3);
    cluster[1].rest.delete_user(&gone.username);
    wait_on(&cluster[1], &root, &before);
    for (topic, text) in [("changed", "new"), ("cleared", ""), ("again", ""), ("again", "new"), ("further", "new")] {
        retain(&mut publisher, topic, text);
    }
    cluster[3].spawn();
    cluster.wait_ready();
    let after = of(&[("again", "new"), ("changed", "new"), ("further", "new"), ("kept", "as it was")]);
    assert_eq!(cluster[3].retained_messages(&root), after, "at once");
    // The cleared messages do not return on the other nodes, from that node or from their own disks.
    for node in [1, 2] {
        cluster.kill(node);
        cluster[node].spawn();
        cluster.wait_ready();
        assert_eq!(cluster[node].retained_messages(&root), after, "node {node}");
    }
}

#[test]
fn a_partitioned_node_retains_nothing_and_catches_up() {
    let mut cluster = Cluster::start_default();
    let root = cluster[1].superuser("root");
    let mut here = cluster[1].client(&root, Version::V5, "here");
    let mut there = cluster[3].client(&root, Version::V5, "there");
    retain(&mut here, "old", "private");
    wait_on(&cluster[3], &root, &[("old", "private")]);
    cluster.cut_off(3);
    let outcome = retain(&mut there, "there", "new");
    assert!(matches!(outcome, Outcome::Acked(0x80) | Outcome::Closed(_)), "{outcome:?}");
    cluster[1].rest.wait_gone("there");
    retain(&mut here, "here", "new");
    retain(&mut here, "old", "");
    cluster.mend(3);
    cluster.wait_ready();
    for node in cluster.ids() {
        wait_on(&cluster[node], &root, &[("here", "new")]);
    }
}

/// A client subscribes to presence topics while they are all set or cleared. Its last message on each must be the
/// current one.
fn assert_the_last_message_of_each_topic_is_current(connect: impl Fn(&Account) -> Connect) {
    const TOPICS: usize = 300;
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let (mut late, _) = broker.connect(&connect(&root)).accepted();
    let mut publisher = broker.client(&root, Version::V5, "backend");
    let change_all = |publisher: &mut Client, text: &str| {
        for n in (0..TOPICS).rev() {
            retain(publisher, &format!("presence/{n}"), text);
        }
    };
    change_all(&mut publisher, "0");
    for round in 1..=6 {
        // Every third round clears all topics.
        let text = if round % 3 == 0 { String::new() } else { round.to_string() };
        let changing = text.clone();
        let changing = thread::spawn(move || {
            change_all(&mut publisher, &changing);
            publisher
        });
        late.subscribe(&["presence/#"]);
        let mut last = HashMap::new();
        // The publisher changes `presence/0` last, and takes longer than the replay of the retained messages, so that
        // topic marks the end.
        while last.get("presence/0") != Some(&text) {
            let message = late.message();
            last.insert(message.topic.clone(), message.text());
        }
        while let Ok(message) = late.message_within(Duration::from_millis(500)) {
            last.insert(message.topic.clone(), message.text());
        }
        publisher = changing.join().unwrap();
        last.retain(|_, heard| *heard != text);
        assert!(last.is_empty(), "round {round}, which says {text:?}: {last:?}");
    }
}

#[test]
fn a_new_subscriber_ends_with_the_current_retained_message() {
    assert_the_last_message_of_each_topic_is_current(|user| user.connect(Version::V5, "late"));
}

#[test]
fn a_new_persistent_subscriber_ends_with_the_current_retained_message() {
    assert_the_last_message_of_each_topic_is_current(|user| user.connect(Version::V311, "late").persistent(600));
}
