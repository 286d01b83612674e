//! Workers with clean sessions share the users' topic.

use ciqadamq_tests::chatsync::{SHARED, numbers, send};
use ciqadamq_tests::mqtt::reason::NO_MATCHING_SUBSCRIBERS;
use ciqadamq_tests::{Account, BrokerOptions, eventually};
use serde_json::json;

use super::*;

/// A worker that has 20 texts and has acknowledged none. A second group, which gets no text, ends with it.
fn busy_worker(broker: &Broker, backend: &Account, sender: &mut Client, qos: u8) -> Client {
    let mut worker = broker.clean_client(backend, "worker");
    worker.auto_ack = false;
    assert_eq!(worker.try_subscribe(&[(SHARED, qos), ("$share/witness/unused", 1)]), [qos, 1]);
    sender.publish_burst(numbers(0..20).iter().map(|text| Publish::new(TOPIC, text, qos)));
    numbers(0..20).iter().for_each(|text| _ = worker.expect(TOPIC, text));
    worker
}

fn wait_until_plain_groups_end(broker: &Broker) {
    eventually("the group without texts ends", || broker.rest.group("witness").is_null().then_some(()));
}

#[track_caller]
fn work_off(broker: &Broker, backend: &Account) -> Vec<String> {
    let mut worker = broker.clean_client(backend, "new-worker");
    worker.subscribe(&[SHARED]);
    texts(&mut worker)
}

#[test]
fn a_deployment_loses_nothing_at_either_qos() {
    for qos in [1, 2] {
        let broker = Broker::start_default();
        let (backend, mut ann) = (broker.superuser("backend"), phone(&broker, "ann"));
        busy_worker(&broker, &backend, &mut ann, qos).disconnect();
        wait_until_plain_groups_end(&broker);
        send(&mut ann, 20..30);
        assert_eq!(work_off(&broker, &backend), numbers(0..30), "QoS {qos}");
    }
}

#[test]
fn a_crash_of_the_broker_and_a_restore_lose_nothing() {
    let mut broker = Broker::start_default();
    let backend = broker.superuser("backend");
    let _worker = busy_worker(&broker, &backend, &mut phone(&broker, "ann"), 1);
    broker.cli("backup site.backup", 0);
    broker.kill9();
    broker.start_again();
    wait_until_plain_groups_end(&broker);
    assert_eq!(work_off(&broker, &backend), numbers(0..20));

    let restored = Broker::start_default();
    restored.cli(&format!("restore {}", broker.dir().join("site.backup").display()), 0);
    send(&mut phone(&restored, "bob"), 20..30);
    assert_eq!(work_off(&restored, &backend), numbers(0..30));
}

#[test]
fn a_new_password_of_the_backend_loses_nothing_and_status_names_the_absence() {
    let broker = Broker::start_default();
    let (mut backend, mut ann) = (broker.superuser("backend"), phone(&broker, "ann"));
    let mut worker = busy_worker(&broker, &backend, &mut ann, 1);
    let ending = broker.rest.get(&format!("/api/v1/users/{}/groups", backend.username)).text();
    assert!(ending.contains("witness") && !ending.contains("workers"), "{ending}");
    backend.password = "another password".into();
    broker.rest.change_user(&backend.username, &json!({"password": backend.password}));
    worker.expect_closed();
    send(&mut ann, 20..30);

    let problem = broker.rest.wait_for_problem("no_consumer", "workers/chatsync").to_string();
    assert!(problem.contains("30 messages") && problem.contains("lose messages in 19 min"), "{problem}");
    assert!(broker.cli("queues show --group workers/chatsync", 0).contains("1200 s without a worker"));
    assert_eq!(work_off(&broker, &backend), numbers(0..30));
}

#[test]
fn the_group_ends_when_it_is_abandoned() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.abandoned_after_secs", 3));
    let mut ann = phone(&broker, "ann");
    busy_worker(&broker, &broker.superuser("backend"), &mut ann, 1).disconnect();
    eventually("the group ends", || broker.rest.group("workers").is_null().then_some(()));
    assert_eq!(code_for(&mut ann, TOPIC), NO_MATCHING_SUBSCRIBERS);
    let problem = broker.rest.wait_for_problem("discarded", "workers/chatsync").to_string();
    assert!(problem.contains("discarded 20 messages"), "{problem}");
}
