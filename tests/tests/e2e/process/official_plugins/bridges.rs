//! The two MQTT bridges, with a second broker as the remote side.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Outcome, Version, eventually};

use super::backend;

/// Sends a message through a bridge of each protocol version. `entry` must map `source/x` to `bridged/source/x`.
fn check(direction: &str, entry: &str) {
    let is_ingress = direction == "ingress";
    for version in ["v4", "v5"] {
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
            mqtt_ver = "{version}"
            [[bridges.entries]]
            {entry}"#,
            remote.tcp, account.username, account.password
        );
        let local =
            Broker::start_with_plugin(BrokerOptions::new(), &format!("rmqtt-bridge-{direction}-mqtt"), &settings);
        eventually("the bridge is connected", || {
            let session = &remote.rest.get("/api/v1/sessions?username=bridge").json()["sessions"][0];
            (session["online"] == true && session["subscriptions"] == u8::from(is_ingress)).then_some(())
        });
        let [mut sender, mut receiver] = if is_ingress { [&remote, &local] } else { [&local, &remote] }.map(backend);
        receiver.subscribe(&["#"]);
        let mut device = local.client(&local.user("ua"), Version::V5, "device");
        let outcome = device.publish(&Publish::new("source/x", "refused, so not bridged", 1));
        assert!(!matches!(outcome, Outcome::Acked(0)));
        sender.publish_ok("other/x", "not bridged", 1);
        sender.publish_ok("source/x", version, 1);
        assert_eq!(receiver.expect("bridged/source/x", version).qos, 1);
    }
}

#[test]
fn egress_forwards_local_messages() {
    check("egress", "local.topic_filter = 'source/#'\nremote.topic = 'bridged/${local.topic}'\nremote.qos = 1");
}

#[test]
fn ingress_delivers_remote_messages() {
    check("ingress", "remote.topic = 'source/#'\nremote.qos = 1\nlocal.topic = 'bridged/${remote.topic}'");
}
