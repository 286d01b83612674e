//! The files in `configs/plugins` with the default ACL. Only addresses and secrets are filled in.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Rest, Version, eventually, shipped_config};
use serde_json::json;

use super::backend;
use super::web_service::WebService;

#[test]
fn the_samples_without_an_outside_service_work_together() {
    let plugins = [
        "acl",
        "auto-subscription",
        "counter",
        "delayed",
        "http-api",
        "message-storage",
        "p2p-messaging",
        "retainer",
        "session-storage",
        "shared-subscription",
        "sys-topic",
        "topic-rewrite",
    ]
    .map(|name| format!("rmqtt-{name}"));
    let (options, api) =
        Rest::http_api(BrokerOptions::new().set("plugins.dir", ".").set("mqtt.persist_messages", false));
    let options = plugins.iter().fold(options, |options, name| options.args(&["--enable", name]));
    let broker = Broker::start_with_files(options, |dir| {
        for name in &plugins {
            fs::write(dir.join(format!("{name}.toml")), shipped_config(&format!("plugins/{name}.toml"))).unwrap();
        }
    });
    let (mut phone, mut backend) = (broker.client(&broker.user("ua"), Version::V5, "phone"), backend(&broker));
    phone.subscribe(&["old/ua/#"]);
    for (sent, received) in [
        ("fanout/news", "fanout/news"),
        ("old/ua/x", "new/ua/x"),
        ("$delayed/1/fanout/later", "fanout/later"),
        ("p2p/phone/direct", "direct"),
    ] {
        backend.publish_ok(sent, "hello", 1);
        phone.expect(received, "hello");
    }
    backend.subscribe(&["$share/workers/updates"]);
    phone.publish_ok("updates", "hello", 1);
    backend.until("updates", "hello");
    assert_eq!(api.get("/api/v1/clients/phone/online").json(), true);
}

#[test]
fn acl_check_names_the_plugin_that_also_decides() {
    let broker = Broker::start_with_plugin_sample(BrokerOptions::new(), "rmqtt-acl", &[]);
    let (dashboard, root) = (broker.create("dashboard", "ud", false, false), broker.superuser("root"));
    let outcome = broker.client(&dashboard, Version::V5, "screen").publish(&Publish::new("updates", "x", 1));
    assert!(matches!(outcome, Outcome::Closed(_)), "{outcome:?}");
    let check = |username: &str, topic: &str| {
        broker
            .rest
            .post("/api/v1/acl/check", &json!({"username": username, "action": "publish", "topic": topic}))
            .json()
    };
    let verdict = check("dashboard", "updates");
    assert_eq!(verdict["also_decided_by"], json!(["rmqtt-acl"]));
    assert!(verdict["reason"].as_str().unwrap().ends_with("rmqtt-acl may decide otherwise"));
    for certain in [check("dashboard", "chat/ub/x"), check(&root.username, "updates")] {
        assert_eq!(certain["also_decided_by"], json!([]));
    }
}

#[test]
fn the_web_hook_sample_reports_publishes() {
    let service = WebService::start(|_| json!({}));
    let broker = Broker::start_with_plugin_sample(
        BrokerOptions::new(),
        "rmqtt-web-hook",
        &[("127.0.0.1:5656", &service.addr.to_string())],
    );
    backend(&broker).publish_ok("updates", "hello", 1);
    service.expect(&json!({"action": "message_publish", "topic": "updates"}));
}

#[test]
fn the_mqtt_bridge_samples_log_in_with_credentials_from_the_environment() {
    for (direction, sent, received) in
        [("egress", "updates", "ciqadamq/updates"), ("ingress", "news/x", "fanout/news/x")]
    {
        let (remote, is_ingress) = (Broker::start_default(), direction == "ingress");
        let account = remote.superuser("bridge");
        let options =
            BrokerOptions::new().env("BRIDGE_USERNAME", &account.username).env("BRIDGE_PASSWORD", &account.password);
        let changes = [("enable = false", "enable = true"), ("127.0.0.1:2883", &remote.tcp.to_string())];
        let local = Broker::start_with_plugin_sample(options, &format!("rmqtt-bridge-{direction}-mqtt"), &changes);
        eventually("the bridge is connected", || {
            let session = &remote.rest.get("/api/v1/sessions?username=bridge").json()["sessions"][0];
            (session["online"] == true && session["subscriptions"] == u8::from(is_ingress)).then_some(())
        });
        let [mut sender, mut receiver] = if is_ingress { [&remote, &local] } else { [&local, &remote] }.map(backend);
        receiver.subscribe(&["#"]);
        sender.publish_ok(sent, "hello", 1);
        receiver.expect(received, "hello");
    }
}

#[test]
fn check_config_reads_plugin_files_beside_a_running_broker() {
    let broker = Broker::start_with_plugin_sample(BrokerOptions::new(), "rmqtt-sys-topic", &[]);
    for (text, code, expected) in
        [("publish_qos = 'high'", 1, "publish_qos must be"), ("publish_qso = 1", 0, "did you mean")]
    {
        fs::write(broker.dir().join("plugins/rmqtt-sys-topic.toml"), text).unwrap();
        let output =
            broker.run(&["check-config", "--enable", "rmqtt-sys-topic", "--config", broker.config().to_str().unwrap()]);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && printed.contains(expected), "{printed}");
    }
}
