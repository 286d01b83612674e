//! A bridge that rmqtt-http-api starts while the broker runs.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Rest, Version, eventually};

use super::backend;

#[test]
fn a_bridge_that_is_started_later_gets_no_refused_message() {
    let remote = Broker::start_default();
    let account = remote.superuser("bridge");
    let settings = format!(
        r#"[[bridges]]
            enable = true
            name = "test"
            client_id_prefix = "bridge"
            server = "tcp://{}"
            username = "{}"
            password = "{}"
            concurrent_client_limit = 1
            [[bridges.entries]]
            local.topic_filter = "source/#"
            remote.topic = "bridged"
            remote.qos = 1"#,
        remote.tcp, account.username, account.password
    );
    let (options, api) = Rest::http_api(BrokerOptions::new().set("plugins.dir", "plugins"));
    let local = Broker::start_with_files(options, |dir| {
        fs::create_dir(dir.join("plugins")).unwrap();
        fs::write(dir.join("plugins/rmqtt-bridge-egress-mqtt.toml"), &settings).unwrap();
    });
    api.wait_listening();
    let node = api.get("/api/v1/nodes").json()[0]["node_id"].take();
    let loaded = api.call("PUT", &format!("/api/v1/plugins/{node}/rmqtt-bridge-egress-mqtt/load"), None);
    assert_eq!(loaded.status, 200, "{}", loaded.text());
    eventually("the bridge is connected", || {
        (remote.rest.get("/api/v1/sessions?username=bridge").json()["sessions"][0]["online"] == true).then_some(())
    });
    let mut receiver = backend(&remote);
    receiver.subscribe(&["#"]);

    let mut device = local.client(&local.user("ua"), Version::V5, "device");
    let outcome = device.publish(&Publish::new("source/x", "refused", 1));
    assert!(!matches!(outcome, Outcome::Acked(0)));
    backend(&local).publish_ok("source/x", "allowed", 1);
    receiver.expect("bridged", "allowed");
}
