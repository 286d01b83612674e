//! The backend's losses: a group or a session that ends, and a backend without a group.

use ciqadamq_tests::mqtt::{Packet, Publish};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Version, eventually};
use serde_json::json;

use super::super::{backend, wait_for_line};
use super::{expect_problem, only_problem};

const GROUP: &str = "workers/chatsync";
const SHARED: &str = "$share/workers/chatsync";

#[track_caller]
fn wait_for_end_of_group(broker: &Broker) {
    eventually("the group has ended", || (!broker.rest.get("/api/v1/groups").text().contains("workers")).then_some(()));
}

/// A worker with a clean session comes and goes.
#[track_caller]
fn end_empty_group(broker: &Broker) {
    let mut worker = broker.client(&broker.superuser("root"), Version::V5, "worker");
    worker.subscribe(&[SHARED]);
    worker.disconnect();
    wait_for_end_of_group(broker);
}

fn missed(broker: &Broker) -> f64 {
    broker.rest.metric("ciqadamq_backend_lost_total", &["no_backend"])
}

#[test]
fn a_new_password_that_ends_a_group_is_one_problem_with_the_later_messages() {
    let broker = Broker::start_default();
    broker.leave_session(&broker.superuser("root"), "worker", &[SHARED]);
    let mut phone = broker.client(&broker.user("ann"), Version::V5, "phone");
    // A user's message would make the group an input queue, which outlasts its members.
    let mut sender = broker.client(&broker.superuser("sender"), Version::V5, "sender");
    sender.publish_burst(vec![Publish::new("chatsync", "private", 1); 100]);
    broker.rest.change_user("root", &json!({"password": "another password of the backend"}));
    wait_for_end_of_group(&broker);
    phone.publish_burst(vec![Publish::new("chatsync", "private", 1); 3]);

    let parts = ["discarded 100 messages", "3 messages reached no backend", "groups declare"];
    expect_problem(&broker, "discarded", GROUP, &parts);
    assert_eq!(only_problem(&broker)["severity"], "critical");
    let status = broker.cli("status", 1);
    assert!(
        status.starts_with("discarded: The group workers/chatsync") && status.contains(" [critical]\n"),
        "{status}"
    );
}

#[test]
fn cluster_version_6_gets_a_remedy_that_it_can_follow() {
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 6));
    broker.leave_session(&broker.superuser("root"), "worker", &[SHARED]);
    broker.client(&broker.user("ann"), Version::V5, "phone").publish_ok("chatsync", "private", 1);
    expect_problem(&broker, "no_consumer", GROUP, &["delete the sessions of its members"]);
    let status = broker.cli("status", 1);
    assert!(!status.contains("groups declare") && !status.contains("groups delete"), "{status}");

    broker.cli("sessions kick worker", 0);
    wait_for_end_of_group(&broker);
    let listed = broker.rest.get("/api/v1/problems");
    assert!(!listed.text().contains("groups declare"), "{}", listed.text());
}

#[test]
fn every_node_counts_what_a_worker_with_a_clean_session_misses_until_it_returns() {
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::new());
    cluster.wait_session_voters(&[1, 2]);
    let (first, second) = (&cluster[1], &cluster[2]);
    eventually("version 7", || (second.rest.metric("ciqadamq_sessions_cluster_version", &[]) >= 7.0).then_some(()));
    end_empty_group(first);
    let ann = first.user("ann");
    let mut phones = [(first, "one"), (second, "two")]
        .map(|(node, client_id)| node.connect_when_available(&ann.connect(Version::V5, client_id)).0);
    wait_for_end_of_group(second);
    eventually("an empty group that ends is no problem", || second.rest.problems().is_empty().then_some(()));

    for phone in &mut phones {
        [0, 1, 2].into_iter().for_each(|qos| phone.publish_ok("chatsync", "private", qos));
    }
    for node in [first, second] {
        expect_problem(node, "discarded", GROUP, &["4 messages reached no backend", "groups declare"]);
    }
    wait_for_line(second, &["WARN", "the backend has lost messages", GROUP, "no_backend"]);

    let mut worker = first.client(&first.superuser("other"), Version::V5, "worker");
    worker.subscribe(&[SHARED]);
    phones[0].publish_ok("chatsync", "served", 1);
    worker.expect("chatsync", "served");
    assert_eq!((missed(first), missed(second)), (2.0, 2.0));
}

#[test]
fn an_ended_group_is_remembered_across_a_restart_and_only_a_backend_replaces_it() {
    let mut broker = Broker::start(BrokerOptions::new().set("acl.fanout_prefixes", ["chatsync"]));
    end_empty_group(&broker);
    broker.restart();
    let mut sender = backend(&broker);
    let mut phone = broker.client(&broker.user("ann"), Version::V5, "phone");
    phone.subscribe(&["chatsync/#"]);
    sender.publish_ok("chatsync", "only for a phone", 1);
    phone.expect("chatsync", "only for a phone");
    assert_eq!(missed(&broker), 1.0);

    let service = broker.superuser("service");
    let mut clean = broker.client(&service, Version::V5, "clean");
    clean.subscribe(&["chatsync"]);
    sender.publish_ok("chatsync", "for a clean session", 1);
    clean.disconnect();
    broker.leave_session(&service, "persistent", &["chatsync"]);
    sender.publish_ok("chatsync", "for a persistent session", 1);
    assert_eq!(missed(&broker), 1.0);
}

#[test]
fn watching_the_topics_of_devices_is_no_problem_but_an_ended_group_of_the_backends_own_jobs_is() {
    let broker = Broker::start_default();
    let mut watcher = broker.client(&broker.superuser("root"), Version::V5, "watcher");
    let filters = ["chat/#", "mail/#", "fanout/#", "jobs/#"].map(|filter| format!("$share/workers/{filter}"));
    watcher.subscribe(&filters.each_ref().map(String::as_str));
    watcher.disconnect();
    wait_for_end_of_group(&broker);

    broker.leave_session(&broker.user("ann"), "phone", &["chat/ann/#"]);
    broker.user("bob");
    let mut sender = backend(&broker);
    sender.publish_ok("chat/unknown/inbox", "before the filter is known as the devices'", 1);
    sender.publish_burst(vec![Publish::new("chat/ann/inbox", "private", 1); 100]);
    for topic in ["chat/unknown/inbox", "chat/bob/inbox", "fanout/news"] {
        sender.publish_ok(topic, "no device has subscribed", 1);
    }
    assert_eq!(broker.cli("status", 0).trim(), "no problems");
    assert_eq!(missed(&broker), 1.0);

    sender.publish_ok("jobs/resize", "picture", 1);
    expect_problem(&broker, "discarded", "workers/jobs/#", &["1 message reached no backend"]);
    only_problem(&broker);
    sender.publish_ok("mail/bob", "a job about a user", 1);
    expect_problem(&broker, "discarded", "workers/mail/#", &["1 message reached no backend"]);
}

#[test]
fn a_watched_filter_hides_no_loss_of_the_backends_jobs() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    for filter in ["$share/workers/chat/jobs", "$share/workers/#"] {
        let mut worker = broker.client(&root, Version::V5, "worker");
        worker.subscribe(&[filter]);
        worker.disconnect();
        wait_for_end_of_group(&broker);
    }
    broker.leave_session(&broker.user("ann"), "phone", &["chat/ann/#"]);
    let mut sender = backend(&broker);
    for topic in ["jobs", "chat/ann/inbox", "jobs", "chat/jobs"] {
        sender.publish_ok(topic, "text", 1);
    }
    expect_problem(&broker, "discarded", "workers/#", &["2 messages reached no backend"]);
    expect_problem(&broker, "discarded", "workers/chat/jobs", &["1 message reached no backend"]);
}

#[test]
fn without_an_acl_the_readings_that_miss_an_ended_group_are_a_problem_and_a_dashboard_is_none() {
    let broker = Broker::start(BrokerOptions::new().set("acl.enabled", false));
    let mut worker = broker.client(&broker.superuser("root"), Version::V5, "worker");
    worker.subscribe(&["$share/workers/sensors/#"]);
    worker.disconnect();
    wait_for_end_of_group(&broker);
    let mut sensor = broker.client(&broker.user("dev1"), Version::V5, "sensor");
    sensor.publish_burst(vec![Publish::new("sensors/dev1/temp", "21", 1); 50]);
    expect_problem(&broker, "discarded", "workers/sensors/#", &["50 messages reached no backend"]);

    broker.leave_session(&broker.user("dashboard"), "dashboard", &["$share/ui/#"]);
    broker.leave_session(&broker.superuser("service"), "service", &["$share/switches/lamp"]);
    sensor.publish_ok("lamp", "on", 1);
    expect_problem(&broker, "no_consumer", "switches/lamp", &[]);
    assert!(broker.rest.problems().iter().all(|problem| problem["name"] != "ui/#"));
}

#[test]
fn deleting_an_ended_group_stops_the_count_of_its_messages() {
    let broker = Broker::start_default();
    end_empty_group(&broker);
    let mut sender = backend(&broker);
    sender.publish_ok("chatsync", "counted", 1);
    expect_problem(&broker, "discarded", GROUP, &["`ciqadamq groups delete` stops counting"]);
    broker.cli("groups delete workers/chatsync", 0);
    sender.publish_ok("chatsync", "not counted", 1);
    assert_eq!(missed(&broker), 1.0);
    assert!(broker.rest.problems().is_empty());
}

#[test]
fn the_drops_of_a_backend_without_a_group_are_a_problem_and_those_of_a_phone_are_none() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 10));
    broker.leave_session(&broker.user("ann"), "phone", &["chat/ann/#"]);
    broker.leave_session(&broker.superuser("root"), "archive", &["chat/#"]);
    backend(&broker).publish_burst(vec![Publish::new("chat/ann/inbox", "private", 1); 510]);

    let parts = ["500 messages", "10 messages or 64 MiB", "mqtt.max_mqueue_len", "$share"];
    expect_problem(&broker, "discarded", "archive", &parts);
    assert_eq!(only_problem(&broker)["holder"], "session");
    assert_eq!(broker.rest.metric("ciqadamq_backend_lost_total", &["queue_full"]), 500.0);
}

#[test]
fn a_backends_session_that_ends_with_messages_is_a_problem_and_a_phones_is_none() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    broker.leave_session(&ann, "phone", &["chat/ann/#"]);
    broker.leave_session(&broker.superuser("revoked"), "revoked", &["chat/#"]);
    backend(&broker).publish_burst(vec![Publish::new("chat/ann/inbox", "private", 1); 3]);
    for name in [ann.username.as_str(), "revoked"] {
        broker.rest.delete_user(name);
    }
    broker.rest.wait_gone("phone");
    expect_problem(&broker, "discarded", "revoked", &["3 messages"]);
    only_problem(&broker);
}

#[test]
fn a_backend_that_has_moved_to_a_declared_group_still_reports_the_loss_of_its_earlier_messages() {
    let broker = Broker::start_default();
    broker.cli(&format!("groups declare {GROUP}"), 0);
    let mut worker = broker.resume_session(&broker.superuser("root"), "worker");
    worker.subscribe(&["chat/#", SHARED]);
    backend(&broker).publish_burst(vec![Publish::new("chat/ann/inbox", "unacknowledged", 1); 3]);
    (0..3).for_each(|_| assert!(matches!(worker.packet(), Packet::Publish(_))));
    assert_eq!(worker.unsubscribe(&["chat/#"]), [0]);
    worker.disconnect();
    broker.rest.delete_user("root");
    expect_problem(&broker, "discarded", "worker", &["3 messages"]);
}

#[test]
fn the_drops_of_a_slow_backend_with_a_clean_session_are_a_problem() {
    let broker =
        Broker::start(BrokerOptions::new().set("mqtt.max_mqueue_len", 10).set("mqtt.max_mqueue_bytes", "64KB"));
    let mut slow =
        broker.connect(&broker.superuser("root").connect(Version::V5, "slow").receive_maximum(1)).accepted().0;
    slow.subscribe(&["chatsync"]);
    backend(&broker).publish_burst(vec![Publish::new("chatsync", "x".repeat(10_000), 1); 50]);
    expect_problem(&broker, "discarded", "slow", &["queue_full", "keeps up"]);
}

#[test]
fn a_queue_without_a_consumer_says_when_it_loses_messages_and_how_to_prevent_that() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", "30d"));
    let mut worker =
        broker.connect(&broker.superuser("root").connect(Version::V5, "worker").persistent(7200)).accepted().0;
    worker.subscribe(&[SHARED]);
    worker.disconnect();
    broker.rest.wait_offline("worker");
    backend(&broker).publish_ok("chatsync", &"x".repeat(20_000), 1);
    let parts =
        [" KiB)", "start to lose messages in 5", "abandoned", "groups declare", "deletes the group and its messages"];
    expect_problem(&broker, "no_consumer", GROUP, &parts);
}
