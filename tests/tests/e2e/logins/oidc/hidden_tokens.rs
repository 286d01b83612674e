//! A token that a client sends as its user name is shown nowhere.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::amqp::Login;
use ciqadamq_tests::{
    Broker, BrokerOptions, Connect, Link, Script, Version, command, eventually, free_addresses, request,
};
use serde_json::json;

use super::signing::Key;
use super::{Site, claims};

const HIDDEN: &str = "(a token)";

fn trace_phone(broker: &Broker) -> Script {
    let token_file = broker.dir().join("trace-token");
    fs::write(&token_file, &broker.rest.token).unwrap();
    let mut tracer = command(broker.dir());
    tracer.args(["trace", "--json", "--client", "phone", "--api", &format!("http://{}", broker.rest.addr)]);
    let mut tracer = Script::start(tracer.arg("--token-file").arg(token_file));
    assert!(tracer.line().contains("started"));
    tracer
}

#[track_caller]
fn assert_hidden(token: &str, shown: &str) {
    assert!(shown.contains(HIDDEN), "{shown}");
    assert!(token.split('.').all(|part| !shown.contains(&part[..20])), "{shown}");
}

#[test]
fn a_refused_login_shows_none() {
    let [amqp, management] = free_addresses();
    let options = BrokerOptions::new().set("rabbitmq.amqp_addr", amqp.to_string());
    let site = Site::start(options.set("rabbitmq.management_addr", management.to_string()));
    // Entra's headers are longer than the excerpt of a name.
    let token = site.key.sign_with(&json!({"x5t": "x".repeat(128)}), &site.claims("ann", &json!({})));
    let mut tracer = trace_phone(&site.broker);
    assert_eq!(site.broker.connect(&Connect::new(Version::V5, Link::Tcp, "phone").login(&token, "x")).refused(), 0x86);
    assert_hidden(&token, &tracer.line());
    assert_hidden(&token, &tracer.line());
    let shown = site.broker.cli("sessions show phone", 0);
    assert!(shown.contains("send it as the password"), "{shown}");
    assert_hidden(&token, &shown);

    assert!(Login::new(&token, "x").connect(amqp).is_err());
    let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{token}:x")));
    let response = request(management, "GET", "/api/whoami", &[("Authorization", &basic)], None).unwrap();
    assert_eq!(response.status, 401);
    eventually("the audit event", || site.broker.log().contains("management_api").then_some(()));
    assert_hidden(&token, &site.broker.log());
}

#[test]
fn an_accepted_login_shows_none() {
    let broker = Broker::start(BrokerOptions::new().set("auth.disabled", true));
    let token = Key::new("ES256", "first").sign(&claims("https://id.example.com", "ann"));
    let mut tracer = trace_phone(&broker);
    let connect = Connect::new(Version::V5, Link::Tcp, "phone").login(&token, "x");
    let mut phone = broker.connect(&connect.clone().persistent(600)).accepted().0;
    assert_hidden(&token, &tracer.line());
    phone.subscribe(&["news"]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    broker.rest.post("/api/v1/publish", &json!({"topic": "news", "payload": "queued", "qos": 1}));
    for path in ["sessions", "sessions/phone", "store"] {
        assert_hidden(&token, &broker.rest.get(&format!("/api/v1/{path}")).text());
    }

    // A second CONNECT is a protocol violation, whose audit event has the whole name.
    let mut phone = broker.connect(&connect).accepted().0;
    phone.send(&connect.encode());
    eventually("the audit event", || broker.log().contains("protocol_violation").then_some(()));
    assert_hidden(&token, &broker.log());
}
