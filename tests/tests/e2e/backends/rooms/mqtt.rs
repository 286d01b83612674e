//! Lists in MQTT 5.

use ciqadamq_tests::mqtt::{Packet, Properties};
use ciqadamq_tests::{BrokerOptions, Outcome};

use super::*;

#[test]
fn each_user_gets_each_message_once_and_in_order_and_never_sees_the_list() {
    let mut broker = Broker::start_default();
    let [ann, bob, root] = [broker.user("ann"), broker.user("bob"), broker.superuser("root")];
    broker.leave_session(&ann, "phone", &["chat/ann/#"]);
    broker.leave_session(&root, "pusher", &[PUSH_EVENTS]);
    broker.leave_session(&root, "receipts", &["$events/delivered/ann"]);
    let mut tab = online(&broker, &bob);
    let mut watcher = broker.client(&root, Version::V5, "watcher");
    watcher.subscribe(&["chat/+/inbox"]);

    let mut backend = broker.client(&root, Version::V5, "backend");
    let listed =
        to_users("ann, bob", "room", 1).with_user_property("id", "7").with_user_property("x-userids", "ann,cy,");
    let [before, after] = ["before", "after"].map(|text| Publish::new(inbox("bob"), text, 1));
    backend.publish_burst([before, listed, after]);
    let texts = [(); 3].map(|()| tab.message());
    assert_eq!(texts.each_ref().map(Message::text), ["before", "room", "after"]);
    assert_eq!((&texts[1].topic, texts[1].user_properties()), (&inbox("bob"), vec![("id", "7")]));
    let watched = watcher.until(&inbox("bob"), "after").into_iter().map(|message| message.topic);
    assert_eq!(Vec::from_iter(watched), ["bob", "ann", "bob", "cy"].map(inbox));

    broker.kill9();
    broker.start_again();
    let mut pusher = broker.resume_session(&root, "pusher");
    assert_eq!([(); 2].map(|()| next_push(&mut pusher)), [push("ann", "offline"), push("cy", "no_session")]);
    let mut phone = broker.resume_session(&ann, "phone");
    assert_eq!(phone.expect(&inbox("ann"), "room").user_properties(), [("id", "7")]);
    let receipt = broker.resume_session(&root, "receipts").message().event("delivered");
    assert_eq!(
        (&receipt["topic"], &receipt["user_properties"]),
        (&inbox("ann").into(), &serde_json::json!([["id", "7"]]))
    );
    assert!(phone.pending().is_empty());
}

#[test]
fn a_banned_member_gets_no_push_event_until_the_ban_is_lifted() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    broker.leave_session(&broker.user("ann"), "phone", &["chat/ann/#"]);
    let mut pusher = broker.resume_session(&root, "pusher");
    pusher.subscribe(&[PUSH_EVENTS]);
    let mut backend = broker.client(&root, Version::V5, "backend");
    for (is_banned, notified) in [(true, &["bob"][..]), (false, &["ann", "bob"])] {
        assert_eq!(broker.rest.patch("/api/v1/userids/ann", &serde_json::json!({"disabled": is_banned})).status, 200);
        backend.publish(&to_users("ann,bob", "room", 1));
        for userid in notified {
            assert_eq!(next_push(&mut pusher), push(userid, "no_session"));
        }
    }
}

#[test]
fn every_qos_reaches_persistent_and_clean_sessions() {
    let broker = Broker::start_default();
    let [ann, bob, root] = [broker.user("ann"), broker.user("bob"), broker.superuser("root")];
    let mut phone = broker.resume_session(&ann, "phone");
    phone.subscribe(&["chat/ann/#"]);
    let mut tab = online(&broker, &bob);
    let mut backend = broker.resume_session(&root, "backend");
    for qos in 0..=2 {
        let text = qos.to_string();
        let outcome = if qos == 0 { Outcome::Sent } else { Outcome::Acked(0) };
        assert_eq!(backend.publish(&to_users("ann,bob", &text, qos)), outcome);
        phone.expect(&inbox("ann"), &text);
        tab.expect(&inbox("bob"), &text);
    }
}

#[test]
fn a_users_list_property_and_a_placeholder_level_without_a_list_have_no_special_meaning() {
    let broker = Broker::start_default();
    let mut watcher = broker.watch();
    let mut device = broker.client(&broker.user("eve"), Version::V5, "eve");
    assert_eq!(
        device.publish(&Publish::new("chatsync", "x", 1).with_user_property("x-userids", "a b")),
        Outcome::Acked(0)
    );
    assert_eq!(watcher.expect("chatsync", "x").user_properties(), []);
    assert_ne!(device.publish(&to_users("ann", "forged", 1)), Outcome::Acked(0));
    broker.client(&broker.superuser("root"), Version::V5, "backend").publish_ok(TOPIC, "plain", 1);
    assert_eq!(watcher.seen(), [(TOPIC.to_owned(), "plain".to_owned())]);
}

/// The Reason Code and the Reason String of the PUBACK.
#[track_caller]
pub fn refusal(backend: &mut Client, message: &Publish) -> (u8, String) {
    backend.send_publish(message);
    let Packet::Ack { code, properties: Properties(properties), .. } = backend.packet() else { panic!("no PUBACK") };
    let [(id::REASON_STRING, Value::Bytes(reason))] = &properties[..] else { panic!("{code}, {properties:?}") };
    (code, String::from_utf8(reason.clone()).unwrap())
}

#[test]
fn an_invalid_list_is_refused_with_its_reason_and_nothing_is_published() {
    let broker = Broker::start(BrokerOptions::new().args(&["--enable", "rmqtt-delayed"]));
    let mut watcher = broker.watch();
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    let too_long: Vec<_> = (0..=1000).map(|number| format!("u{number}")).collect();
    let repeated =
        too_long[..200].iter().fold(to_users("", "x", 1), |all, userid| all.with_user_property("x-userids", userid));
    let to_topic = |topic: &str| Publish::new(topic, "x", 1).with_user_property("x-userids", "ann");
    for (message, code, words) in [
        (to_users("ann,a/b", "x", 1), 0x83, "a userid in the list"),
        (to_users(&too_long.join(","), "x", 1), 0x83, "at most 1,000"),
        (repeated, 0x83, "separate userids by commas"),
        (to_topic("chat/ann/inbox"), 0x90, "exactly one level"),
        (to_topic("{userid}/{userid}"), 0x90, "exactly one level"),
        (to_users("ann", "x", 1).retained(), 0x83, "retained"),
        (to_topic("$delayed/1/chat/{userid}"), 0x83, "delayed"),
    ] {
        let refusal = refusal(&mut backend, &message);
        assert!(refusal.0 == code && refusal.1.contains(words), "{words}: {refusal:?}");
    }
    assert_eq!(backend.publish(&to_users("", "for nobody", 1)), Outcome::Acked(0));
    backend.send_publish(&to_users("a b", "x", 0));
    assert_eq!(backend.expect_closed(), Some(0x83));
    assert_eq!(watcher.seen(), []);
}

#[test]
fn a_cluster_below_version_6_refuses_a_list() {
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 5));
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    assert!(refusal(&mut backend, &to_users("ann", "x", 1)).1.contains("cluster version 6"));
    let body = serde_json::json!({"topic": TOPIC, "payload": "x", "userids": ["ann"]});
    let response = broker.rest.post("/api/v1/publish", &body);
    assert!(response.status == 503 && response.text().contains("cluster version 6"), "{}", response.text());
}
