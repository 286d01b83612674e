//! Workers crash, hang and fail. The recipient still gets each sender's messages once and in order.

use std::collections::BTreeSet;
use std::fs;

use super::*;

const SENDERS: [&str; 3] = ["ann", "cy", "dee"];

#[test]
fn paho_crash_on_broken_json_stops_only_its_sender() {
    crash_on_broken_json_stops_only_its_sender(Library::Paho);
}

#[test]
fn mqtt_js_crash_on_broken_json_stops_only_its_sender() {
    crash_on_broken_json_stops_only_its_sender(Library::MqttJs);
}

#[test]
fn paho_workers_keep_each_senders_order() {
    workers_keep_each_senders_order(Library::Paho);
}

#[test]
fn mqtt_js_workers_keep_each_senders_order() {
    workers_keep_each_senders_order(Library::MqttJs);
}

#[test]
fn paho_added_worker_shares_a_backlog_under_hash_topic() {
    added_worker_shares_a_backlog_under_hash_topic(Library::Paho);
}

#[test]
fn mqtt_js_added_worker_shares_a_backlog_under_hash_topic() {
    added_worker_shares_a_backlog_under_hash_topic(Library::MqttJs);
}

#[test]
fn paho_hung_worker_loses_its_messages_to_another() {
    hung_worker_loses_its_messages_to_another(Library::Paho);
}

#[test]
fn mqtt_js_hung_worker_loses_its_messages_to_another() {
    hung_worker_loses_its_messages_to_another(Library::MqttJs);
}

#[test]
fn paho_worker_is_refused_at_qos_0_and_loses_nothing_at_qos_2() {
    worker_is_refused_at_qos_0_and_loses_nothing_at_qos_2(Library::Paho);
}

#[test]
fn mqtt_js_worker_is_refused_at_qos_0_and_loses_nothing_at_qos_2() {
    worker_is_refused_at_qos_0_and_loses_nothing_at_qos_2(Library::MqttJs);
}

/// paho cannot send a failure code.
#[test]
fn mqtt_js_failure_codes_during_an_outage_lose_nothing() {
    let site = Site::start(Library::MqttJs);
    let inbox = open_inbox(&site);
    let outage = site.broker.dir().join("database-down");
    fs::write(&outage, "").unwrap();
    let _worker = site.worker(&[]);
    let _phones = SENDERS.map(|userid| site.send(userid, 10));
    for failing in wait_for_failed(&site.broker, "failing", SENDERS.len()) {
        assert_eq!(failing["detail"], "the worker responded with 0x80");
    }
    fs::remove_file(outage).unwrap();
    expect_letters(inbox, &SENDERS, 10);
    wait_for_failed(&site.broker, "failing", 0);
}

fn crash_on_broken_json_stops_only_its_sender(library: Library) {
    const LETTERS: usize = 30;
    let site = Site::start(library);
    let inbox = open_inbox(&site);
    site.send("eve", 0).publish_burst(["{", r#"["eve",0]"#].map(|text| Publish::new(TOPIC, text, 1)));
    site.send("ann", LETTERS);

    let mut forwarded = BTreeSet::new();
    let mut crashes = 0;
    let mut worker = site.worker(&[]);
    // `status` names a message after its second failure.
    while forwarded.len() < LETTERS || crashes < 2 {
        let line = worker.line();
        if line == "crashed" {
            crashes += 1;
            assert!(crashes < 5, "the worker has forwarded only {forwarded:?}");
            worker = site.worker(&[]);
        } else {
            forwarded.insert(line);
        }
    }
    expect_letters(inbox, &["ann"], LETTERS);
    let problem = site.broker.rest.wait_for_problem("failing_messages", GROUP);
    assert!(problem["cause"].as_str().unwrap().contains("from eve"), "{problem}");
    assert!(problem["remedy"].as_str().unwrap().starts_with("Read the workers' logs"), "{problem}");
}

fn workers_keep_each_senders_order(library: Library) {
    let site = Site::start(library);
    let inbox = open_inbox(&site);
    let workers = [site.worker(&[]), site.worker(&[])];
    let _phones = SENDERS.map(|userid| site.send(userid, 30));
    expect_letters(inbox, &SENDERS, 30);
    for mut worker in workers {
        assert!(worker.line().starts_with('['));
    }
}

fn added_worker_shares_a_backlog_under_hash_topic(library: Library) {
    let options = BrokerOptions::new().set("limits.input_messages_per_user", 10);
    let site =
        Site::on(Broker::start_with_plugin(options, "rmqtt-shared-subscription", "strategy = 'hash_topic'"), library);
    let inbox = open_inbox(&site);
    let mut first = site.worker(&[("HANG_AT", "1")]);
    let [_, _, mut phone] = SENDERS.map(|userid| site.send(userid, 10));
    assert_eq!(first.line(), r#"["ann",0]"#);
    assert_eq!(phone.publish(&Publish::new(TOPIC, "over the quota", 1)), Outcome::Acked(QUOTA_EXCEEDED));

    let mut added = site.worker(&[]);
    let shared: BTreeSet<_> = (0..20).map(|_| added.line()).collect();
    assert_eq!(shared, ["cy", "dee"].iter().flat_map(|userid| letters(userid, 0..10)).collect());
    drop(first);
    expect_letters(inbox, &SENDERS, 10);
}

fn hung_worker_loses_its_messages_to_another(library: Library) {
    let site = Site::start(library);
    let inbox = open_inbox(&site);
    let mut hung = site.worker(&[("HANG_AT", "1")]);
    let _phones = SENDERS.map(|userid| site.send(userid, 10));
    assert_eq!(hung.line(), r#"["ann",0]"#);

    // Only the hung worker gets the short time, so a slow machine cannot make the other overdue.
    declare(&site.broker, &json!({"ack_wait_secs": 1}));
    assert_eq!(wait_for_failed(&site.broker, "failing", 1)[0]["reason"], "timeout");
    declare(&site.broker, &json!({}));
    let _healthy = site.worker(&[]);
    expect_letters(inbox, &SENDERS, 10);
}

fn worker_is_refused_at_qos_0_and_loses_nothing_at_qos_2(library: Library) {
    let site = Site::start(library);
    let inbox = open_inbox(&site);
    let mut refused = Script::start(site.program("worker", &site.backend).env("QOS", "0"));
    assert_eq!(refused.line(), format!("granted {UNSPECIFIED_ERROR}"));
    let _phones = SENDERS.map(|userid| site.send(userid, 10));
    let problem = site.broker.rest.wait_for_problem("qos_0_member", GROUP);
    assert!(problem.to_string().contains("which asked for QoS 0"), "{problem}");
    drop(refused);

    let mut killed = site.worker(&[("QOS", "2"), ("HANG_AT", "5")]);
    assert!((0..5).all(|_| killed.line().starts_with('[')));
    drop(killed);
    let _next = site.worker(&[("QOS", "2")]);
    expect_letters(inbox, &SENDERS, 10);
}

fn open_inbox(site: &Site) -> Client {
    let mut device = site.broker.resume_session(&site.bob, "phone");
    assert_eq!(device.try_subscribe(&[(INBOX, 2)]), [2]);
    device
}

#[track_caller]
fn expect_letters(mut inbox: Client, senders: &[&str], each: usize) {
    let arrived: Vec<_> = (0..senders.len() * each).map(|_| inbox.message().text()).collect();
    for userid in senders {
        let of_sender: Vec<_> = arrived.iter().filter(|text| text.contains(userid)).cloned().collect();
        assert_eq!(of_sender, letters(userid, 0..each));
    }
}
