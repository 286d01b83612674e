//! Bridges that set the top bit of the protocol level, as Mosquitto does by default.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, Version, mosquitto};

use super::Case;
use super::connect::{LEVEL, edited};

in_every_mode![bridge_gets_the_retain_flag_and_no_echo];

fn bridge_gets_the_retain_flag_and_no_echo(case: &Case) {
    let (mut bridge, _) = edited(case, Version::V311, |body| body[LEVEL] = 0x84).accepted();
    bridge.subscribe(&[&case.topic]);
    let mut local = case.observer();
    bridge.publish_ok(&case.topic, "remote", 1);
    local.expect(&case.topic, "remote");
    local.publish(&Publish::new(&case.topic, "local", 1).retained());
    assert!(bridge.expect(&case.topic, "local").retain);
}

#[test]
fn mosquitto_bridge_with_default_settings_works_without_loops() {
    let broker = Broker::start_default();
    let root = broker.superuser("root");
    let mut local = broker.client(&root, Version::V5, "local");
    local.publish(&Publish::new("site/ready", "ready", 1).retained());
    let settings = format!(
        "connection site\naddress {}\nremote_username {}\nremote_password {}\ntopic site/# both 1\n",
        broker.tcp, root.username, root.password
    );
    let server = mosquitto::Server::start(&settings);
    let mut remote = server.client("remote");
    remote.subscribe(&["site/#"]);
    remote.expect("site/ready", "ready");
    local.subscribe(&["site/data"]);
    // An echo would arrive ahead of the next message.
    let mut clients = [local, remote];
    for n in 0..6 {
        clients[n % 2].publish_ok("site/data", &n.to_string(), 1);
        for client in &mut clients {
            client.expect("site/data", &n.to_string());
        }
    }
}
