//! Anonymous sites, one login for all devices, and large packets.

use std::net::SocketAddr;

use ciqadamq_tests::mosquitto::Server;
use ciqadamq_tests::mqtt::{Publish, id};
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Version, command, programs};

use super::{accepting_everybody, like_mosquitto};

const DEVICES: usize = 1200;

fn device(version: Version, client_id: &str) -> Connect {
    Connect::new(version, Link::Tcp, client_id)
}

fn with_empty_name(version: Version) -> [Connect; 2] {
    let both = device(version, "explorer").login("", "");
    [Connect { password: None, ..both.clone() }, both]
}

fn with_factory_login(version: Version) -> Connect {
    device(version, "tasmota").login("DVES_USER", "DVES_PASS")
}

fn check_any_name_is_accepted(addr: SocketAddr) {
    for version in Version::COMMON {
        for connect in with_empty_name(version).into_iter().chain([with_factory_login(version)]) {
            let (mut client, _) = Client::connect(&connect, addr).accepted();
            client.subscribe(&["tele/lamp"]);
            client.publish_ok("tele/lamp", "on", 1);
            client.expect("tele/lamp", "on");
        }
    }
}

/// The sessions are persistent, so they count without 1,200 open sockets.
fn check_fleet(addr: SocketAddr, password: &str) {
    let connect = |client_id: &str| device(Version::V311, client_id).login("fleet", password);
    std::thread::scope(|scope| {
        for first in 0..16 {
            scope.spawn(move || {
                for number in (first..DEVICES).step_by(16) {
                    let name = format!("device{number}");
                    let (mut client, _) = Client::connect(&connect(&name).persistent(600), addr).accepted();
                    client.subscribe(&[&format!("cmnd/{name}")]);
                    client.publish_burst([Publish::new(format!("status/{name}"), "online", 1).retained()]);
                    client.disconnect();
                }
            });
        }
    });
    let (mut dashboard, _) = Client::connect(&connect("dashboard"), addr).accepted();
    assert_eq!(dashboard.try_subscribe(&[("status/+", 0)]), [0]);
    let topics: std::collections::BTreeSet<_> = (0..DEVICES).map(|_| dashboard.message().topic).collect();
    assert_eq!(topics.len(), DEVICES);
}

fn check_device_list(addr: SocketAddr, password: &str) {
    let list = "x".repeat(1_200_000);
    let (mut bridge, _) = Client::connect(&device(Version::V5, "bridge").login("fleet", password), addr).accepted();
    bridge.publish_burst([Publish::new("zigbee2mqtt/bridge/devices", &list, 1).retained()]);
    bridge.subscribe(&["zigbee2mqtt/#"]);
    assert!(bridge.message().text() == list);
}

#[test]
fn mosquitto_accepts_any_name_a_fleet_and_a_long_list() {
    // Its default limit would also drop retained messages of one subscription.
    let server = Server::start("max_queued_messages 2000\n");
    check_any_name_is_accepted(server.addr());
    check_fleet(server.addr(), "any");
    check_device_list(server.addr(), "any");
}

#[test]
fn the_sample_for_mosquitto_serves_a_fleet_with_one_login_and_a_long_list() {
    let broker = Broker::start(like_mosquitto());
    let fleet = broker.create("fleet", "fleet", false, false);
    check_fleet(broker.tcp, &fleet.password);
    check_device_list(broker.tcp, &fleet.password);

    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../configs/mosquitto.toml");
    let output = command(broker.dir()).args(["check-config", "--config", sample]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn an_anonymous_site_accepts_an_empty_name_and_no_unknown_one() {
    let broker = Broker::start(BrokerOptions::new().set("auth.anonymous_user", "anonymous"));
    broker.create("anonymous", "public", false, false);
    for version in Version::COMMON {
        for connect in with_empty_name(version) {
            broker.connect(&connect).accepted().0.subscribe(&["chat/public/#"]);
        }
        assert_eq!(broker.connect(&with_factory_login(version)).refused(), version.pick(0x86, 4));
    }
}

#[test]
fn an_unknown_name_can_be_anonymous_and_an_existing_one_never() {
    let broker = Broker::start(accepting_everybody().set("rabbitmq.compatible", true));
    broker.create("anonymous", "public", false, false);
    check_any_name_is_accepted(broker.tcp);
    let _tasmota = broker.connect(&with_factory_login(Version::V5)).accepted();
    assert_eq!(broker.rest.session("tasmota").unwrap()["username"], "anonymous");

    let ann = broker.create("ann", "ann", false, false);
    for (name, password) in [("ann", "wrong"), ("ann", ""), ("/:ann", "wrong"), ("anonymous", "wrong")] {
        assert_eq!(broker.connect(&device(Version::V5, "phone").login(name, password)).refused(), 0x86, "{name}");
    }
    broker.rest.change_user("ann", &serde_json::json!({"disabled": true}));
    assert_eq!(broker.connect(&ann.connect(Version::V5, "phone")).refused(), 0x87);
}

#[test]
fn unknown_names_need_an_anonymous_user_and_no_other_plugin() {
    let dir = tempfile::tempdir().unwrap();
    let with_plugin = "anonymous_user = 'a'\n[plugins]\nenable = ['rmqtt-auth-jwt']";
    for (more, problem) in [("", "needs auth.anonymous_user"), (with_plugin, "users of rmqtt-auth-jwt")] {
        std::fs::write(dir.path().join("config.toml"), format!("[auth]\naccept_unknown_names = true\n{more}")).unwrap();
        let output = command(dir.path()).arg("check-config").output().unwrap();
        assert!(!output.status.success() && programs::text(&output).contains(problem), "{output:?}");
    }
}

#[test]
fn the_announced_packet_size_is_one_that_mqtt_can_express() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_packet_size", "256MB"));
    let (_, connack) = broker.connect(&broker.user("ua").connect(Version::V5, "phone")).accepted();
    assert_eq!(connack.properties.number(id::MAXIMUM_PACKET_SIZE), Some(268_435_455));
}
