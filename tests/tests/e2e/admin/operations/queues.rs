//! Reading and purging queues, and listing shared groups.

use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Rest, Version, random_token};
use serde_json::{Value, json};

use super::{column, publish};

fn topics(page: &Value) -> Vec<&str> {
    page["messages"].as_array().unwrap().iter().map(|message| message["topic"].as_str().unwrap()).collect()
}

#[test]
fn any_node_reads_and_purges_a_queue() {
    let read_token = random_token();
    let cluster = Cluster::start_lean(3, |_| BrokerOptions::new().env("API_READ_TOKEN", &read_token));
    cluster.wait_session_voters(&[1, 2, 3]);
    offline_queue(&cluster, &Rest::new(cluster[1].rest.addr, read_token));
    connected_queue(&cluster);
    shared_groups(&cluster);
}

fn offline_queue(cluster: &Cluster, reader: &Rest) {
    const PATH: &str = "/api/v1/sessions/phone/messages";
    let connect = cluster[1].user("ua").connect(Version::V5, "phone").persistent(600).keep_alive(45);
    let (mut phone, _) = cluster[2].connect_when_available(&connect);
    phone.subscribe(&["chat/ua/#", "fanout/#"]);
    phone.disconnect();
    let session = cluster[1].rest.wait_offline("phone");
    assert_eq!((&session["keep_alive_secs"], &session["session_expiry_secs"]), (&json!(45), &json!(600)));
    cluster.order(3, &["publish", "chat/ua/1", "private", "--qos", "1"]);
    cluster.order(3, &["publish", "fanout/2", "news", "--qos", "1"]);
    std::fs::write(cluster[3].dir().join("binary"), [0xff, 0]).unwrap();
    cluster.order(3, &["publish", "chat/ua/3", "--file", "binary", "--qos", "1"]);

    let first = reader.get(&format!("{PATH}?limit=2")).json();
    assert_eq!(topics(&first), ["chat/ua/1", "fanout/2"]);
    assert_eq!((&first["total"], &first["next"], &first["messages"][0]["bytes"]), (&json!(3), &json!("2"), &json!(7)));
    assert!(!first.to_string().contains("private"), "{first}");
    assert_eq!(reader.session("phone").unwrap()["queued"], 3);
    assert_eq!(reader.get(&format!("{PATH}?payloads=true")).status, 403);
    assert_eq!(reader.delete(PATH).status, 403);
    assert!(!cluster[1].log().contains("payloads_read"));

    let last = cluster[1].rest.get(&format!("{PATH}?after=2&payloads=true")).json();
    let message = &last["messages"][0];
    assert_eq!(
        (&message["payload"], &message["encoding"], &last["next"]),
        (&json!("/wA="), &json!("base64"), &json!(null))
    );
    assert!(cluster.order(1, &["sessions", "messages", "phone", "--payloads"]).contains("chat/ua/1  private"));
    for (path, status) in
        [("nobody/messages", 404), ("phone/messages?after=x", 400), ("phone/messages?payloads=1", 400)]
    {
        assert_eq!(cluster[1].rest.get(&format!("/api/v1/sessions/{path}")).status, status, "{path}");
    }
    assert_eq!(cluster[1].rest.delete("/api/v1/sessions/nobody/messages").status, 404);

    assert!(cluster.order(1, &["sessions", "purge", "phone"]).starts_with("discarded 3 messages"));
    cluster.order(3, &["publish", "chat/ua/4", "later", "--qos", "1"]);
    assert_eq!(topics(&cluster[2].rest.get(PATH).json()), ["chat/ua/4"]);
    let untouched = cluster.order(1, &["sessions", "kick", "phone", "--keep-session"]);
    assert!(untouched.starts_with("phone is offline, so nothing changed; its session keeps 1 message"), "{untouched}");
    let kicked = cluster.order(1, &["sessions", "kick", "phone"]);
    assert!(
        kicked.contains("discarded 1 message and 2 subscriptions") && kicked.contains("--keep-session"),
        "{kicked}"
    );
}

/// A clean session's messages wait in the memory of its node.
fn connected_queue(cluster: &Cluster) {
    const PATH: &str = "/api/v1/sessions/tablet/messages";
    let connect = cluster[1].user("ub").connect(Version::V5, "tablet").receive_maximum(1);
    let (mut tablet, _) = cluster[2].connect_when_available(&connect);
    tablet.subscribe(&["chat/ub/#"]);
    tablet.auto_ack = false;
    let messages: Vec<_> = (0..4).map(|n| json!({"topic": format!("chat/ub/{n}"), "payload": "x", "qos": 1})).collect();
    publish(&cluster[2], json!({"messages": messages}));
    let in_flight = tablet.expect("chat/ub/0", "x");

    let page = cluster[1].rest.get(&format!("{PATH}?after=1&limit=1")).json();
    assert_eq!((topics(&page), &page["total"], &page["next"]), (vec!["chat/ub/2"], &json!(3), &json!("2")));
    assert_eq!(cluster[3].rest.delete(PATH).json(), json!({"purged": 3}));
    tablet.ack(ciqadamq_tests::mqtt::kind::PUBACK, in_flight.packet_id.unwrap());
    publish(&cluster[2], json!({"topic": "chat/ub/4", "payload": "x", "qos": 1}));
    tablet.expect("chat/ub/4", "x");
}

fn shared_groups(cluster: &Cluster) {
    let connect = cluster[1].superuser("root").connect(Version::V5, "worker").persistent(600);
    let (mut worker, _) = cluster[2].connect_when_available(&connect);
    worker.subscribe(&["$share/b/jobs/+", "$share/a/jobs/+", "$share/a/mail"]);
    assert_eq!(column(&cluster[1], "groups", "online"), [1, 1, 1]);
    worker.disconnect();
    cluster[1].rest.wait_offline("worker");
    publish(&cluster[3], json!({"topic": "mail", "payload": "x", "qos": 1}));

    assert_eq!(cluster[1].rest.get("/api/v1/groups?limit=1").json()["next"], "a/jobs/+");
    assert_eq!(column(&cluster[1], "groups?after=a/jobs/%2B", "name"), ["b", "a"]);
    assert!(cluster.order(1, &["sessions", "groups"]).ends_with("a     mail    1        0       1\n"));
}

#[test]
fn large_messages_shorten_a_page_and_none_is_skipped() {
    let broker = Broker::start_default();
    let (mut phone, _) = broker.connect(&broker.user("ua").connect(Version::V5, "phone").persistent(600)).accepted();
    phone.subscribe(&["chat/ua/#"]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    let mut backend = broker.client(&broker.superuser("root"), Version::V5, "backend");
    let expected: Vec<_> = (0..7).map(|n| format!("chat/ua/{n}")).collect();
    expected.iter().for_each(|topic| backend.publish_ok(topic, &"x".repeat(1_000_000), 1));

    let first = broker.rest.get("/api/v1/sessions/phone/messages").json();
    assert_eq!(first["next"], "5");
    let config = broker.config().display().to_string();
    let output = broker.run(&["--config", &config, "sessions", "messages", "phone", "--json"]);
    assert_eq!(topics(&serde_json::from_slice(&output.stdout).unwrap()), expected);
}
