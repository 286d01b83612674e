//! The requests that a service gets. `cargo xtask rabbitmq` checks that RabbitMQ makes the same ones.

use std::net::SocketAddr;

use ciqadamq_tests::amqp::{Login, Message, Queue, TOPIC};
use ciqadamq_tests::auth_http::{PASSWORD, Request, Service};
use ciqadamq_tests::rabbitmq::compatible;
use ciqadamq_tests::{Broker, BrokerOptions, Client};

use super::{Site, login};

#[test]
fn the_requests_are_those_of_rabbitmq() {
    let site = Site::start(compatible());
    check_mqtt(&site.service, site.broker.tcp);
    check_amqp(&site.service, site.amqp);
}

#[test]
fn no_password_travels_in_a_url_unless_the_operator_has_chosen_that() {
    let service = Service::start();
    let mut broker = Broker::start_default();
    broker.set("plugins.enable", ["ciqadamq-auth-http"]);
    service.urls().into_iter().for_each(|(key, url)| broker.set(&key, url));
    let said = broker.refused_restart();
    assert!(said.contains("needs auth_http.http_method") && said.contains("password into a URL"), "{said}");

    broker.set("auth_http.http_method", "post");
    broker.start_again();
    broker.connect(&login("ann", "phone")).accepted();
    let requests = service.take_requests();
    assert_eq!(requests[0].field("password"), PASSWORD);
    assert!(requests.iter().all(|request| request.method == "POST"), "{requests:?}");
}

#[test]
fn requests_can_be_forms_with_credentials() {
    let options = BrokerOptions::new().set("auth_http.http_method", "post").set("rabbitmq.default_vhost", "site");
    let site = Site::start(options.env("AUTH_HTTP_AUTHORIZATION", "Bearer broker-token"));
    site.connect(&login("ann", "phone")).subscribe(&["ann/#"]);
    let requests = site.service.take_requests();
    assert_eq!(requests.len(), 7);
    for request in requests {
        assert_eq!(request.method, "POST");
        assert_eq!(request.field("vhost"), "site");
        assert_eq!(request.authorization.as_deref(), Some("Bearer broker-token"));
    }
}

pub fn check_mqtt(service: &Service, addr: SocketAddr) {
    let who = "username=ann,vhost=/,tags=device eu";
    let resource = |kind: &str, name: &str, permission: &str| {
        format!("resource,{who},client_id=phone,resource={kind},name={name},permission={permission}")
    };
    let queue = |qos: u8, permission: &str| resource("queue", &format!("mqtt-subscription-phoneqos{qos}"), permission);
    let topic = |key: &str, permission: &str| topic(who, key, permission) + ",variable_map.client_id=phone";

    let (mut phone, _) = Client::connect(&login("/:ann", "phone"), addr).accepted();
    let user = format!("user,username=ann,vhost=/,client_id=phone,password={PASSWORD}");
    expect(service, &[user, format!("vhost,{who},client_id=phone,ip=127.0.0.1")]);

    phone.subscribe(&["ann/+/in/#"]);
    let exchange = resource("exchange", TOPIC, "read");
    expect(
        service,
        &[queue(1, "configure"), queue(1, "write"), exchange, topic("ann.*.in.#", "read"), queue(1, "read")],
    );

    assert_eq!(phone.try_subscribe(&[("ann/news", 0)]), [0]);
    expect(service, &[queue(0, "configure"), queue(0, "write"), topic("ann.news", "read"), queue(0, "read")]);

    for _ in 0..2 {
        phone.publish_ok("ann/v1.2", "", 1);
    }
    expect(service, &[resource("exchange", TOPIC, "write"), topic("ann.v1.2", "write")]);
}

pub fn check_amqp(service: &Service, addr: SocketAddr) {
    let who = "username=ann,vhost=/,tags=device eu";
    let resource = |kind: &str, name: &str, permission: &str| {
        format!("resource,{who},resource={kind},name={name},permission={permission}")
    };

    let mut backend = Login::new("ann", PASSWORD).connect(addr).unwrap();
    expect(service, &[format!("user,username=ann,password={PASSWORD}"), format!("vhost,{who},ip=127.0.0.1")]);

    backend.declare_exchange(TOPIC, "topic", false).unwrap();
    backend.declare(&Queue::durable("inbox")).unwrap();
    backend.inspect("inbox").unwrap();
    expect(service, &[resource("exchange", TOPIC, "configure"), resource("queue", "inbox", "configure")]);

    backend.bind("inbox", "ann.*.#").unwrap();
    let binding = topic(who, "ann.*.#", "read");
    expect(service, &[resource("queue", "inbox", "write"), resource("exchange", TOPIC, "read"), binding]);

    backend.publish(&Message::new("ann.x", "")).unwrap();
    expect(service, &[resource("exchange", TOPIC, "write"), topic(who, "ann.x", "write")]);

    backend.fill("inbox", &[""]);
    backend.get("inbox", true).unwrap();
    expect(service, &[resource("exchange", "amq.default", "write"), resource("queue", "inbox", "read")]);
}

fn topic(who: &str, key: &str, permission: &str) -> String {
    let variables = "variable_map.username=ann,variable_map.vhost=/";
    format!("topic,{who},resource=topic,name={TOPIC},permission={permission},routing_key={key},{variables}")
}

/// Each expected request is its path and its fields in any order, with commas between them.
#[track_caller]
fn expect(service: &Service, expected: &[String]) {
    let sorted = |text: &String| {
        let mut parts: Vec<_> = text.split(',').map(String::from).collect();
        parts.sort();
        parts
    };
    let seen: Vec<_> = service.take_requests().iter().map(|request| sorted(&describe(request))).collect();
    assert_eq!(seen, expected.iter().map(sorted).collect::<Vec<_>>());
}

fn describe(request: &Request) -> String {
    assert_eq!(request.method, "GET");
    request.fields.iter().fold(request.path.clone(), |text, (name, value)| format!("{text},{name}={value}"))
}
