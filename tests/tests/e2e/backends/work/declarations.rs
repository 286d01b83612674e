//! A group becomes a work queue and a plain group again, with the API and the command line.

use super::*;

#[test]
fn a_declaration_without_the_field_keeps_the_work_queue() {
    let broker = Broker::start_default();
    let created = broker.rest.put(PATH, &json!({"work": {}}));
    let defaults = json!({"ordered": true, "ack_wait_secs": 60, "park_after_secs": 3600, "failing": 0, "parked": 0});
    assert_eq!((created.status, &created.json()["work"]), (201, &defaults));

    let command = format!("groups declare {GROUP}");
    broker.cli(&format!("{command} --work --unordered --ack-wait-secs 70 --park-after-secs 80"), 0);
    let chosen = json!({"ordered": false, "ack_wait_secs": 70, "park_after_secs": 80, "failing": 0, "parked": 0});
    for body in [json!({}), json!({"work": null}), json!({"messages_max": 100})] {
        assert_eq!(broker.rest.put(PATH, &body).json()["work"], chosen, "{body}");
    }
    assert!(broker.cli(&command, 0).contains("unordered work queue"));
    assert!(broker.cli("groups list", 0).contains("unordered work queue"));
    assert_eq!(broker.rest.get(PATH).json()["work"], chosen);

    // One success opens the window for two messages of this sender.
    send(&mut broker.clean_client(&broker.user("ann"), "phone"), 0..5);
    let mut worker = join(broker.clean_client(&broker.superuser("backend"), "worker"));
    respond(&mut worker, "0", 0);
    assert_eq!(worker.texts_until(TOPIC, "2"), ["1"]);
    assert_eq!(broker.rest.group("workers")["backlog"], 2);

    broker.cli(&format!("{command} --no-work"), 0);
    assert_eq!(worker.texts_until(TOPIC, "4"), ["3"]);
    assert_eq!(broker.rest.group("workers").get("work"), None);
}

#[test]
fn existing_members_get_qos_1_or_nothing() {
    // From version 10 on, the declaration removes a member at QoS 0.
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 9));
    let backend = broker.superuser("backend");
    let [mut at_qos_0, mut at_qos_2] = [0, 2].map(|qos| {
        let mut member = broker.resume_session(&backend, &format!("qos{qos}"));
        assert_eq!(member.try_subscribe(&[(SHARED, qos)]), [qos]);
        member
    });
    declare(&broker, &json!(true));
    let mut phone = broker.clean_client(&broker.user("ann"), "phone");
    for text in numbers(0..4) {
        phone.publish_ok(TOPIC, &text, 2);
        assert_eq!(at_qos_2.expect(TOPIC, &text).qos, 1);
    }
    assert_eq!(at_qos_0.pending(), []);
    let problem = broker.rest.wait_for_problem("qos_0_member", GROUP);
    assert!(problem.to_string().contains("A work queue gives it no message"), "{problem}");
}

#[test]
fn a_bad_request_names_its_field_and_creates_nothing() {
    let broker = Broker::start_default();
    for (work, field) in [
        (json!("yes"), "work"),
        (json!({"ordered": 1}), "work.ordered"),
        (json!({"ack_wait_secs": 0}), "work.ack_wait_secs"),
        (json!({"park_after_secs": 1_u64 << 32}), "work.park_after_secs"),
        (json!({"attempts": 3}), "work.attempts"),
    ] {
        let response = broker.rest.put(PATH, &json!({"work": work}));
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(field)), "{work}");
    }
    assert!(broker.cli(&format!("groups declare {GROUP} --unordered"), 2).contains("--work"));
    assert_eq!(broker.rest.group("workers"), Value::Null);

    declare(&broker, &json!(false));
    assert!(broker.cli(&format!("groups parked {GROUP}"), 1).contains("no such work queue"));
    declare(&broker, &json!(true));
    for (method, rest, field) in
        [("GET", "?state=lost", "state"), ("DELETE", "?id=", "id"), ("POST", "/retry?id=first", "id")]
    {
        let response = broker.rest.call(method, &format!("{PATH}/failed{rest}"), None);
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(field)), "{rest}");
    }
    assert_eq!(broker.rest.delete(&format!("{PATH}/failed?id=7")).status, 404);
}

#[test]
fn the_backlog_of_a_plain_group_joins_the_lanes_of_its_senders() {
    let broker = Broker::start_default();
    // With a length, no message counts against a quota, so the broker must read who has sent it.
    assert_eq!(broker.rest.put(PATH, &json!({"messages_max": 10_000})).status, 201);
    let ann = broker.user("ann");
    let mut gone = broker.clean_client(&ann, "gone");
    gone.publish_ok(TOPIC, "old", 1);
    gone.disconnect();
    broker.rest.wait_gone("gone");
    let mut other = broker.clean_client(&broker.user("bob"), "other");
    other.publish_ok(TOPIC, "other old", 1);
    declare(&broker, &json!(true));

    let backend = broker.superuser("backend");
    let mut holders = ["first", "second"].map(|client_id| {
        let mut holder = join(broker.clean_client(&backend, client_id));
        (holder.message().text(), holder)
    });
    holders.sort_by_key(|(text, _)| text.clone());
    broker.clean_client(&ann, "phone").publish_ok(TOPIC, "new", 1);
    other.publish_ok(TOPIC, "other new", 1);
    broker.clean_client(&broker.user("eve"), "third").publish_ok(TOPIC, "free", 1);
    let mut worker = join(broker.clean_client(&backend, "worker"));
    respond(&mut worker, "free", 0);
    for ((_, holder), texts) in holders.into_iter().zip([["old", "new"], ["other old", "other new"]]) {
        holder.disconnect();
        texts.iter().for_each(|text| respond(&mut worker, text, 0));
    }
}
