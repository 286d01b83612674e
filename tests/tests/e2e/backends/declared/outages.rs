//! A declared group keeps its messages while the backend is down.

use ciqadamq_tests::mqtt::id;
use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::{BrokerOptions, Outcome, eventually};

use super::*;

/// An undeclared group on the same topic shows when the broker would have discarded the messages.
fn leave_witness(broker: &Broker, account: &Account) {
    broker.leave_session(account, "witness", &["$share/witness/chatsync"]);
}

#[test]
fn a_new_password_of_the_backend_loses_nothing() {
    let broker = Broker::start_default();
    let mut backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[SHARED]);
    // A group that gets no user's message ends with its last member.
    broker.leave_session(&backend, "witness", &["$share/witness/unused"]);
    declare(&broker);
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    send(&mut phone, 0..50);
    backend.password = "another password".into();
    broker.rest.change_user(&backend.username, &json!({"password": backend.password}));
    eventually("the undeclared group ends", || broker.rest.group("witness").is_null().then_some(()));
    send(&mut phone, 50..100);
    assert_eq!(work_off(&broker, &backend), numbers(0..100));
}

#[test]
fn a_deployment_of_workers_with_clean_sessions_and_a_crash_of_the_broker_lose_nothing() {
    let mut broker = Broker::start_default();
    let (backend, ann) = (broker.superuser("backend"), broker.user("ann"));
    declare(&broker);
    let mut worker = broker.clean_client(&backend, "worker");
    worker.auto_ack = false;
    worker.subscribe(&[SHARED, "$share/witness/unused"]);
    let mut phone = broker.clean_client(&ann, "phone");
    send(&mut phone, 0..10);
    worker.expect(TOPIC, "0");
    worker.cut();
    eventually("the undeclared group ends", || broker.rest.group("witness").is_null().then_some(()));
    send(&mut phone, 10..20);
    broker.kill9();
    broker.start_again();
    assert_eq!(work_off(&broker, &backend), numbers(0..20));
}

#[test]
fn only_a_messages_own_expiry_applies() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    let backend = broker.superuser("backend");
    declare(&broker);
    leave_witness(&broker, &backend);
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    phone.publish_burst([
        Publish::new(TOPIC, "brief", 1).expiring(1),
        Publish::new(TOPIC, "day", 1).expiring(86_400),
        Publish::new(TOPIC, "lasting", 1),
    ]);
    eventually("the broker's expiry has passed", || (broker.rest.group("witness")["backlog"] == 0).then_some(()));

    let mut worker = broker.clean_client(&backend, "worker");
    worker.subscribe(&[SHARED]);
    let left = worker.expect(TOPIC, "day").properties.number(id::MESSAGE_EXPIRY);
    assert!(left.is_some_and(|secs| (80_000..86_400).contains(&secs)), "{left:?}");
    assert_eq!(worker.expect(TOPIC, "lasting").properties.number(id::MESSAGE_EXPIRY), None);
}

#[test]
fn a_push_event_outlasts_its_message_unless_the_publisher_has_set_the_expiry() {
    const PUSH: &str = "$share/push/$events/offline/+";
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    let backend = broker.superuser("backend");
    broker.cli("groups declare push/$events/offline/+", 0);
    broker.leave_session(&broker.user("ann"), "phone", &["chat/ann/#"]);
    let inbox = |text| Publish::new("chat/ann/inbox", text, 1);
    broker.clean_client(&backend, "sender").publish_burst([inbox("brief").expiring(2), inbox("lasting")]);
    eventually("both messages have expired", || (broker.rest.session("phone")?["queued"] == 0).then_some(()));
    eventually("one event has expired", || (broker.rest.group("push")["backlog"] == 1).then_some(()));

    let waiting = broker.rest.get("/api/v1/groups/push%2F$events%2Foffline%2F%2B/messages").json();
    assert_eq!(waiting["messages"][0].get("expires_at"), Some(&Value::Null));
    let mut worker = broker.clean_client(&backend, "worker");
    worker.subscribe(&[PUSH]);
    let event = worker.message().event("offline");
    assert!(event["payload"] == "lasting" && event["expires_at"].is_i64(), "{event}");
}

#[test]
fn an_adopted_message_that_reaches_its_own_expiry_is_no_loss_of_the_backend() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[SHARED]);
    leave_witness(&broker, &backend);
    let mut phone = broker.clean_client(&backend, "sender");
    phone.publish_burst([Publish::new(TOPIC, "brief", 1).expiring(2), Publish::new(TOPIC, "lasting", 1)]);
    declare(&broker);
    eventually("its expiry has passed", || (broker.rest.group("witness")["backlog"] == 1).then_some(()));
    assert_eq!(work_off(&broker, &backend), ["lasting"]);
    assert!(!broker.log().contains("the backend has lost messages"));
}

#[test]
fn a_group_beside_a_watched_one_is_never_abandoned_and_refuses_at_the_backends_share() {
    let options = BrokerOptions::new().set("mqtt.abandoned_after_secs", 1).set("mqtt.msg_max_msgs", 200);
    let broker = Broker::start(options);
    let backend = broker.superuser("backend");
    declare(&broker);
    broker.leave_session(&backend, "witness", &["$share/witness/unused"]);
    eventually("the undeclared group is abandoned", || {
        broker.rest.get("/api/v1/groups/witness%2Funused").text().contains("abandoned").then_some(())
    });
    let mut watcher = broker.clean_client(&backend, "watcher");
    watcher.subscribe(&["$share/debug/chatsync"]);
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    let mut accepted = 0;
    while phone.publish(&Publish::new(TOPIC, accepted.to_string(), 1)) != Outcome::Acked(QUOTA_EXCEEDED) {
        watcher.expect(TOPIC, &accepted.to_string());
        accepted += 1;
        assert!(accepted <= 200, "the group misses messages");
    }
    assert!(accepted >= 100, "{accepted}");

    let mut worker = broker.clean_client(&backend, "worker");
    worker.subscribe(&[SHARED]);
    numbers(0..accepted).iter().for_each(|text| _ = worker.expect(TOPIC, text));
}

#[test]
fn a_length_and_an_age_drop_the_oldest_messages() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    let discarded = |reason| broker.rest.metric("ciqadamq_session_store_discarded_total", &["group", reason]);
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    assert_eq!(broker.rest.put(PATH, &json!({"age_max_secs": 1})).status, 201);
    send(&mut phone, 0..3);
    eventually("the age has passed", || (discarded("declared_age") == 3.0).then_some(()));

    assert_eq!(broker.rest.put(PATH, &json!({"messages_max": 5})).status, 200);
    send(&mut phone, 3..20);
    eventually("the length applies", || (discarded("declared_length") == 12.0).then_some(()));
    assert_eq!(work_off(&broker, &backend), numbers(15..20));
}

#[test]
fn a_backup_restores_the_group_once_the_cluster_has_version_7() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    assert_eq!(broker.rest.put(PATH, &json!({"messages_max": 1000})).status, 201);
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..20);
    broker.cli("backup groups.backup", 0);
    let restore = format!("restore {}", broker.dir().join("groups.backup").display());

    let mut restored = Broker::start(BrokerOptions::new().set("cluster.version_max", 6));
    assert!(restored.cli(&restore, 1).contains("needs cluster version 7"));
    restored.set("cluster.version_max", 7);
    restored.restart();
    eventually("the version is raised", || {
        (restored.rest.metric("ciqadamq_sessions_cluster_version", &[]) == 7.0).then_some(())
    });
    assert!(restored.cli(&restore, 0).contains("20"));
    assert_eq!(restored.rest.group("workers"), broker.rest.group("workers"));
    assert_eq!(work_off(&restored, &backend), numbers(0..20));
}
