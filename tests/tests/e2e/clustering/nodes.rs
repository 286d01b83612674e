//! The status that nodes report about each other, and adding and removing nodes.

use ciqadamq_tests::{BrokerOptions, Cluster, Version, audit, eventually};
use serde_json::{Value, json};

/// The nodes, as the API of node `n` reports them.
#[track_caller]
fn shown(cluster: &Cluster, n: u8) -> Vec<Value> {
    let response = cluster[n].rest.get("/api/v1/cluster");
    assert_eq!(response.status, 200, "{}", response.text());
    let view = response.json();
    assert_eq!(view["node"], n);
    view["nodes"].as_array().unwrap().clone()
}

#[test]
fn every_node_shows_all_nodes_and_says_which_one_is_gone() {
    let mut cluster = Cluster::start_default();
    cluster[1].user("ua");
    for n in cluster.ids() {
        // Followers learn of a commit only with the next heartbeat.
        let nodes = eventually("all have applied the same", || {
            let nodes = shown(&cluster, n);
            nodes.iter().all(|node| node["users"]["count"] == 1 && node["ready"] == true).then_some(nodes)
        });
        assert_eq!(nodes.iter().map(|node| node["id"].as_u64().unwrap()).collect::<Vec<_>>(), [1, 2, 3]);
        let mut roles: Vec<_> = nodes.iter().map(|node| node["role"].as_str().unwrap()).collect();
        roles.sort_unstable();
        assert_eq!(roles, ["follower", "follower", "leader"]);
        for node in &nodes {
            assert_eq!((&node["reachable"], &node["error"]), (&json!(true), &Value::Null));
            let names: Vec<_> = node["plugins"].as_array().unwrap().iter().map(|plugin| &plugin["name"]).collect();
            assert!(names.iter().any(|name| **name == "ciqadamq-cluster"), "{names:?}");
            let users = &node["rafts"]["users"];
            let leader = nodes.iter().find(|node| node["role"] == "leader").unwrap();
            assert_eq!((&users["leader"], &users["voters"]), (&leader["id"], &json!([1, 2, 3])));
            assert_eq!(users["term"], leader["rafts"]["users"]["term"]);
            assert!(users["last_log_index"].is_u64() && users["applied_index"].is_u64(), "{users}");
            assert!(node["rafts"]["routes"]["leader"].is_u64(), "{node}");
        }
    }

    cluster.kill(3);
    for n in [1, 2] {
        let nodes = shown(&cluster, n);
        let gone = &nodes[2];
        assert_eq!((&gone["id"], &gone["reachable"], &gone["ready"]), (&json!(3), &json!(false), &Value::Null));
        // The error depends on whether an open connection broke or a new one was refused.
        let error = gone["error"].as_str().unwrap_or_default();
        assert!(error.starts_with("not reachable: ") || error.starts_with("no answer: "), "{gone}");
        assert!(nodes[..2].iter().all(|node| node["reachable"] == true), "{nodes:?}");
    }
    let leader = eventually("the two others have a leader", || {
        let nodes = shown(&cluster, 1);
        nodes.iter().find(|node| node["role"] == "leader").and_then(|node| node["id"].as_u64())
    });
    let rest = &cluster[u8::try_from(leader).unwrap()].rest;
    eventually("the metrics say so too", || {
        let reachable = rest.metric("ciqadamq_users_raft_peer_reachable", &["3"]);
        let up = rest.metric("ciqadamq_cluster_node_up", &["3"]);
        (reachable == 0.0 && up == 0.0).then_some(())
    });
    let config = cluster[1].config().display().to_string();
    let output = cluster[1].run(&["cluster", "status", "--config", &config]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    for wanted in ["1 (asked)", "NOT REACHABLE", &format!("users: node {leader} leads, term ")] {
        assert!(text.contains(wanted), "{wanted}\nnot in\n{text}");
    }
    cluster[3].spawn();
    cluster.wait_ready();
    assert_eq!(shown(&cluster, 2)[2]["reachable"], true);
}

#[test]
fn removing_and_adding_a_node_is_audited() {
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().args(&["--log-format", "json"]));
    cluster[1].user("ua");
    cluster.kill(3);
    let response = eventually("a leader without node 3", || {
        let response = cluster[1].rest.delete("/api/v1/cluster/members/3");
        (response.status != 503).then_some(response)
    });
    assert_eq!(response.status, 204, "{}", response.text());
    // Node 3 returns with an empty disk.
    std::fs::remove_dir_all(cluster[3].dir().join("data")).unwrap();
    cluster[3].spawn();
    let add = json!({"id": 3, "url": format!("http://{}", cluster[3].rest.addr)});
    let response = eventually("node 3 has caught up", || {
        let response = cluster[1].rest.post("/api/v1/cluster/members", &add);
        (response.status != 503).then_some(response)
    });
    assert_eq!(response.status, 200, "{}", response.text());
    cluster.wait_ready();
    assert_eq!(shown(&cluster, 3)[2]["users"]["count"], 1);

    let events = cluster[1].audit_events();
    for (name, fields) in audit::documented().into_iter().filter(|(name, _)| name.starts_with("member_")) {
        let event = events.iter().find(|event| event["event"] == name.as_str());
        let event = event.unwrap_or_else(|| panic!("{name} did not occur: {events:?}"));
        assert!(fields.iter().all(|field| !event[field.as_str()].is_null()), "{fields:?} {event}");
        assert_eq!((&event["node"], &event["by"]), (&json!(3), &json!("management")), "{event}");
    }
}

#[test]
fn a_node_that_waits_for_its_cluster_shows_the_metrics_of_users_and_nodes() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    cluster[1].spawn();
    eventually("its API listens", || cluster[1].log().contains("REST API listens").then_some(()));
    cluster.wait_why(1, "not reached");
    for name in ["ciqadamq_users_raft_role{", "ciqadamq_users ", "ciqadamq_cluster_node_up{"] {
        let is_there = || cluster[1].rest.get("/metrics").text().contains(&format!("\n{name}"));
        eventually(name, || is_there().then_some(()));
    }
}

/// Simulates a firewall that leaves a node's API port open, and blocks its port for forwarded messages.
#[test]
fn a_node_that_gets_no_forwarded_messages_reports_it_and_blocks_no_publisher() {
    let mut cluster = Cluster::prepare(3, |_| BrokerOptions::new());
    let detour = cluster.detour(3);
    cluster.ids().for_each(|n| cluster[n].spawn());
    cluster.wait_ready();
    let (root, ua) = (cluster[1].superuser("root"), cluster[1].user("ua"));
    let connect = ua.connect(Version::V5, "phone").persistent(600);
    let (mut phone, _) = cluster[3].connect(&connect).accepted();
    phone.subscribe(&["chat/ua/#"]);
    let mut clean = cluster[3].client(&ua, Version::V5, "clean");
    clean.subscribe(&["chat/ua/#"]);
    let mut backend = cluster[1].client(&root, Version::V5, "backend");
    backend.publish_ok("chat/ua/x", "before", 1);
    phone.expect("chat/ua/x", "before");
    detour.close();
    cluster.wait_why(3, "do not arrive");
    eventually("the others are ready, and say it too", || {
        let others =
            [1, 2].iter().all(|n| cluster[*n].is_ready() && cluster[*n].rest.get("/ready").text().contains("[3]"));
        (!cluster[3].is_ready() && others).then_some(())
    });
    assert_eq!(cluster[1].rest.metric("ciqadamq_cluster_node_reached", &["3"]), 0.0);
    assert_eq!(cluster[1].rest.metric("ciqadamq_cluster_node_reached", &["2"]), 1.0);
    for n in 0..20 {
        backend.publish_ok("chat/ua/x", &n.to_string(), 1);
    }
    // The persistent session still gets its messages, because the session log uses the API port.
    for n in 0..20 {
        phone.expect("chat/ua/x", &n.to_string());
    }
    detour.open();
    cluster.wait_ready();
    eventually("forwarding resumes", || {
        (cluster[1].rest.metric("ciqadamq_cluster_node_reached", &["3"]) == 1.0).then_some(())
    });
    backend.publish_ok("chat/ua/x", "after", 1);
    clean.until("chat/ua/x", "after");
}
