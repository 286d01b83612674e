//! Diagnosis, kicks and traces, asked of a node that does not have the connection.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Version, command, eventually};
use serde_json::{Value, json};

use super::publish;

#[test]
fn any_node_diagnoses_traces_and_kicks() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new().set("mqtt.max_mqueue_len", 3));
    cluster.wait_session_voters(&[1, 2, 3]);
    diagnose_and_kick(&cluster);
    trace(&cluster);

    cluster.kill(2);
    cluster.kill(3);
    let rest = &cluster[1].rest;
    assert_eq!(rest.get("/api/v1/sessions/phone").json()["unreachable_nodes"], json!([2, 3]));
    assert_eq!(rest.delete("/api/v1/sessions/phone").status, 503);
    assert_eq!(rest.post("/api/v1/publish", &json!({"topic": "chat/ua/m", "payload": "x", "qos": 1})).status, 503);
}

fn diagnose_and_kick(cluster: &Cluster) {
    let connect = cluster[1].user("ua").connect(Version::V5, "phone").persistent(600);
    cluster[3].connect(&connect.clone().login("nobody", "wrong")).refused();
    let (mut phone, _) = cluster[2].connect_when_available(&connect);
    phone.subscribe(&["chat/ua/m"]);
    assert!(!phone.may_subscribe("chat/au/m"));

    cluster.order(1, &["sessions", "kick", "phone", "--keep-session"]);
    assert_eq!(phone.expect_closed(), Some(0x98));
    publish(&cluster[3], json!({"messages": vec![json!({"topic": "chat/ua/m", "payload": "x", "qos": 1}); 5]}));
    let found = eventually("the drops are counted", || {
        Some(cluster[1].rest.get("/api/v1/sessions/phone").json())
            .filter(|found| found["dropped"] == json!({"queue_full": 2}))
    });
    assert_eq!((&found["session"]["queued"], &found["filters"][0]["filter"]), (&json!(3), &json!("chat/ua/m")));
    let shown = cluster.order(1, &["sessions", "show", "phone"]);
    for text in ["2 queue_full", "subscribe chat/au/m: not authorized", "connect nobody: bad user", "kicked by an"] {
        assert!(shown.contains(text), "`{text}` is missing from\n{shown}");
    }
    assert!(cluster.order(3, &["sessions", "list", "--userid", "ua"]).contains("phone"));
    assert_eq!(cluster[1].rest.get("/api/v1/sessions/phon").status, 404);
    assert_eq!(cluster[1].rest.delete("/api/v1/sessions/phone?keep_session=yes").status, 400);
}

fn trace(cluster: &Cluster) {
    let (node, user, other) = (&cluster[1], cluster[1].user("ub"), cluster[1].user("uc"));
    let token = node.dir().join("trace-token");
    std::fs::write(&token, &node.rest.token).unwrap();
    let mut tracer = command(node.dir());
    tracer.args(["trace", "--json", "--user", &user.username, "--api", &format!("http://{}", node.rest.addr)]);
    let mut tracer = tracer.arg("--token-file").arg(token).stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(tracer.stdout.take().unwrap()).lines().map(|line| {
        let event: Value = serde_json::from_str(&line.unwrap()).unwrap();
        ["clientid", "kind", "detail"].map(|key| event[key].as_str().unwrap_or_default()).join(" ") + "\n"
    });
    assert!(events.next().unwrap().contains("started"));

    cluster[2].client(&other, Version::V5, "bystander").disconnect();
    let mut tablet = cluster[2].client(&user, Version::V5, "tablet");
    tablet.subscribe(&["chat/ub/m"]);
    assert_eq!(node.rest.get("/api/v1/sessions/tablet").json()["filters"][0]["filter"], "chat/ub/m");
    tablet.publish_ok("chatsync", "private", 1);
    publish(node, json!({"topic": "chat/ub/m", "payload": "private"}));
    tablet.expect("chat/ub/m", "private");
    tablet.publish(&Publish::new("forbidden", "private", 1));
    tablet.cut();

    let seen: String = events.take_while(|event| !event.starts_with("tablet closed")).collect();
    tracer.kill().and_then(|()| tracer.wait()).unwrap();
    for text in ["in CONNECT", "out CONNACK", "allowed subscribe", "out PUBACK", "out PUBLISH", "denied publish"] {
        assert!(seen.contains(text), "`{text}` is missing from\n{seen}");
    }
    assert!(!["private", &user.password, "bystander"].iter().any(|text| seen.contains(text)), "{seen}");
    assert!(cluster.order(1, &["trace", "--client", "tablet", "--seconds", "1"]).contains("time limit reached"));
}

#[test]
fn messages_that_expire_offline_are_counted() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    let (mut phone, _) = broker.connect(&broker.user("ua").connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/m"]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    publish(&broker, json!({"messages": vec![json!({"topic": "chat/ua/m", "payload": "x", "qos": 1}); 2]}));
    eventually("both expire", || {
        (broker.rest.get("/api/v1/sessions/phone").json()["dropped"]["expired"] == 2).then_some(())
    });
}
