//! What the management API's changes do to sessions, and what it refuses.

use std::thread;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, login, start, start_cluster};
use ciqadamq_tests::{Outcome, Version};
use serde_json::{Value, json};

const OWN: &str = r"^chat\.u1\.";

#[test]
fn only_a_possible_loss_of_read_access_or_a_new_password_closes_connections() {
    let (broker, api) = start();
    api.create("device", OWN);
    let mut phone = broker.connect(&login("device", "phone")).accepted().0;
    phone.subscribe(&["chat/u1/#"]);
    api.create("device", OWN);
    api.ok("POST", "definitions", &api.ok("GET", "definitions", &Value::Null));
    api.set_topics("device", "", &format!(r"{OWN}|^chat\.group7\."));
    phone.subscribe(&["chat/group7/#"]);
    api.publish("chat.u1.m", "kept");
    phone.expect("chat/u1/m", "kept");

    api.set_topics("device", "", OWN);
    phone.expect_closed();
    let mut phone = broker.connect(&login("device", "phone")).accepted().0;
    api.ok("PUT", "users/device", &json!({"password": "new", "tags": ""}));
    phone.expect_closed();
}

#[test]
fn a_changed_write_regex_applies_to_an_open_connection() {
    let (broker, api) = start();
    api.create("device", OWN);
    let mut phone = broker.connect(&login("device", "phone")).accepted().0;
    phone.publish_ok("updates", "allowed", 1);
    api.set_topics("device", "^status$", OWN);
    phone.publish_ok("status", "allowed", 1);
    assert_eq!(phone.publish(&Publish::new("updates", "refused", 1)), Outcome::Closed(Some(0x87)));
}

#[test]
fn deleting_a_topic_row_opens_no_topic() {
    let (broker, api) = start();
    api.set_topics(ADMIN, "", OWN);
    api.ok("DELETE", &format!("topic-permissions/%2F/{ADMIN}"), &Value::Null);
    let mut client = broker.connect(&login(ADMIN, "backend")).accepted().0;
    assert_eq!(client.try_subscribe(&[("#", 1), ("chat/u1/#", 1), ("fanout/#", 1)]), [0x87; 3]);
}

#[test]
fn a_closed_connection_publishes_its_will_and_keeps_its_session() {
    let (broker, api) = start();
    api.create("device", OWN);
    let (mut watcher, connect) = (broker.watch(), login("/:device", "phone").persistent(60));
    let mut phone = broker.connect(&connect.clone().will(Publish::new("updates", "gone", 1))).accepted().0;
    api.ok("DELETE", "connections/username/device", &Value::Null);
    phone.expect_closed();
    watcher.expect("updates", "gone");
    assert!(broker.connect(&connect).accepted().1.session_present);
}

#[test]
fn hashes_are_withheld_and_failed_logins_are_throttled() {
    let (broker, api) = start();
    assert_eq!(api.ok("GET", "users", &Value::Null)[0]["password_hash"], "d2l0aGhlbGQ=");
    assert!(!api.call("GET", "definitions", &Value::Null).text().contains('$'));
    api.ok("PUT", "users/second", &json!({"password": PASSWORD, "tags": "administrator"}));
    for password in (0..10).map(|n| format!("guess{n}")).chain([PASSWORD.into()]) {
        assert_eq!(api.send(Some(("second", &password)), "GET", "/api/whoami", "").status, 401);
    }
    broker.rest.change_user(ADMIN, &json!({"disabled": true}));
    assert_eq!(api.call("GET", "whoami", &Value::Null).status, 401);
    assert!(!broker.log().contains(PASSWORD));
}

#[test]
fn native_users_and_calls_outside_the_subset_are_refused() {
    let (broker, api) = start();
    let root = broker.superuser("root");
    assert_eq!(api.send(Some((&root.username, &root.password)), "GET", "/api/users", "").status, 401);
    assert_eq!(api.call("PUT", &format!("users/{}", root.username), &json!({"password": "x", "tags": ""})).status, 400);
    assert!(broker.client(&root, Version::V5, "root").ping());
    let response = api.call("GET", "shovels", &Value::Null);
    assert!(response.status == 404 && response.text().contains("does not implement"), "{}", response.text());
}

#[test]
fn any_of_three_nodes_provisions_for_the_others() {
    let (cluster, apis) = start_cluster();
    apis[0].create("device", OWN);
    // Concurrent changes of one user must not overwrite each other.
    thread::scope(|scope| {
        for (n, api) in apis.into_iter().enumerate() {
            let row = json!({"exchange": format!("other{n}"), "write": "", "read": ""});
            scope.spawn(move || api.ok("PUT", "topic-permissions/%2F/device", &row));
        }
    });
    assert_eq!(apis[1].ok("GET", "topic-permissions/%2F/device", &Value::Null).as_array().unwrap().len(), 4);
    let mut phone = cluster[2].connect(&login("device", "phone")).accepted().0;
    assert_eq!(phone.try_subscribe(&[("chat/u1/#", 1), ("fanout/#", 1)]), [1, 0x87]);
    assert_eq!(apis[2].ok("GET", "connections", &Value::Null)[0]["node"], "ciqadamq@node2");
    apis[2].publish("chat.u1.m", "hello");
    phone.expect("chat/u1/m", "hello");
    apis[0].ok("PUT", "user-limits/device/max-connections", &json!({"value": 1}));
    assert_eq!(cluster[3].connect(&login("device", "tablet")).refused(), 0x97);
    apis[0].ok("DELETE", "connections/username/device", &Value::Null);
    phone.expect_closed();
    let mut phone = cluster[3].connect(&login("/:device", "phone")).accepted().0;
    for api in apis {
        api.ok("GET", "health/checks/node-is-quorum-critical", &Value::Null);
    }
    apis[0].ok("DELETE", "users/device", &Value::Null);
    phone.expect_closed();
}

fn publish_status(api: Management, key: &str) -> u16 {
    let message = json!({"properties": {}, "routing_key": key, "payload": "", "payload_encoding": "string"});
    api.call("POST", "exchanges/%2F/amq.topic/publish", &message).status
}

#[test]
fn user_limits_apply_to_a_publish() {
    let (broker, api) = start();
    let _backend = broker.connect(&login(ADMIN, "backend")).accepted().0;
    for (limit, value, status) in
        [("connections", 0, 401), ("connections", 1, 401), ("connections", 2, 200), ("channels", 0, 401)]
    {
        api.ok("PUT", &format!("user-limits/{ADMIN}/max-{limit}"), &json!({"value": value}));
        assert_eq!(publish_status(api, "news"), status, "{limit} {value}");
    }
}

#[test]
fn a_publish_has_no_client_id_for_the_regex() {
    let (_broker, api) = start();
    api.set_topics(ADMIN, r"^state\.{client_id}$", "");
    assert_eq!(publish_status(api, "state.rabbitmq-management"), 400);
    assert_eq!(publish_status(api, "state.{client_id}"), 200);
}

#[test]
fn the_overview_of_other_users_needs_the_monitoring_tag() {
    let (broker, api) = start();
    let _backend = broker.connect(&login(ADMIN, "backend")).accepted().0;
    for (tag, sees_all) in [("management", false), ("monitoring", true)] {
        api.ok("PUT", &format!("users/{tag}"), &json!({"password": PASSWORD, "tags": tag}));
        let overview = api.send(Some((tag, PASSWORD)), "GET", "/api/overview", "").json();
        assert_eq!(overview["object_totals"]["connections"], u64::from(sees_all), "{tag}");
        assert_eq!(overview["listeners"] != json!([]), sees_all, "{tag}");
    }
}
