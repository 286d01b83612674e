//! A restore into a broker that phones with tokens have reached first.

use std::{fs, thread};

use ciqadamq_tests::jwt::{SECRET, token, with_secret};
use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, shipped_config};
use serde_json::json;

use super::start_cluster;

const PLUGIN: &str = "rmqtt-auth-jwt";
const USERIDS: [&str; 6] = ["u1", "u2", "u3", "u4", "u5", "u6"];

fn start() -> Broker {
    Broker::start_with_plugin_sample(with_secret(BrokerOptions::new()), PLUGIN, &[])
}

fn phone(userid: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, userid).login(userid, token(SECRET, &json!({"sub": userid}))).persistent(600)
}

fn leave_session(broker: &Broker, userid: &str) {
    let (mut client, _) = broker.connect(&phone(userid)).accepted();
    client.subscribe(&[&format!("chat/{userid}/#")]);
    client.disconnect();
    broker.rest.wait_offline(userid);
}

fn publish(broker: &Broker, userid: &str, is_retained: bool) {
    let message = json!({"topic": format!("chat/{userid}/m"), "payload": "hello", "qos": 1, "retain": is_retained});
    assert_eq!(broker.rest.post("/api/v1/publish", &message).status, 200);
}

fn copy_backup(from: &Broker, to: &Broker) {
    fs::copy(from.dir().join("saved"), to.dir().join("saved")).unwrap();
}

#[test]
fn phones_that_keep_reconnecting_to_the_nodes_get_their_restored_sessions() {
    let old = start();
    for userid in USERIDS {
        leave_session(&old, userid);
        publish(&old, userid, false);
    }
    old.cli("backup saved", 0);
    let new =
        start_cluster(&with_secret(BrokerOptions::new()), PLUGIN, &shipped_config(&format!("plugins/{PLUGIN}.toml")));
    copy_backup(&old, &new[1]);

    thread::scope(|scope| {
        for (userid, node) in USERIDS.into_iter().zip(new.nodes().iter().cycle()) {
            let (mut early, _) = node.connect_when_available(&phone(userid));
            early.subscribe(&[&format!("chat/{userid}/#")]);
            scope.spawn(move || {
                early.expect_closed();
                let (mut client, connack) = eventually("the phone is back", || match node.connect(&phone(userid)) {
                    Answer::Accepted(client, connack) => Some((client, connack)),
                    Answer::Refused(_) | Answer::Closed => None,
                });
                assert!(connack.session_present, "{userid} has logged in before the restore");
                client.expect(&format!("chat/{userid}/m"), "hello");
            });
        }
        assert!(new[1].cli("restore saved", 1).contains("run it with --end-sessions"));
        assert!(new[1].cli("restore saved --end-sessions", 0).starts_with("restored: 0 users, 6 sessions"));
    });
}

#[test]
fn a_restore_ends_no_session_of_a_broker_with_data() {
    let refuses = |broker: &Broker, reason: &str| {
        let said = broker.cli("restore saved --end-sessions", 1);
        assert!(said.contains(reason) && said.contains("--end-sessions does not apply"), "{said}");
        assert!(broker.connect(&phone("u1")).accepted().1.session_present);
        broker.rest.wait_offline("u1");
    };
    let old = start();
    leave_session(&old, "u1");
    old.cli("backup saved", 0);
    refuses(&old, "a session that is older than the backup");

    let new = start();
    copy_backup(&old, &new);
    leave_session(&new, "u1");
    publish(&new, "u2", true);
    refuses(&new, "it has retained messages");
    publish(&new, "u1", false);
    refuses(&new, "it has queued");
    new.user("ann");
    refuses(&new, "it has users");
}
