//! What the broker counts.

use std::fs;
use std::path::Path;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Connect, Link, Version};

#[test]
fn the_documented_metrics_are_there_and_count() {
    let broker = Broker::start(BrokerOptions::new().set("acl.on_deny", "drop"));
    let mut watcher = broker.watch();
    let ua = broker.user("ua");
    let mut phone = broker.client(&ua, Version::V5, "phone");
    phone.subscribe(&["chat/ua/#"]);
    assert!(!phone.may_subscribe("#"));
    phone.publish(&Publish::new("chat/ub/x", "forged", 1));
    phone.publish_ok("chatsync", "x", 1);
    watcher.publish("chat/ua/x", "y");
    phone.expect("chat/ua/x", "y");
    watcher.publish("chat/ua/x", "z");
    phone.expect("chat/ua/x", "z");
    broker.connect(&Connect::new(Version::V5, Link::Tcp, "x").login(&ua.username, "guess")).refused();

    let at_least = |name: &str, labels: &[&str], least: f64| {
        let value = broker.rest.metric(name, labels);
        assert!(value >= least, "{name} {labels:?} is {value}, not {least} or more");
    };
    at_least("ciqadamq_connections", &[], 2.0);
    at_least("ciqadamq_sessions", &[], 2.0);
    at_least("ciqadamq_messages_received_total", &[], 2.0);
    at_least("ciqadamq_messages_delivered_total", &[], 3.0);
    at_least("ciqadamq_auth_logins_total", &["ok"], 2.0);
    at_least("ciqadamq_auth_logins_total", &[], 3.0);
    at_least("ciqadamq_auth_login_seconds_count", &[], 3.0);
    at_least("ciqadamq_acl_publish_refused_total", &["not_granted"], 1.0);
    at_least("ciqadamq_acl_subscribe_refused_total", &["not_granted"], 1.0);
    at_least("ciqadamq_router_misses_total", &[], 2.0);
    at_least("ciqadamq_router_hits_total", &[], 1.0);
    at_least("ciqadamq_rest_requests_total", &[], 2.0);
    at_least("ciqadamq_users", &[], 2.0);
}

#[test]
fn the_exposition_is_well_formed() {
    let broker = Broker::start_default();
    broker.user("ua");
    let response = broker.rest.get("/metrics");
    assert!(response.header("content-type").unwrap().starts_with("text/plain"));
    for line in response.text().lines().filter(|line| !line.is_empty()) {
        if let Some(comment) = line.strip_prefix('#') {
            assert!(comment.starts_with(" HELP ") || comment.starts_with(" TYPE "), "{line}");
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap();
        assert!(series.starts_with("ciqadamq_") || series.starts_with("process_"), "{line}");
        assert!(value.parse::<f64>().is_ok(), "{line}");
        assert!(!line.contains("ua-token"), "no name of a user is a label: {line}");
    }
}

#[test]
fn the_reference_has_each_exported_metric_with_its_type_and_help_text() {
    let secrets = tempfile::TempDir::new().unwrap();
    let cluster = Cluster::start(2, |_| {
        BrokerOptions::new()
            .set("acl.on_deny", "drop")
            .set("secrets.provider", "files")
            .set("secrets.dir", secrets.path().display().to_string())
            .set("secrets.start_timeout_secs", 0)
    });
    let node = &cluster[1];
    let ua = node.user("ua");
    let mut phone = node.client(&ua, Version::V5, "phone");
    assert!(!phone.may_subscribe("#"));
    phone.publish(&Publish::new("chat/ub/x", "forged", 1));
    node.connect(&ua.connect(Version::V5, "x").login("nobody", "guess")).refused();
    assert_eq!(ciqadamq_tests::request(node.rest.addr, "GET", "/metrics", &[], None).unwrap().status, 401);

    // A single node and a cluster node each have metrics that the other lacks.
    let alone = Broker::start_default();
    let shown = node.rest.get("/metrics").text() + &alone.rest.get("/metrics").text();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/metrics.md");
    let reference = fs::read_to_string(path).unwrap();
    let comments: Vec<_> = shown.lines().filter(|line| line.starts_with('#')).collect();
    assert!(!comments.is_empty(), "{shown}");
    for comment in comments {
        let [_, _, name, text] = comment.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{comment}") };
        let row = reference.lines().find(|row| row.starts_with('|') && row.split(['`', '{']).nth(1) == Some(name));
        assert!(row.is_some_and(|row| row.contains(&format!("| {text} |"))), "{comment}: {row:?}");
    }
}
