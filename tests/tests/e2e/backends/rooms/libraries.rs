//! Other people's clients send a list. The programs are in `tests/clients/rooms`.

use std::process::Command;

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::{BrokerOptions, programs};

use super::*;

fn sends_a_list(mut interpreter: Command, script: &str) {
    let node = Native::start(BrokerOptions::new());
    let mut tabs = ["ann", "bob"].map(|userid| (userid, online(&node.broker, &node.broker.user(userid))));
    let ports = [("MQTT_PORT", node.broker.tcp), ("AMQP_PORT", node.amqp), ("API_PORT", node.broker.rest.addr)];
    interpreter.arg(programs::script(&format!("rooms/{script}"))).current_dir(node.broker.dir());
    interpreter.envs(ports.map(|(name, addr)| (name, addr.port().to_string())));
    interpreter.env("BACKEND", &node.root.username).env("BACKEND_PASSWORD", &node.root.password);
    interpreter.env("API_TOKEN", &node.broker.rest.token).env("no_proxy", "127.0.0.1");
    assert!(interpreter.status().unwrap().success());
    for (userid, tab) in &mut tabs {
        assert_eq!(tab.expect(&inbox(userid), "hello, room").user_properties(), [("id", "7")]);
    }
}

#[test]
fn paho_sends_a_list() {
    sends_a_list(programs::paho(), "with_paho.py");
}

#[test]
fn mqtt_js_sends_a_list() {
    sends_a_list(programs::mqtt_js(), "with_mqtt.js");
}

#[test]
fn pika_sends_a_list() {
    sends_a_list(programs::amqp_python(), "with_pika.py");
}

#[test]
fn a_generated_client_sends_a_list() {
    sends_a_list(programs::generator_python(), "with_generated_client.py");
}
