//! rmqtt-http-api shows and controls client connections.

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{
    Broker, BrokerOptions, Cluster, Rest, Toml, Version, eventually, free_addresses, random_token, shipped_config,
};
use serde_json::{Value, json};

use super::backend;

const TOPIC: &str = "chat/ua/x";

fn start() -> (Broker, Rest) {
    let (options, api) = Rest::http_api(BrokerOptions::new());
    let broker = Broker::start(options);
    api.wait_listening();
    (broker, api)
}

#[track_caller]
fn client_ids(api: &Rest, path: &str) -> Vec<String> {
    let rows = api.get(path).json();
    let mut ids: Vec<_> =
        rows.as_array().unwrap().iter().map(|row| row["clientid"].as_str().unwrap().to_owned()).collect();
    ids.sort();
    ids
}

/// Waits until the API shows these fields for the client `phone`.
#[track_caller]
fn expect_phone(api: &Rest, fields: &Value) {
    for (name, value) in fields.as_object().unwrap() {
        let shown = || api.get("/api/v1/clients/phone").json()[name].take();
        eventually(&format!("{name} changes from {} to {value}", shown()), || (shown() == *value).then_some(()));
    }
}

#[track_caller]
fn post(api: &Rest, action: &str, body: &Value) {
    let response = api.post(&format!("/api/v1/mqtt/{action}"), body);
    assert_eq!(response.status, 200, "{action}: {}", response.text());
}

#[test]
fn lists_clients_subscriptions_and_queues() {
    let (broker, api) = start();
    let (ua, mut backend) = (broker.user("ua"), backend(&broker));
    for expiry in [0, 600] {
        let (mut phone, _) =
            broker.connect(&ua.connect(Version::V5, "phone").session_expiry(expiry).receive_maximum(2)).accepted();
        phone.subscribe(&[TOPIC]);
        assert_eq!(client_ids(&api, "/api/v1/clients"), ["backend", "phone"]);
        assert_eq!(client_ids(&api, "/api/v1/clients?username=ua-token"), ["phone"]);
        assert_eq!(api.get("/api/v1/clients/phone/online").json(), true);
        expect_phone(&api, &json!({"connected": true, "proto_ver": 5, "keepalive": 60, "ip_address": "127.0.0.1"}));
        for path in ["/api/v1/subscriptions", "/api/v1/subscriptions/phone"] {
            assert_eq!(client_ids(&api, path), ["phone"]);
            assert_eq!(api.get(path).json()[0]["topic"], TOPIC);
        }
        assert_eq!(api.get("/api/v1/routes").json()[0]["topic"], TOPIC);
        backend.publish_burst((0..5).map(|n| Publish::new(TOPIC, n.to_string(), 1)));
        expect_phone(&api, &json!({"subscriptions_cnt": 1, "inflight": 2, "mqueue_len": 3}));
        phone.until(TOPIC, "4");
        expect_phone(&api, &json!({"inflight": 0, "mqueue_len": 0}));
    }
}

#[test]
fn lists_and_removes_offline_sessions() {
    let (mut broker, api) = start();
    let connect = broker.user("ua").connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = broker.connect(&connect).accepted();
    phone.subscribe(&[TOPIC]);
    assert_eq!(client_ids(&api, "/api/v1/clients/offlines"), [""; 0]);
    phone.disconnect();
    broker.rest.wait_offline("phone");
    backend(&broker).publish_ok(TOPIC, "queued", 1);
    broker.rest.wait_gone("backend");
    expect_phone(&api, &json!({"connected": false, "mqueue_len": 1}));
    let assert_listed = || {
        assert_eq!(client_ids(&api, "/api/v1/clients/offlines"), ["phone"]);
        assert_eq!(client_ids(&api, "/api/v1/subscriptions"), ["phone"]);
        assert_eq!(api.get("/api/v1/clients/phone/online").json(), false);
    };
    assert_listed();
    broker.restart();
    api.wait_listening();
    assert_listed();
    assert_eq!(api.delete("/api/v1/clients/offlines").status, 200);
    broker.rest.wait_gone("phone");
    assert!(!broker.connect(&connect).accepted().1.session_present);
}

#[test]
fn subscribes_publishes_unsubscribes_and_kicks() {
    let (broker, api) = start();
    let ua = broker.user("ua");
    for connect in [ua.connect(Version::V311, "phone"), ua.connect(Version::V5, "phone").persistent(600)] {
        let (mut phone, _) = broker.connect(&connect).accepted();
        phone.subscribe(&["chat/ua/end"]);
        post(&api, "subscribe", &json!({"clientid": "phone", "topic": TOPIC, "qos": 1}));
        post(&api, "publish", &json!({"topic": TOPIC, "payload": "first", "qos": 1}));
        assert_eq!(phone.expect(TOPIC, "first").qos, 1);
        post(&api, "unsubscribe", &json!({"clientid": "phone", "topic": TOPIC}));
        expect_phone(&api, &json!({"subscriptions_cnt": 1}));
        post(&api, "publish", &json!({"topic": TOPIC, "payload": "second", "qos": 1}));
        post(&api, "publish", &json!({"topic": "chat/ua/end", "payload": "end", "qos": 1}));
        phone.expect("chat/ua/end", "end");
        assert_eq!(api.delete("/api/v1/clients/phone").status, 200);
        phone.expect_closed();
        broker.rest.wait_gone("phone");
    }
}

#[test]
fn every_node_of_the_sample_cluster_shows_all_nodes_clients_and_messages() {
    check_sample_cluster(&BrokerOptions::new());
}

#[test]
fn every_node_shows_all_nodes_clients_and_messages_without_the_routing_plugin() {
    check_sample_cluster(&BrokerOptions::new().without_routing_plugin());
}

fn check_sample_cluster(options: &BrokerOptions) {
    let apis = free_addresses::<3>().map(|addr| Rest::new(addr, random_token()));
    let cluster = Cluster::start(3, |n| {
        let (sample, api) = (shipped_config(&format!("cluster/node{n}.toml")), &apis[usize::from(n) - 1]);
        let plugins = sample.lines().find_map(|line| line.strip_prefix("enable = ")).unwrap();
        options
            .clone()
            .set("plugins.enable", Toml(plugins.into()))
            .env("RMQTT_PLUGIN_RMQTT_HTTP_API_HTTP_LADDR", &api.addr.to_string())
            .env("RMQTT_PLUGIN_RMQTT_HTTP_API_HTTP_BEARER_TOKEN", &api.token)
    });
    let ua = cluster[1].user("ua");
    let mut clients = [1, 2, 3].map(|n| cluster[n].client(&ua, Version::V5, &format!("c{n}")));
    clients.iter_mut().for_each(|client| client.publish_ok("updates", "hello", 1));
    for api in &apis {
        eventually("the API lists all clients", || {
            (client_ids(api, "/api/v1/clients") == ["c1", "c2", "c3"]).then_some(())
        });
        let nodes = api.get("/api/v1/nodes").json();
        assert_eq!(nodes.as_array().unwrap().iter().filter(|node| node["connections"] == 1).count(), 3, "{nodes}");
        let metrics = api.get("/api/v1/metrics/sum").json();
        assert_eq!(metrics["messages.publish.custom"], 3, "{metrics}");
    }
    let names = |api: &Rest| -> std::collections::BTreeSet<String> {
        let stats = api.get("/api/v1/stats").json();
        stats.as_array().unwrap().iter().map(|node| node["node"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&apis[0]), names(&apis[1]), "a node is named by its address, not by a tunnel to it");
    let health = apis[0].get("/api/v1/health/check").json();
    assert_eq!(
        health["nodes"].as_array().unwrap().iter().filter(|node| node["running"] == true).count(),
        3,
        "{health}"
    );
    assert_eq!(apis[2].delete("/api/v1/clients/c3").status, 200);
    clients[2].expect_closed();
}
