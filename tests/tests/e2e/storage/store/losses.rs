//! A full store, a full queue and expiry.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Version, eventually};
use serde_json::json;

use super::{backend, numbers, store};

#[test]
fn abandoned_devices_give_way_to_the_backend_and_an_operator_sees_it() {
    let options = BrokerOptions::new().set("mqtt.msg_max_msgs", 800).set("mqtt.store_overflow", "drop_oldest");
    let broker = Broker::start(options);
    let root = broker.superuser("root");
    let ua = broker.user("ua");
    broker.leave_session(&root, "worker", &["$share/workers/chatsync"]);
    let mut backend = backend(&broker);
    for device in 0..40 {
        let topic = format!("chat/ua/{device}");
        broker.leave_session(&ua, &format!("device{device}"), &[&topic]);
        backend.publish_burst((0..20).map(|_| Publish::new(&topic, "old", 1)));
    }
    let metric = |name: &str| broker.rest.metric(&format!("ciqadamq_session_store_{name}"), &[]);
    assert_eq!((metric("usage_ratio"), metric("evicted_total")), (1.0, 0.0));

    let sent = numbers(300);
    broker.client(&ua, Version::V5, "phone").publish_burst(sent.iter().map(|text| Publish::new("chatsync", text, 1)));
    let status = store(&broker);
    assert_eq!((&status["messages"], &status["evicted"]), (&json!(800), &json!(300)));
    let largest = &status["largest"][0];
    assert_eq!(
        [&largest["name"], &largest["messages"], &largest["backend"]],
        [&json!("workers/chatsync"), &json!(300), &json!(true)]
    );
    assert_eq!(status["oldest"][0]["name"], "device15", "{status}");
    let text = broker.cli("store status --limit 1", 0);
    assert!(["800 of 800 (100 %)", "workers/chatsync", "device15"].iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(metric("evicted_total"), 300.0);

    let mut worker = broker.resume_session(&root, "worker");
    backend.publish_ok("chatsync", "end", 1);
    assert_eq!(worker.texts_until("chatsync", "end"), sent);
}

#[test]
fn a_full_queue_drops_typing_indicators_first_and_reports_its_first_lost_text() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 3));
    let ua = broker.user("ua");
    // Only a persistent session gets an event with the log entry that causes it, and therefore before "end".
    let mut watcher = broker.resume_session(&broker.superuser("root"), "watcher");
    watcher.subscribe(&["$events/dropped/+", "end"]);
    let mut backend = backend(&broker);
    let mut send = |messages: &[(&str, u8)]| {
        broker.leave_session(&ua, "phone", &["chat/ua/#"]);
        for (text, qos) in messages {
            backend.publish_ok("chat/ua/m", text, *qos);
        }
        backend.publish_ok("end", "end", 1);
        let mut phone = broker.resume_session(&ua, "phone");
        let texts = [(); 3].map(|()| phone.message().text());
        phone.disconnect();
        (texts, watcher.until("end", "end"))
    };

    let (texts, events) = send(&[("A", 1), ("typing", 0), ("typing", 0), ("B", 1)]);
    assert_eq!((texts, events.len()), (["A", "typing", "B"].map(String::from), 0));
    for _ in 0..2 {
        let (texts, events) = send(&[("A", 1), ("B", 1), ("C", 1), ("D", 1), ("E", 1)]);
        assert_eq!(texts, ["C", "D", "E"]);
        let [report] = &events[..] else { panic!("{events:?}") };
        let report = report.event("dropped");
        assert_eq!(report, json!({"userid": "ua", "clientid": "phone", "reason": "queue_full", "at": report["at"]}));
    }
}

#[test]
fn an_expired_message_is_reported_to_superusers_alone() {
    let broker = Broker::start_default();
    let ua = broker.user("ua");
    broker.leave_session(&ua, "phone", &["chat/ua/#"]);
    assert!(!broker.client(&ua, Version::V5, "tablet").may_subscribe("$events/dropped/ua"));
    let mut backend = backend(&broker);
    backend.subscribe(&["$events/dropped/+"]);
    backend.publish_burst([Publish::new("chat/ua/m", "brief", 1).expiring(1)]);
    assert_eq!(backend.message().event("dropped")["reason"], "expired");
}

#[test]
fn messages_in_a_dead_socket_are_listed_and_purged() {
    const PATH: &str = "/api/v1/sessions/phone/messages";
    let broker = Broker::start_default();
    let mut phone = broker.resume_session(&broker.user("ua"), "phone");
    phone.subscribe(&["chat/ua/#"]);
    phone.auto_ack = false;
    let mut backend = backend(&broker);
    for text in numbers(5) {
        backend.publish_ok("chat/ua/m", &text, 1);
        phone.expect("chat/ua/m", &text);
    }
    phone.cut();
    broker.rest.wait_offline("phone");
    let page = broker.rest.get(PATH).json();
    assert_eq!((&page["total"], page["messages"].as_array().unwrap().len()), (&json!(5), 5));
    assert_eq!(broker.rest.delete(PATH).json()["purged"], 5);
    eventually("the store is empty", || (store(&broker)["messages"] == 0).then_some(()));
}
