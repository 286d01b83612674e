//! An operator sees, retries, deletes and restores failing and parked messages.

use ciqadamq_tests::mqtt::id;

use super::*;

const PACKET_BYTES_MAX: u32 = 300;

#[test]
fn a_failing_message_holds_its_lane_until_an_operator_deletes_it() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let mut worker = join(broker.clean_client(&broker.superuser("backend"), "worker"));
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..2);
    respond(&mut worker, "0", UNSPECIFIED_ERROR);
    respond(&mut worker, "0", QUOTA_EXCEEDED);

    broker.rest.wait_for_problem("failing_messages", GROUP);
    wait_for_gauge(&broker, "failing", 1.0);
    expect_output(&broker, "status", 1, &["failing_messages", "from ann has failed 2 times", "0x97"]);
    expect_output(&broker, "status", 1, &[&format!("`ciqadamq groups failing {GROUP}`")]);
    expect_output(&broker, &format!("groups failing {GROUP}"), 0, &["ann", "0x97"]);
    let list = broker.rest.get(&format!("{PATH}/failed?state=failing")).json();
    let failing = &list["messages"][0];
    assert_eq!(json!([failing["sender"], failing["reason"], failing["failures"]]), json!(["ann", "failure_code", 2]));
    assert_eq!(failing["message"]["payload"], Value::Null);
    assert_eq!(broker.rest.delete(&format!("{PATH}/failed")).json(), json!({"purged": 0}));

    expect_output(&broker, &format!("groups failing {GROUP} --retry"), 0, &["retrying 1 message"]);
    expect_output(&broker, &format!("groups failing {GROUP} --delete --id {}", failing["id"]), 0, &["deleted 1"]);
    respond(&mut worker, "0", UNSPECIFIED_ERROR);
    respond(&mut worker, "1", 0);
    wait_for_gauge(&broker, "failing", 0.0);
    let is_audited = |line: &str| line.contains("group_changed") && line.contains("delete_messages");
    eventually("the audit has the deletion", || broker.log().lines().any(is_audited).then_some(()));
}

#[test]
fn a_message_at_qos_0_is_retried_in_its_senders_order() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let mut worker = join(broker.clean_client(&broker.superuser("backend"), "worker"));
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    for text in ["0", "1"] {
        phone.publish_ok(TOPIC, text, 0);
    }
    for (text, code) in [("0", UNSPECIFIED_ERROR), ("0", 0), ("1", 0)] {
        respond(&mut worker, text, code);
    }
}

#[test]
fn messages_that_are_too_large_are_parked_and_can_be_retried_or_deleted() {
    let broker = Broker::start_default();
    let backend = park_one_of_each(&broker, &["ann", "cy", "dee", "eve"]);
    let parked = wait_for_failed(&broker, "parked", 4);
    assert!(parked.iter().all(|message| message["reason"] == "too_large"), "{parked:?}");
    let page = broker.rest.get(&format!("{PATH}/failed?after=1&limit=1")).json();
    assert_eq!(json!([page["messages"][0]["sender"], page["total"], page["next"]]), json!(["cy", 4, "2"]));
    wait_for_gauge(&broker, "parked", 4.0);
    broker.rest.wait_for_problem("parked_messages", GROUP);
    expect_output(&broker, "status", 1, &["has parked 4 messages", "Maximum Packet Size"]);

    let command = format!("groups parked {GROUP}");
    expect_output(&broker, &format!("{command} --payloads"), 0, &["annannann", "eveeveeve"]);
    let mut worker = join(broker.clean_client(&backend, "repaired"));
    expect_output(&broker, &format!("{command} --retry --id {}", parked[1]["id"]), 0, &["retrying 1 message"]);
    respond(&mut worker, &large("cy"), 0);
    expect_output(&broker, &format!("{command} --delete --id {}", parked[0]["id"]), 0, &["deleted 1 message"]);
    expect_output(&broker, &format!("{command} --retry"), 0, &["retrying 2 messages"]);
    respond(&mut worker, &large("dee"), 0);
    respond(&mut worker, &large("eve"), UNSPECIFIED_ERROR);
    assert_eq!(wait_for_failed(&broker, "parked", 1)[0]["reason"], "failure_code");
    expect_output(&broker, &format!("{command} --delete --yes"), 0, &["deleted 1 message"]);
    assert_eq!(broker.rest.group("workers")["backlog"], 0);
}

#[test]
fn a_crash_and_a_restore_keep_parked_and_failing_messages_and_their_lanes() {
    let mut old = Broker::start_default();
    let backend = park_one_of_each(&old, &["eve"]);
    declare(&old, &json!({"park_after_secs": 900}));
    send(&mut old.clean_client(&old.user("ann"), "phone"), 0..2);
    join(old.clean_client(&backend, "crashing")).expect(TOPIC, "0");
    let failing = wait_for_failed(&old, "failing", 1);
    assert_eq!(failing[0]["reason"], "disconnected");
    send(&mut old.clean_client(&old.user("cy"), "tablet"), 2..3);
    let parked = wait_for_failed(&old, "parked", 1);
    old.kill9();
    old.start_again();
    assert_eq!(wait_for_failed(&old, "failing", 1), failing);

    let new = restored_copy(&old, BrokerOptions::new());
    assert!(std::fs::read(new.dir().join("saved")).unwrap().starts_with(b"ciqadamq backup\n\x07"));
    assert_eq!(new.rest.group("workers")["work"]["park_after_secs"], 900);
    let restored = wait_for_failed(&new, "parked", 1);
    for field in ["sender", "reason", "failures", "first_failed_at"] {
        assert_eq!(restored[0][field], parked[0][field], "{field}");
    }
    let mut first = join(new.clean_client(&backend, "first"));
    let mut second = join(new.clean_client(&backend, "second"));
    second.expect(TOPIC, "2");
    respond(&mut first, "0", 0);
    respond(&mut first, "1", 0);
    declare(&new, &json!(false));
    second.disconnect();
    first.until(TOPIC, &large("eve"));
}

#[test]
fn a_restart_a_crash_of_the_node_and_a_kick_are_no_failures() {
    let mut broker = Broker::start_default();
    declare(&broker, &json!({}));
    let backend = broker.superuser("backend");
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..2);
    let hold = |broker: &Broker| {
        let mut worker = join(broker.resume_session(&backend, "worker"));
        worker.expect(TOPIC, "0");
        assert_eq!(broker.rest.group("workers")["work"]["failing"], 0);
        worker
    };
    let _stopped = hold(&broker);
    broker.restart();
    let _crashed = hold(&broker);
    broker.kill9();
    broker.start_again();
    let _kicked = hold(&broker);
    broker.cli("sessions kick worker", 0);
    hold(&broker).cut();
    assert_eq!(wait_for_failed(&broker, "failing", 1)[0]["failures"], 1);
}

fn large(userid: &str) -> String {
    userid.repeat(PACKET_BYTES_MAX as usize)
}

/// Each user sends a message that is too large for the worker, and one that waits behind it. Returns the backend.
fn park_one_of_each(broker: &Broker, userids: &[&str]) -> Account {
    declare(broker, &json!({"park_after_secs": 1}));
    let backend = broker.superuser("backend");
    let mut login = backend.connect(Version::V5, "small");
    login.properties = login.properties.int(id::MAXIMUM_PACKET_SIZE, PACKET_BYTES_MAX);
    let mut worker = join(broker.connect(&login).accepted().0);
    for userid in userids {
        let messages = [Publish::new(TOPIC, large(userid), 1), Publish::new(TOPIC, "behind", 1)];
        broker.clean_client(&broker.user(userid), userid).publish_burst(messages);
    }
    for _ in userids {
        respond(&mut worker, "behind", 0);
    }
    worker.disconnect();
    broker.rest.wait_gone("small");
    backend
}

#[track_caller]
fn wait_for_gauge(broker: &Broker, state: &str, count: f64) {
    let name = format!("ciqadamq_backend_queue_{state}");
    eventually(&format!("{name} is {count}"), || (broker.rest.metric(&name, &[GROUP]) == count).then_some(()));
}

#[track_caller]
pub fn expect_output(broker: &Broker, command: &str, code: i32, parts: &[&str]) {
    let said = broker.cli(command, code);
    assert!(parts.iter().all(|part| said.contains(part)), "{command}: {said}");
}
