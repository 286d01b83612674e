//! Clients return by themselves when the cause of a refusal has passed.

use ciqadamq_tests::mqtt::Answer;
use ciqadamq_tests::{Cluster, Link, eventually};
use serde_json::json;

use super::*;

const REFUSED: &str = "ciqadamq_connect_refused_total";

fn start_fleet(broker: &Broker, count: usize, accounts: &[Account]) -> Running {
    let logins: Vec<_> = accounts.iter().map(|account| [&account.username, &account.password]).collect();
    let mut node = programs::mqtt_js();
    node.arg(programs::script("fleet.js"));
    node.args([format!("mqtt://{}", broker.tcp), count.to_string(), json!(logins).to_string()]);
    Running::start(node)
}

#[track_caller]
fn wait_for_all(fleet: &Running) {
    assert_eq!(fleet.lines.recv_timeout(6 * WAIT).as_deref(), Ok("all connected"));
}

#[test]
fn mqtt_js_fleet_returns_after_a_restart_without_a_pepper() {
    // With so short a queue, fifty cheap hashes overload the node as a real fleet's do.
    let options = BrokerOptions::chat().set("auth.argon2.m_cost", 8192).set("auth.hash_concurrency", 1);
    let mut broker = Broker::start(options.set("auth.hash_queue", 16));
    let accounts: Vec<_> = (0..50).map(|number| broker.user(&format!("u{number}"))).collect();
    let fleet = start_fleet(&broker, 1500, &accounts);
    wait_for_all(&fleet);
    broker.restart();
    wait_for_all(&fleet);
    assert!(broker.rest.metric("ciqadamq_auth_logins_total", &["busy"]) > 0.0, "no login was refused");
}

#[test]
fn mqtt_js_fleet_returns_with_the_quorum() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::chat());
    let user = cluster[1].user("ua");
    for node in [2, 3] {
        cluster.kill(node);
    }
    eventually("the node misses its quorum", || (!cluster[1].is_ready()).then_some(()));
    let fleet = start_fleet(&cluster[1], 20, &[user]);
    let is_refused = || (cluster[1].rest.metric(REFUSED, &["no_quorum"]) >= 20.0).then_some(());
    ciqadamq_tests::eventually_within(4 * WAIT, "the fleet is refused", is_refused);
    for node in [2, 3] {
        cluster[node].spawn();
    }
    wait_for_all(&fleet);
}

#[test]
fn only_a_temporary_refusal_loses_its_connack_unless_the_key_is_off() {
    for closes in [false, true] {
        let options = if closes { BrokerOptions::new() } else { BrokerOptions::new().with_unavailable_code() };
        let broker = Broker::start(options.set("mqtt.max_connections", 1));
        let user = broker.user("ua");
        let guess = Account { password: "guess".into(), ..user.clone() };
        let _first = broker.client(&user, Version::V5, "first");
        for (version, link) in Version::COMMON.into_iter().zip(Link::both()) {
            let mut connect = user.connect(version, "second");
            connect.link = link;
            match broker.connect(&connect) {
                Answer::Closed => assert!(closes),
                answer => assert_eq!((answer.refused(), closes), (version.pick(0x88, 3), false)),
            }
            assert_eq!(broker.connect(&guess.connect(version, "second")).refused(), version.pick(0x86, 4));
        }
        assert_eq!(broker.rest.metric(REFUSED, &["max_connections"]), 2.0);
    }
}

#[test]
fn documented_examples_return_after_a_refusal() {
    let broker = Broker::start(BrokerOptions::chat().with_unavailable_code().set("mqtt.max_connections", 2));
    let backend = broker.superuser("backend");
    let others = ["first", "second"].map(|client_id| broker.client(&backend, Version::V5, client_id));
    let wait_refused = |client_id: &str| {
        let is_refusal = |line: &str| line.contains("connect_refused") && line.contains(client_id);
        eventually("the example is refused", || broker.log().lines().any(is_refusal).then_some(()));
    };

    let _worker = Running::start(python_example(&broker, &backend, "worker-1"));
    wait_refused("worker-1");
    let chat = first_chat(&broker);
    wait_refused("tab-");

    drop(others);
    expect_first_chat(&chat);
}
