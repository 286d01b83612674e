//! `rabbitmq.compatible`: overlapping filters, and a second person on one device.

use ciqadamq_tests::rabbitmq::{login, start};
use ciqadamq_tests::{Connect, Version};

#[test]
fn overlapping_filters_deliver_one_copy() {
    let (broker, api) = start();
    api.create("device", ".*");
    for version in Version::COMMON {
        let clean = Connect { version, ..login("device", "phone") };
        for connect in [clean.clone(), clean.persistent(60)] {
            let mut phone = broker.connect(&connect).accepted().0;
            phone.subscribe(&["+/u1/#", "chat/u1/m", "end"]);
            api.publish("chat.u1.m", "once");
            api.publish("end", "");
            assert_eq!(phone.until("end", "").len(), 1, "{connect:?}");
        }
    }
}

#[test]
fn a_second_person_gets_an_empty_session_under_an_offline_client_id() {
    let (broker, api) = start();
    api.create("first", r"^chat\.u1\.");
    api.create("second", r"^chat\.u2\.");
    let connect = |user: &str| broker.connect(&login(user, "phone").persistent(60));
    let mut first = connect("first").accepted().0;
    first.subscribe(&["chat/u1/#"]);
    assert_eq!(connect("second").refused(), 0x87);
    first.disconnect();
    broker.rest.wait_offline("phone");
    api.publish("chat.u1.m", "queued");

    api.create("third", r"^chat\.u3\.");
    api.ok("PUT", "permissions/%2F/third", &serde_json::json!({"configure": "", "write": ".*", "read": ".*"}));
    assert_eq!(connect("third").refused(), 0x87);
    assert_eq!(broker.rest.metric("ciqadamq_session_store_owed", &[]), 1.0);

    let (mut second, connack) = connect("second").accepted();
    assert!(!connack.session_present);
    second.subscribe(&["chat/u2/#"]);
    api.publish("chat.u1.m", "later");
    api.publish("chat.u2.m", "own");
    assert_eq!(second.until("chat/u2/m", "own"), []);
}

#[test]
fn an_imported_user_shows_its_regexes() {
    let (broker, api) = start();
    api.create("device", r"^chat\.u1\.");
    let user = broker.rest.get("/api/v1/users/device").json();
    assert_eq!(user["permissions"]["topic_read"], r"^chat\.u1\.");
    let question = serde_json::json!({"username": "device", "action": "publish", "topic": "other"});
    assert_eq!(broker.rest.post("/api/v1/acl/check", &question).json()["permitted"]["publish"][0], "^updates$");
    let config = broker.config().display().to_string();
    let shown = String::from_utf8(broker.run(&["--config", &config, "users", "show", "device"]).stdout).unwrap();
    assert!(
        shown.lines().any(|line| line.starts_with("permissions.topic_write ") && line.ends_with(" ^updates$")),
        "{shown}"
    );
}
