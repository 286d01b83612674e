//! Devices that are disconnected again and again.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Cluster, Outcome, Version, WAIT, eventually, eventually_within};
use serde_json::json;

use super::{listed, report};

fn with_aliases(options: BrokerOptions) -> BrokerOptions {
    options.set("mqtt.max_topic_aliases", 32)
}

fn send_unknown_alias(node: &Broker, user: &Account, client_id: &str) {
    let (mut device, _) = node.connect_when_available(&user.connect(Version::V5, client_id));
    let message = Publish::new("", "text", 1).with(id::TOPIC_ALIAS, Value::Short(1));
    assert_eq!(device.publish(&message), Outcome::Closed(Some(0x82)));
}

fn get_stuck(node: &Broker, user: &Account, client_id: &str) {
    (0..5).for_each(|_| send_unknown_alias(node, user, client_id));
}

#[test]
fn the_fifth_equal_protocol_error_lists_a_device_and_an_erasure_removes_it() {
    let broker = Broker::start(with_aliases(BrokerOptions::new()));
    let ann = broker.user("ann");
    (0..4).for_each(|_| send_unknown_alias(&broker, &ann, "paho"));
    assert_eq!(broker.cli("sessions stuck", 0).trim(), "no stuck devices");
    send_unknown_alias(&broker, &ann, "paho");
    get_stuck(&broker, &broker.user("bob"), "other");
    assert_eq!(listed(&broker), ["paho protocol_error", "other protocol_error"]);

    for command in ["sessions stuck --userid ann", "sessions show paho"] {
        let said = broker.cli(command, 0);
        assert!(said.contains("5 times for one protocol error: topic alias is not set"), "{said}");
        assert!(said.contains("mqtt.max_topic_aliases = 0") && !said.contains("bob"), "{said}");
    }

    assert_eq!(broker.rest.delete("/api/v1/userids/ann").status, 204);
    assert_eq!(listed(&broker), ["other protocol_error"]);
}

#[test]
fn an_app_that_insists_on_an_alias_is_listed_with_the_key_that_allows_it() {
    let broker = Broker::start_default();
    let ann = broker.user("ann");
    let message = Publish::new("chatsync", "text", 1).with(id::TOPIC_ALIAS, Value::Short(1));
    for _ in 0..5 {
        assert_eq!(broker.client(&ann, Version::V5, "sensor").publish(&message), Outcome::Closed(Some(0x94)));
    }
    let said = broker.cli("sessions stuck", 0);
    assert!(said.contains("sensor") && said.contains("raise mqtt.max_topic_aliases"), "{said}");
}

#[test]
fn a_repeated_oversized_packet_of_mqtt_3_lists_its_device() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.max_packet_size", 2048));
    let ann = broker.user("ann");
    for _ in 0..5 {
        let mut camera = broker.client(&ann, Version::V311, "camera");
        assert_eq!(camera.publish(&Publish::new("chatsync", [0; 3000], 1)), Outcome::Closed(None));
    }
    assert_eq!(listed(&broker), ["camera packet_too_large"]);
    assert!(broker.cli("sessions stuck", 0).contains("raise mqtt.max_packet_size"));
}

#[test]
fn clients_that_fight_for_a_client_id_across_two_nodes_are_listed_once() {
    let cluster = Cluster::start_lean(2, |_| BrokerOptions::new());
    cluster.wait_session_voters(&[1, 2]);
    let connect = cluster[1].user("ann").connect(Version::V311, "twin");
    let mut holder = cluster[1].connect_when_available(&connect).0;
    let mut rounds = 0;
    eventually_within(4 * WAIT, "both nodes have seen the fight", || {
        for node in [2, 1] {
            let rival = cluster[node].connect_when_available(&connect).0;
            std::mem::replace(&mut holder, rival).expect_closed();
        }
        rounds += 1;
        (rounds > 25 && !listed(&cluster[1]).is_empty()).then_some(())
    });
    for node in cluster.nodes() {
        assert_eq!(listed(node), ["twin client_id_conflict"]);
    }
}

#[test]
fn status_warns_of_ten_userids_but_not_of_one_with_many_devices() {
    let broker = Broker::start(with_aliases(BrokerOptions::new()));
    let mallory = broker.user("mallory");
    (0..12).for_each(|number| get_stuck(&broker, &mallory, &format!("mallory{number}")));
    for name in (1..9).map(|number| format!("u{number}")) {
        get_stuck(&broker, &broker.user(&name), &name);
    }
    assert_eq!(listed(&broker).len(), 10 + 8);
    assert_eq!(broker.cli("status", 0).trim(), "no problems");

    get_stuck(&broker, &broker.user("u9"), "u9");
    let status = broker.cli("status", 1);
    assert!(status.starts_with("stuck_devices: 10 userids have a stuck device: protocol_error for 10."), "{status}");
    assert!(status.contains("[warning]") && status.contains("`ciqadamq sessions stuck`"), "{status}");
}

#[test]
fn a_device_that_has_stopped_failing_leaves_the_list() {
    let broker = Broker::start(with_aliases(BrokerOptions::short_timers()));
    let ann = broker.user("ann");
    eventually("the device is listed", || {
        send_unknown_alias(&broker, &ann, "paho");
        (listed(&broker) == ["paho protocol_error"]).then_some(())
    });
    let mut repaired = broker.client(&ann, Version::V5, "paho");
    eventually_within(2 * WAIT, "the device has left", || listed(&broker).is_empty().then_some(()));
    assert!(repaired.ping());
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_and_this_one_list_each_others_devices() {
    let mut cluster = Cluster::prepare_lean(2, |_| with_aliases(BrokerOptions::new()));
    cluster[2].binary = Some(Release::V2_8.binary());
    cluster.launch();
    cluster.wait_session_voters(&[1, 2]);
    get_stuck(&cluster[1], &cluster[1].user("ann"), "on-new");
    get_stuck(&cluster[2], &cluster[2].user("bob"), "on-old");
    for node in cluster.nodes() {
        assert_eq!(listed(node), ["on-new protocol_error", "on-old protocol_error"]);
        assert_eq!(report(node)["unreachable_nodes"], json!([]));
        for client_id in ["on-new", "on-old"] {
            let session = node.rest.get(&format!("/api/v1/sessions/{client_id}")).json();
            assert_eq!(session["last_disconnect"]["code"], "protocol_error", "{session}");
        }
    }
}
