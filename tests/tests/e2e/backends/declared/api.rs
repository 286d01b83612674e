//! Declaring, listing and deleting with the API and the command line.

use ciqadamq_tests::eventually;

use super::*;

const ADMINISTRATIVE_ACTION: u8 = 0x98;

#[test]
fn the_commands_adopt_list_and_delete_a_group() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[SHARED]);
    send(&mut broker.clean_client(&backend, "sender"), 0..3);
    let said = broker.cli("groups declare workers/chatsync --max-messages 100 --max-age-secs 600", 0);
    assert!(said.contains("declared workers/chatsync, at most 100 messages, for at most 600 s\n"), "{said}");
    let declaration = json!({"messages_max": 100, "age_max_secs": 600, "durable": true, "closed": false});
    assert_eq!(broker.rest.group("workers")["declaration"], declaration);
    assert_eq!(broker.rest.get(PATH).json()["losses"].as_array().unwrap().len(), 2);

    assert_eq!(
        broker.rest.put(PATH, &json!({"messages_max": null, "age_max_secs": 5000})).json()["messages_max"],
        Value::Null
    );
    assert_eq!(broker.rest.call("PUT", PATH, None).status, 200);
    assert_eq!(broker.rest.get(PATH).json()["losses"], json!([]));
    assert!(broker.cli("groups list", 0).ends_with("workers  chatsync  1        0       3        yes\n"));
    assert_eq!(broker.rest.get("/api/v1/queues").json()["queues"], json!([]));
    assert!(!broker.cli("sessions kick worker", 0).contains("has ended"));

    let mut worker = broker.resume_session(&backend, "worker");
    worker.auto_ack = false;
    worker.subscribe(&[SHARED]);
    assert!(broker.cli("groups delete workers/chatsync", 0).contains("discarded 3 messages"));
    assert_eq!(worker.expect_closed(), Some(ADMINISTRATIVE_ACTION));
    assert_eq!(broker.rest.wait_offline("worker")["subscriptions"], 0);
    assert_eq!((broker.rest.group("workers"), broker.rest.delete(PATH).status), (Value::Null, 404));
    let log = broker.log();
    let audited = |action| log.lines().filter(|line| line.contains("group_changed") && line.contains(action)).count();
    assert_eq!((audited("declare"), audited("delete")), (3, 1));
}

#[test]
fn a_new_limit_says_what_it_deletes() {
    let broker = Broker::start_default();
    declare(&broker);
    send(&mut broker.clean_client(&broker.superuser("backend"), "sender"), 0..1000);
    let command = "groups declare workers/chatsync --max-messages 100 --max-age-secs 600";
    let said = broker.cli(command, 0);
    let parts = ["deletes the oldest 900 messages", "deletes 100 messages in 600 s", "and discarded 900 messages"];
    assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    eventually("the group is short", || (broker.rest.group("workers")["backlog"] == 100).then_some(()));
    assert_eq!(broker.cli(command, 0), "declared workers/chatsync, at most 100 messages, for at most 600 s\n");

    let effect = |limits: Value| {
        let declared = broker.rest.put(PATH, &limits).json();
        ["discarded", "expiring"].map(|field| declared[field].as_u64().unwrap())
    };
    assert_eq!(effect(json!({"age_max_secs": 700})), [0, 0]);
    assert_eq!(effect(json!({"messages_max": 60, "age_max_secs": 300})), [40, 60]);
    let is_audited = |line: &str| line.contains("group_changed") && line.contains("count=900");
    eventually("the audit has the count", || broker.log().lines().any(is_audited).then_some(()));
}

#[test]
fn a_bad_declaration_names_its_field_and_creates_nothing() {
    let broker = Broker::start_default();
    for (group, limits, field) in [
        ("workers", json!({}), "group"),
        ("workers%2F", json!({}), "group"),
        ("%2Fchatsync", json!({}), "group"),
        ("kafka%2Barchive%2Fchatsync", json!({}), "group"),
        ("workers%2Fa%2F%23%2Fb", json!({}), "group"),
        ("workers%2F$share%2Fg%2Fa", json!({}), "group"),
        ("workers%2Fchatsync", json!({"messages_max": 0}), "messages_max"),
        ("workers%2Fchatsync", json!({"age_max_secs": "day"}), "age_max_secs"),
        ("workers%2Fchatsync", json!({"length": 5}), "length"),
    ] {
        let response = broker.rest.put(&format!("/api/v1/groups/{group}"), &limits);
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(field)), "{group} {limits}");
    }
    assert_eq!(broker.rest.get("/api/v1/groups").json()["groups"], json!([]));
}

#[test]
fn the_commands_warn_before_a_change_of_a_user_ends_an_undeclared_group() {
    let broker = Broker::start_default();
    let (backend, other) = (broker.superuser("backend"), broker.superuser("other"));
    declare(&broker);
    broker.leave_session(&backend, "worker", &[SHARED, "$share/lone/chatsync", "$share/joint/chatsync"]);
    broker.leave_session(&other, "colleague", &["$share/joint/chatsync"]);
    let mut tab = broker.clean_client(&backend, "tab");
    send(&mut tab, 0..2);
    tab.subscribe(&["$share/brief/updates"]);
    let name = &backend.username;
    let ending = |query: &str| {
        let groups = broker.rest.get(&format!("/api/v1/users/{name}/groups{query}")).json()["groups"].take();
        groups.as_array().unwrap().iter().map(|group| group["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(ending(""), ["lone", "brief"]);
    assert_eq!(ending("?keep_sessions=true"), ["brief"]);

    assert!(!broker.cli(&format!("users set {name} --superuser true --admin false"), 0).contains("warning"));
    let said = broker.cli(&format!("users set {name} --disabled true"), 0);
    assert!(said.contains("ends the group lone/chatsync and discards its 2 messages"), "{said}");
    assert!(!said.contains("workers") && !said.contains("joint"), "{said}");
    broker.rest.wait_gone("worker");
    let said = broker.cli(&format!("users delete {}", other.username), 0);
    assert!(said.contains("deleting the user ends the group joint/chatsync"), "{said}");
}
