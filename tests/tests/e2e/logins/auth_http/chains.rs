//! Imported users beside the service. `cargo xtask rabbitmq` runs the `check_` functions on RabbitMQ too.

use ciqadamq_tests::amqp::{Closed, Login, Queue};
use ciqadamq_tests::auth_http::{self, Response, Service};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::rabbitmq::{self, Site, allows, definitions, import};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect};
use serde_json::{Value, json};

use super::login;

const SERVICE_PERMISSIONS: &str = "authn=internal,authz=http";

/// ann may use every queue and the topic `stored/t`. bob has no permissions.
pub fn users() -> Value {
    let mut file = definitions([("ann", "^stored", "^stored"), ("bob", "", "")]);
    file["vhosts"] = json!([{"name": "/"}]);
    file["users"][0]["tags"] = json!(["management"]);
    file["permissions"] = json!([{"user": "ann", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]);
    file["topic_permissions"].as_array_mut().unwrap().pop();
    file
}

fn start(backends: &str) -> (Broker, Site, Service) {
    let service = Service::start();
    let (broker, site) = Site::start(BrokerOptions::new().set("auth_http.backends", backends).asking(&service));
    let notes = import(&broker, &users(), &[])["notes"].to_string();
    assert_eq!(notes.contains("bypass the HTTP authentication service"), backends == "internal,http", "{notes}");
    (broker, site, service)
}

fn with_stored_password(name: &str) -> Connect {
    rabbitmq::login(name, name)
}

fn with_service_password(name: &str) -> Connect {
    login(name, name)
}

fn accept_any_password(service: &Service) {
    service.respond(|request| (request.path == "user").then(|| Response::ok("allow other")));
}

#[track_caller]
fn has_only_topic(site: &Site, connect: &Connect, allowed: &str) {
    for topic in ["stored/t", "ann/t", "bob/t", "cem/t"] {
        for action in ["publish", "subscribe"] {
            assert_eq!(allows(site.mqtt, connect, action, topic, 1), topic == allowed, "{action} {topic}");
        }
    }
}

#[track_caller]
fn refusal(site: &Site, connect: &Connect) -> u8 {
    Client::connect(connect, site.mqtt).refused()
}

fn service_guards_queue(site: &Site, service: &Service, password: &str) {
    let ann = &mut Login::new("ann", password).connect(site.amqp).unwrap();
    ann.declare(&Queue::durable("private")).unwrap();
    service.deny("username", "ann");
    ann.expect_channel_close(403, |ann| ann.get("private", true));
    assert_eq!(Login::new("ann", password).connect(site.amqp).err(), Some(Closed::Connection(403)));
}

pub fn check_internal_then_http(site: &Site, service: &Service) {
    has_only_topic(site, &with_stored_password("ann"), "stored/t");
    assert!(service.take_requests().is_empty());
    has_only_topic(site, &with_service_password("cem"), "cem/t");
}

pub fn check_only_http(site: &Site, service: &Service) {
    assert_eq!(refusal(site, &with_stored_password("ann")), 0x86);
    for name in ["ann", "bob", "cem"] {
        has_only_topic(site, &with_service_password(name), &format!("{name}/t"));
    }
    service_guards_queue(site, service, auth_http::PASSWORD);
}

pub fn check_service_permissions(site: &Site, service: &Service) {
    accept_any_password(service);
    for name in ["ann", "cem"] {
        assert_eq!(refusal(site, &with_service_password(name)), 0x86);
    }
    assert!(service.take_requests().is_empty());
    has_only_topic(site, &with_stored_password("ann"), "ann/t");
    let requests = service.take_requests();
    assert_eq!(requests[0].field("password"), rabbitmq::PASSWORD);
    assert_eq!(requests[1].field("tags"), "management");
    has_only_topic(site, &with_stored_password("bob"), "bob/t");
    service_guards_queue(site, service, rabbitmq::PASSWORD);
}

pub fn check_service_passwords(site: &Site, service: &Service) {
    assert_eq!(refusal(site, &with_stored_password("ann")), 0x86);
    assert_eq!(refusal(site, &with_service_password("bob")), 0x87);
    assert_eq!(refusal(site, &with_service_password("cem")), 0x86);
    has_only_topic(site, &with_service_password("ann"), "stored/t");
    assert!(service.take_requests().iter().all(|request| request.path == "user"));
}

#[test]
fn by_default_imported_users_bypass_the_service_and_the_import_says_so() {
    let (_broker, site, service) = start("internal,http");
    check_internal_then_http(&site, &service);
}

#[test]
fn the_service_can_check_all_but_native_users_and_superusers() {
    let (broker, site, service) = start("http");
    check_only_http(&site, &service);
    service.take_requests();
    broker.rest.change_user("ann", &json!({"superuser": true}));
    site.connect(&with_stored_password("ann")).subscribe(&["#"]);
    Login::from(&broker.user("native")).connect(site.amqp).unwrap();
    assert!(service.take_requests().is_empty());
}

#[test]
fn the_service_can_check_only_permissions() {
    let (_broker, site, service) = start(SERVICE_PERMISSIONS);
    check_service_permissions(&site, &service);
    let call = |method, path, body| site.api.send(Some(("ann", rabbitmq::PASSWORD)), method, path, body).text();
    let message = r#"{"properties": {}, "routing_key": "stored.t", "payload": "", "payload_encoding": "string"}"#;
    assert!(call("POST", "/api/exchanges/%2F/amq.topic/publish", message).contains("HTTP service decides"));
    assert!(call("DELETE", "/api/queues/%2F/private", "").contains("HTTP service decides"));
}

#[test]
fn the_service_can_check_only_passwords() {
    let (_broker, site, service) = start("authn=http,authz=internal");
    check_service_passwords(&site, &service);
}

#[test]
fn an_imported_users_session_follows_both_the_service_and_its_record() {
    let (mut broker, site, service) = start(SERVICE_PERMISSIONS);
    accept_any_password(&service);
    let bob = with_stored_password("bob").persistent(600);
    let mut phone = site.connect(&bob.clone().will(Publish::new("bob/kept", "will", 1)));
    phone.subscribe(&["bob/kept", "bob/lost"]);
    broker.kill9();
    broker.start_again();
    site.connect(&bob).expect("bob/kept", "will");

    site.api.ok("PUT", "users/bob", &json!({"password": "new", "tags": ""}));
    site.api.ok("PUT", "user-limits/bob/max-connections", &json!({"value": 1}));
    broker.rest.wait_offline("bob");
    let mut watcher = broker.watch();
    watcher.publish("bob/lost", "queued");
    watcher.publish("bob/kept", "queued");
    service.respond(|request| {
        Some(Response::ok(if request.field("routing_key") == "bob.lost" { "deny" } else { "allow" }))
    });
    let mut phone = site.connect(&bob.login("bob", "new"));
    assert!(phone.until("bob/kept", "queued").iter().all(|message| message.text() == "will"));
    assert_eq!(refusal(&site, &login("bob", "tablet").login("bob", "new")), 0x97);

    broker.rest.change_user("bob", &json!({"disabled": true}));
    assert_eq!(phone.expect_closed(), Some(0x98));
    broker.rest.wait_gone("bob");
}

#[test]
fn a_delayed_message_that_the_service_has_allowed_needs_no_imported_permission() {
    let service = Service::start();
    let options = BrokerOptions::new().set("auth_http.backends", "http").asking(&service);
    let broker = Broker::start(options.set("plugins.enable", ["ciqadamq-auth-http", "rmqtt-delayed"]));
    import(&broker, &users(), &[]);
    let mut watcher = broker.watch();
    broker.connect(&with_service_password("bob")).accepted().0.publish_ok("$delayed/1/bob/t", "later", 1);
    watcher.expect("bob/t", "later");
}
