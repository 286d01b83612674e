//! Who may connect, and how service users and built-in users are kept apart.

use ciqadamq_tests::auth_http::Response;
use ciqadamq_tests::rabbitmq::compatible;
use ciqadamq_tests::{BrokerOptions, Connect, Version};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{Site, login, persistent};

#[test]
fn the_service_decides_on_the_password_and_the_virtual_host() {
    let site = Site::start(BrokerOptions::new());
    site.connect(&login("Zoë Lee/1@example.com", "phone")).disconnect();
    assert_eq!(site.refusal(&login("ann", "phone").login("ann", "wrong")), 0x86);
    site.service.respond(|_| Some(Response::With(403, "allow".into())));
    assert_eq!(site.refusal(&login("ann", "phone")), 0x86);
    site.service.respond(|request| (request.path == "vhost").then(|| Response::With(201, "DENY".into())));
    assert_eq!(site.refusal(&login("ann", "phone")), 0x87);
    assert_eq!(site.broker.rest.metric("ciqadamq_auth_http_requests_total", &["user", "deny"]), 2.0);

    site.service.allow_all();
    site.service.take_requests();
    for impossible in [
        login("ann", "phone").login("ann", ""),
        login("ann", "phone").login("ann", "x".repeat(40_000)),
        login("a\nb", "phone"),
        login(&"a".repeat(257), "phone"),
    ] {
        assert_eq!(site.refusal(&impossible), 0x86);
    }
    assert!(site.service.take_requests().is_empty());
}

#[test]
fn the_service_is_never_asked_about_a_built_in_user() {
    let site = Site::start(compatible());
    let root = site.broker.superuser("root");
    let disabled = site.broker.user("ub");
    site.broker.rest.change_user(&disabled.username, &json!({"disabled": true}));
    site.service.allow_all();
    for name in [&root.username, &format!("/:{}", root.username), &disabled.username] {
        assert_eq!(site.refusal(&login(name, "phone")), 0x86, "{name}");
    }
    assert_eq!(site.refusal(&login("other-vhost:ann", "phone")), 0x87);
    let mut backend = site.broker.client(&root, Version::V5, "backend");
    backend.subscribe(&["a"]);
    backend.publish_ok("b", "", 1);
    assert!(site.service.take_requests().is_empty());
}

#[test]
fn a_service_user_cannot_take_the_session_of_a_built_in_user() {
    for options in [BrokerOptions::new(), compatible()] {
        let site = Site::start(options);
        site.service.allow_all();
        let owner = site.broker.user("ua").connect(Version::V5, "phone").persistent(600);
        let mut phone = site.connect(&owner);
        phone.subscribe(&["chat/ua/#"]);
        // The name is the owner's userid.
        assert_eq!(site.refusal(&login("ua", "phone")), 0x87);
        phone.disconnect();
        site.broker.rest.wait_offline("phone");
        site.broker.watch().publish("chat/ua/x", "private");
        assert_eq!(site.refusal(&persistent("ua", "phone")), 0x87);
        site.connect(&owner).expect("chat/ua/x", "private");
    }
}

#[test]
fn a_new_built_in_user_ends_the_sessions_of_its_name_and_inherits_nothing() {
    let site = Site::start(BrokerOptions::new());
    let mut phone = site.connect(&persistent("ann", "phone"));
    site.connect(&persistent("ann", "tablet")).disconnect();
    let ann = site.broker.create("ann", "ann", false, false);
    assert_eq!(phone.expect_closed(), Some(0x98));
    site.broker.rest.wait_gone("tablet");
    assert_eq!(site.refusal(&login("ann", "phone")), 0x86);
    let (_, connack) = site.broker.connect(&ann.connect(Version::V5, "phone").persistent(600)).accepted();
    assert!(!connack.session_present);
}

#[test]
fn a_disabled_user_with_the_userid_locks_out_a_name_that_cannot_be_built_in() {
    let site = Site::start(BrokerOptions::new());
    let connect = persistent("Zoë Lee", "phone");
    let mut phone = site.connect(&connect);
    let userid = format!("ext-{:.32x}", Sha256::digest("Zoë Lee"));
    assert_eq!(site.broker.rest.session("phone").unwrap()["userid"], userid);
    site.broker.create("blocker", &userid, false, false);
    site.broker.rest.change_user("blocker", &json!({"disabled": true}));
    assert_eq!(phone.expect_closed(), Some(0x98));
    assert_eq!(site.refusal(&connect), 0x87);
}

#[test]
fn wrong_passwords_are_throttled_and_an_outage_is_not() {
    let options = BrokerOptions::new().set("auth.brake_failures_per_user", 2).set("auth.brake_window_secs", 3600);
    let site = Site::start(options);
    let guess = |password: &str| -> Connect { login("ann", "phone").login("ann", password) };
    site.service.fail(&["user"]);
    assert_eq!(["a", "b", "c"].map(|password| site.refusal(&guess(password))), [0x88; 3]);
    site.service.reset();
    site.service.take_requests();
    assert_eq!(["d", "e", "f"].map(|password| site.refusal(&guess(password))), [0x86, 0x86, 0x88]);
    assert_eq!(site.service.take_requests().len(), 2);
}
