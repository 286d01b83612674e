//! MQTT clients without credentials, with `auth.anonymous_user`.

use ciqadamq_tests::auth_http::Service;
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::rabbitmq::{definitions, import};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Outcome, Version};
use serde_json::json;

fn options() -> BrokerOptions {
    BrokerOptions::new().set("auth.anonymous_user", "guest")
}

fn anonymous(client_id: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, client_id)
}

#[test]
fn anonymous_clients_have_the_acl_the_limits_and_the_end_of_their_user() {
    let mut broker = Broker::start(options().set("limits.sessions_per_user", 2).set("acl.on_deny", "drop"));
    assert_eq!(broker.connect(&anonymous("early")).refused(), 0x86);
    broker.create("guest", "public", false, false);
    let stored = anonymous("stored").persistent(600);
    broker.connect(&stored).accepted().0.subscribe(&["chat/public/#"]);
    broker.restart();
    assert_eq!(broker.rest.session("stored").unwrap()["username"], "guest");
    let mut watcher = broker.watch();
    watcher.publish("chat/public/m", "queued");
    watcher.seen();

    let _other = broker.client(&broker.user("ua"), Version::V5, "taken");
    assert_eq!(broker.connect(&anonymous("taken")).refused(), 0x87);
    assert_eq!(broker.connect(&anonymous("will").will(Publish::new("chat/ua/m", "", 1))).refused(), 0x87);
    let wrong = anonymous("wrong").login("guest", "wrong");
    for partial in [Connect { username: None, ..wrong.clone() }, Connect { password: None, ..wrong.clone() }, wrong] {
        assert_eq!(broker.connect(&partial).refused(), 0x86);
    }

    let (mut device, _) = broker.connect(&stored).accepted();
    device.expect("chat/public/m", "queued");
    assert!(!device.may_subscribe("chat/ua/#"));
    assert_eq!(device.publish(&Publish::new("chat/ua/m", "forged", 1)), Outcome::Acked(0x87));
    let (mut old, _) = broker.connect(&Connect::new(Version::V311, Link::Tcp, "old")).accepted();
    old.publish_ok("updates", "allowed", 1);
    assert_eq!(watcher.seen(), [("updates".into(), "allowed".into())]);
    assert_eq!(broker.connect(&anonymous("third")).refused(), 0x97);

    broker.rest.change_user("guest", &json!({"disabled": true}));
    assert_eq!(device.expect_closed(), Some(0x98));
    broker.rest.wait_gone("stored");
    assert_eq!(broker.connect(&stored).refused(), 0x87);
}

#[test]
fn neither_an_anonymous_client_nor_its_will_becomes_a_superuser() {
    // This mode checks a Will only when it is due.
    let broker = Broker::start(options().set("rabbitmq.compatible", true));
    let guest = broker.create("guest", "public", false, false);
    let mut watcher = broker.watch();
    let will = Publish::new("chat/ua/m", "forged", 1);
    let (mut online, _) = broker.connect(&anonymous("online").will(will.clone())).accepted();
    let offline = anonymous("offline").persistent(600).will(will.with(id::WILL_DELAY, Value::Int(600)));
    broker.connect(&offline).accepted().0.cut();
    broker.rest.wait_offline("offline");

    broker.rest.change_user("guest", &json!({"superuser": true}));
    assert_eq!(online.expect_closed(), Some(0x98));
    assert_eq!(broker.connect(&anonymous("online")).refused(), 0x86);
    // A clean start makes the delayed Will due, and waits for it.
    broker.client(&guest, Version::V5, "offline").subscribe(&["#"]);
    assert_eq!(watcher.seen(), []);
    assert!(broker.log().contains("auth.anonymous_user must name"));
}

#[test]
fn the_chain_decides_whose_permissions_an_imported_anonymous_user_has() {
    let service = Service::start();
    for (backends, expected) in [("internal,http", [1, 0x87]), ("http", [0x87, 1])] {
        let broker = Broker::start(options().set("auth_http.backends", backends).asking(&service));
        import(&broker, &definitions([("guest", "", "^stored")]), &[]);
        let (mut device, _) = broker.connect(&anonymous("device")).accepted();
        assert_eq!(device.try_subscribe(&[("stored/t", 1), ("guest/t", 1)]), expected);
    }
}
