//! An operator lists, resumes and empties the lanes of a work queue.

use super::failures::expect_output;
use super::*;

fn lanes(node: &Broker, query: &str) -> Value {
    node.rest.get(&format!("{PATH}/lanes{query}")).json()["lanes"].take()
}

fn indicator() -> Publish {
    Publish::new(TOPIC, "typing", 0).expiring(2)
}

/// Ann's typing indicators crash the worker and expire, until her lane is empty and waits for about a minute or more.
fn crash_on_indicators(broker: &Broker, backend: &Account, phone: &mut Client) {
    for _ in 0..4 {
        broker.cli(&format!("groups lanes {GROUP} --resume"), 0);
        let mut worker = join(broker.clean_client(backend, "worker"));
        phone.send_publish(&indicator());
        worker.expect(TOPIC, "typing");
        worker.cut();
        broker.rest.wait_gone("worker");
        eventually("the indicator has expired", || (broker.rest.group("workers")["backlog"] == 0).then_some(()));
    }
}

#[test]
fn a_lane_whose_failing_messages_have_expired_is_listed_and_lets_a_text_pass() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let backend = broker.superuser("backend");
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    crash_on_indicators(&broker, &backend, &mut phone);
    let [lane] = &lanes(&broker, "").as_array().unwrap().clone()[..] else { panic!("one lane must wait") };
    assert!(lane["sender"] == "ann" && lane["retry_at"].is_i64(), "{lane}");
    expect_output(&broker, &format!("groups lanes {GROUP}"), 0, &[lane["id"].as_str().unwrap(), "ann"]);

    let mut worker = join(broker.clean_client(&backend, "worker"));
    phone.send_publish(&indicator());
    send(&mut phone, 0..1);
    respond(&mut worker, "0", 0);
    eventually("no lane waits", || (lanes(&broker, "") == json!([])).then_some(()));
}

#[test]
fn status_names_a_sender_who_waits_for_expired_messages_and_its_remedy_works() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let backend = broker.superuser("backend");
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    crash_on_indicators(&broker, &backend, &mut phone);
    let mut worker = join(broker.clean_client(&backend, "worker"));
    phone.publish(&Publish::new(TOPIC, "brief", 1).expiring(30));
    let command = format!("groups lanes {GROUP}");
    expect_output(&broker, "status", 1, &["1 message from ann must wait", &format!("`ciqadamq {command}`")]);
    expect_output(&broker, &format!("{command} --resume --sender ann"), 0, &["resumed 1 lane"]);
    respond(&mut worker, "brief", 0);
}

#[test]
fn a_ban_and_an_erasure_name_the_command_that_deletes_the_persons_messages() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let backend = broker.superuser("backend");
    send(&mut broker.clean_client(&broker.user("eve"), "eve"), 0..1000);
    send(&mut broker.clean_client(&broker.user("eve2"), "eve2"), 0..2);
    let mut crashing = join(broker.clean_client(&backend, "worker"));
    crashing.expect(TOPIC, "0");
    crashing.cut();
    wait_for_failed(&broker, "failing", 1);
    send(&mut broker.clean_client(&broker.user("ann"), "ann"), 5..6);

    for (change, userid, count) in [("ban", "eve", "1000 messages"), ("erase", "eve2", "2 messages")] {
        let said = broker.cli(&format!("userids {change} {userid}"), 0);
        assert!(said.contains(&format!("still has {count} from {userid}")), "{said}");
        let command = said.split('`').nth(1).and_then(|command| command.strip_prefix("ciqadamq ")).unwrap();
        expect_output(&broker, command, 0, &[&format!("deleted {count}")]);
        assert_eq!(broker.rest.get(&format!("/api/v1/userids/{userid}")).json()["warnings"], Value::Null);
    }
    respond(&mut join(broker.clean_client(&backend, "worker")), "5", 0);
    assert_eq!(broker.rest.group("workers")["backlog"], 0);
    let is_audited =
        |line: &str| line.contains("group_changed") && line.contains("empty_lane") && line.contains("eve2");
    eventually("the audit has the deletion", || broker.log().lines().any(is_audited).then_some(()));
}

#[test]
fn the_lane_of_a_topic_is_named_by_its_id_and_pages_follow_each_other() {
    let broker = Broker::start_default();
    declare(&broker, &json!({}));
    let backend = broker.superuser("backend");
    let mut worker = join(broker.clean_client(&backend, "worker"));
    for (account, name) in [(backend, "backend"), (broker.user("ann"), "ann")] {
        broker.clean_client(&account, name).publish_ok(TOPIC, name, 1);
        let message = std::iter::repeat_with(|| worker.message()).find(|message| message.text() == name).unwrap();
        respond_to(&mut worker, &message, UNSPECIFIED_ERROR);
        worker.disconnect();
        worker = join(broker.clean_client(&broker.superuser(&format!("after-{name}")), "worker"));
    }
    worker.disconnect();
    wait_for_failed(&broker, "failing", 2);

    let first = broker.rest.get(&format!("{PATH}/lanes?limit=1")).json();
    let second = broker.rest.get(&format!("{PATH}/lanes?after={}", first["next"].as_str().unwrap())).json();
    assert_eq!((second["lanes"].as_array().unwrap().len(), &second["next"]), (1, &Value::Null));
    let both = [&first["lanes"][0], &second["lanes"][0]];
    let of_topic = both.into_iter().find(|lane| lane["sender"].is_null()).unwrap();
    assert_eq!(of_topic["topic"], TOPIC);
    let deleted = broker.rest.delete(&format!("{PATH}/lanes?id={}", of_topic["id"].as_str().unwrap()));
    assert_eq!(deleted.json(), json!({"purged": 1}));
    assert_eq!(lanes(&broker, "?sender=ann")[0]["messages"], 1);
    assert_eq!(lanes(&broker, "?sender=nobody"), json!([]));
}

#[test]
fn a_request_that_names_no_lane_or_needs_version_9_deletes_nothing() {
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 8));
    eventually("version 8 starts", || (broker.rest.put(PATH, &json!({"work": {}})).status == 201).then_some(()));
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..2);
    for query in ["", "?sender=", "?id=ann", "?sender=ann&id=00000000000000ff"] {
        assert_eq!(broker.rest.delete(&format!("{PATH}/lanes{query}")).status, 400, "{query}");
    }
    let refused = broker.rest.delete(&format!("{PATH}/lanes?sender=ann"));
    assert!(refused.status == 503 && refused.text().contains("cluster version 9"), "{}", refused.text());
    assert_eq!(broker.rest.get("/api/v1/groups/other%2Fchatsync/lanes").status, 404);
    assert_eq!(lanes(&broker, "?sender=ann")[0]["messages"], 2);
}
