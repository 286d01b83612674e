//! Three nodes, and an older cluster version.

use std::thread;
use std::time::Duration;

use ciqadamq_tests::Cluster;

use super::*;

#[test]
fn every_node_names_the_error_and_another_takes_over_from_a_killed_one() {
    let app = Application::down();
    let mut cluster = Cluster::start_lean(3, |_| app.options());
    cluster.wait_session_voters(&[1, 2, 3]);
    send(&mut phone(&cluster[1], "ann"), 0..20);
    for node in cluster.nodes() {
        expect_status(node, "bridge", TITLE, &["cannot connect"]);
    }
    app.respond(|request| Some(if request.json["payload"] == "10" { 503 } else { 200 }));
    app.listen(None);
    for node in cluster.nodes() {
        expect_status(node, "failing_messages", GROUP, &["the backend responded with 503"]);
    }

    app.respond(|_| None);
    let open = app.held(1).remove(0);
    cluster.kill(reading_node(&cluster));
    assert_eq!(app.held(2)[1].id(), open.id());
    app.respond(|_| Some(200));
    assert_eq!(texts_of("ann", &app.accepted(21)), [numbers(0..11), numbers(10..20)].concat());
}

#[test]
fn every_node_shows_the_origin_and_the_latency_but_no_path_or_query() {
    let app = Application::start();
    app.respond(|_| {
        thread::sleep(Duration::from_millis(50));
        Some(200)
    });
    let url = format!("http://{}/private-path?key=private-value", app.addr);
    let cluster = Cluster::start_lean(3, |_| app.options().set("http_groups.app.url", url.as_str()));
    send(&mut phone(&cluster[1], "ann"), 0..3);
    for node in cluster.nodes() {
        let details = eventually("the node knows the latency", || {
            let details = node.rest.get("/api/v1/groups/http%2Bapp%2Fchatsync").json();
            details["http"]["latency_millis"].is_u64().then_some(details)
        });
        assert!(details["http"]["latency_millis"].as_u64().unwrap() >= 50, "{details}");
        let shown = node.cli(&format!("queues show --group {GROUP}"), 0);
        assert!(shown.contains(&format!(" http://{}\n", app.addr)) && shown.contains("latency_millis"), "{shown}");
        assert!(!format!("{details}{shown}").contains("private-"), "{details}");
    }
}

#[cfg(unix)]
#[test]
fn a_node_that_cannot_connect_hands_the_queue_to_another() {
    let (app, unreachable) = (Application::start(), Application::down());
    let cluster = Cluster::start_lean(3, |_| unreachable.options());
    send(&mut phone(&cluster[1], "ann"), 0..3);
    let reading = reading_node(&cluster);
    for node in cluster.ids().filter(|node| *node != reading) {
        cluster[node].reload(&[(&unreachable.url(), &app.url())], "configuration reloaded");
    }
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));
}

#[test]
fn at_cluster_version_7_the_messages_wait_and_keep_their_sender() {
    let app = Application::start();
    let mut broker = Broker::start(app.options().set("cluster.version_max", 7));
    send(&mut phone(&broker, "ann"), 0..3);
    expect_status(&broker, "bridge", TITLE, &["cluster version 8"]);
    assert!(app.requests().is_empty());

    broker.set("cluster.version_max", 8);
    broker.restart();
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));
    wait_for_no_problem(&broker);
}

#[test]
fn a_cluster_that_lost_a_node_before_its_version_rose_serves_nobody_without_its_queue() {
    let app = Application::start();
    // The setting leaves the cluster as it is directly after its formation.
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new().set("cluster.version_max", 6));
    cluster.wait_session_voters(&[1, 2, 3]);
    for node in cluster.ids() {
        cluster[node].sigterm();
        cluster[node].set("cluster.version_max", i64::from(u16::MAX));
        cluster[node].set("http_groups.app.url", app.url());
        cluster[node].set(FILTERS, [TOPIC]);
        cluster[node].set("http_groups.app.batches", false);
        cluster[node].set("http_groups.app.secret", SECRET);
    }
    cluster[1].spawn();
    cluster[2].spawn();
    for node in [1, 2] {
        cluster.wait_why(node, "not open until all nodes have started");
    }
    cluster[3].spawn();
    cluster.wait_ready();
    send(&mut phone(&cluster[1], "ann"), 0..3);
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));
}

fn reading_node(cluster: &Cluster) -> u8 {
    eventually("a node reads the queue", || {
        let found = cluster[1].rest.get("/api/v1/sessions/$bridge%2Fhttp%2Bapp%2Fchatsync").json();
        found["session"]["node"].as_u64()?.try_into().ok()
    })
}
