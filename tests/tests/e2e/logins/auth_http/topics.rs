//! Subscriptions, messages and Wills of service users.

use ciqadamq_tests::auth_http::{Response, Service};
use ciqadamq_tests::mqtt::{Properties, Publish, id};
use ciqadamq_tests::rabbitmq::compatible;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, eventually};

use super::{Site, login, persistent};

const REFUSED: Outcome = Outcome::Acked(0x87);

fn dropping() -> BrokerOptions {
    BrokerOptions::new().set("acl.on_deny", "drop")
}

#[test]
fn the_service_replaces_the_configured_acl() {
    let site = Site::start(dropping());
    let mut watcher = site.broker.watch();
    let mut phone = site.connect(&login("ann", "phone"));
    phone.subscribe(&["ann/in/#"]);
    for filter in ["bob/#", "#", "fanout/#", "chat/ann/#", "$share/g/ann/in"] {
        assert!(!phone.may_subscribe(filter), "{filter}");
    }
    for topic in ["bob/x", "chatsync"] {
        assert_eq!(phone.publish(&Publish::new(topic, "forged", 1)), REFUSED);
    }
    phone.publish_ok("ann/out", "allowed", 1);
    assert_eq!(watcher.seen(), [("ann/out".into(), "allowed".into())]);
    watcher.publish("ann/in/x", "hello");
    phone.expect("ann/in/x", "hello");

    site.service.deny("resource", "exchange");
    let mut tablet = site.connect(&login("ann", "tablet"));
    assert!(!tablet.may_subscribe("ann/in/#"));
    assert_eq!(tablet.publish(&Publish::new("ann/out", "", 1)), REFUSED);
}

#[test]
fn a_webhook_gets_no_message_that_the_service_denies() {
    let service = Service::start();
    let webhook = Service::start();
    let rule = |name: &str| format!("{{ action = 'seen', topics = ['{name}/#'], urls = ['{}'] }}", webhook.url(name));
    let settings =
        format!("urls = []\nconcurrency_limit = 1\nrule.message_publish = [{}, {}]", rule("ann"), rule("bob"));
    let broker = Broker::start_with_plugin(dropping().asking(&service), "rmqtt-web-hook", &settings);
    let (mut phone, _) = broker.connect(&login("ann", "phone")).accepted();
    assert_eq!(phone.publish(&Publish::new("bob/x", "forged", 1)), REFUSED);
    phone.publish_ok("ann/x", "allowed", 1);
    let first = eventually("the webhook is called", || webhook.take_requests().into_iter().next());
    assert_eq!(first.path, "ann");
}

#[test]
fn no_response_makes_a_superuser() {
    let site = Site::start(dropping().set("acl.retain", "superusers"));
    let response = |path: &str| Response::ok(if path == "user" { "allow administrator superuser" } else { "allow" });
    site.service.respond(move |request| Some(response(&request.path)));
    let mut phone = site.connect(&login("ann", "phone"));
    phone.subscribe(&["any/#", "$share/g/any"]);
    for filter in ["$SYS/#", "$events/presence/+"] {
        assert!(!phone.may_subscribe(filter), "{filter}");
    }
    for message in [
        Publish::new("$SYS/x", "", 1),
        Publish::new("$events/presence/ua", "", 1),
        Publish::new("kept", "x", 1).retained(),
    ] {
        assert_eq!(phone.publish(&message), REFUSED);
    }
}

#[test]
fn a_permission_is_cached_for_one_login_and_for_a_limited_time() {
    let message = Publish::new("ann/out", "", 1);
    let site = Site::start(dropping().set("auth_http.cache_ttl_secs", 3600));
    let mut phone = site.connect(&login("ann", "phone"));
    phone.publish_ok("ann/out", "", 1);
    site.service.deny("routing_key", "ann.out");
    phone.publish_ok("ann/out", "", 1);
    assert_eq!(site.broker.rest.metric("ciqadamq_auth_http_cache_hits_total", &[]), 2.0);
    let mut phone = site.connect(&login("ann", "phone"));
    assert_eq!(phone.publish(&message), REFUSED);
    site.service.reset();
    phone.publish_ok("ann/out", "", 1);

    let site = Site::start(dropping().set("auth_http.cache_ttl_secs", 1));
    let mut phone = site.connect(&login("ann", "phone"));
    phone.publish_ok("ann/out", "", 1);
    site.service.deny("routing_key", "ann.out");
    eventually("the permission expires", || (phone.publish(&message) == REFUSED).then_some(()));
}

#[test]
fn a_will_needs_the_permission_at_the_login() {
    let site = Site::start(BrokerOptions::new());
    let mut watcher = site.broker.watch();
    assert_eq!(site.refusal(&login("ann", "phone").will(Publish::new("chatsync", "forged", 1))), 0x87);
    let mut will = Publish::new("ann/status", "gone", 1);
    will.properties = Properties::new().int(id::WILL_DELAY, 1);
    let phone = site.connect(&persistent("ann", "phone").will(will));
    site.service.fail(&["resource", "topic"]);
    phone.cut();
    watcher.expect("ann/status", "gone");
}

#[test]
fn the_compatibility_mode_discards_a_forbidden_will() {
    let site = Site::start(compatible());
    let mut watcher = site.broker.watch();
    site.connect(&login("ann", "phone").will(Publish::new("bob/status", "forged", 1))).cut();
    // This login waits for the Will of the one before.
    site.connect(&login("ann", "phone").will(Publish::new("ann/status", "gone", 1))).cut();
    watcher.expect("ann/status", "gone");
    assert!(site.broker.log().contains("will_refused"));
}

#[test]
fn automatic_subscriptions_need_the_permission_too() {
    let options = BrokerOptions::new().set("fanout.auto_subscribe", true);
    let site = Site::start(options.set("acl.fanout_prefixes", ["ann", "everybody"]));
    let mut watcher = site.broker.watch();
    let mut phone = site.connect(&login("ann", "phone"));
    let requests = site.service.take_requests();
    let keys: Vec<_> = requests.iter().filter_map(|request| request.fields.get("routing_key")).collect();
    assert_eq!(keys, ["ann.#", "everybody.#"]);
    watcher.publish("everybody/news", "denied");
    watcher.publish("ann/news", "allowed");
    phone.expect("ann/news", "allowed");
}
