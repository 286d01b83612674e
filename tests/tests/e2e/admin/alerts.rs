//! The Prometheus alert rules, and the metrics that they depend on.

use ciqadamq_tests::{Broker, BrokerOptions, Cluster, eventually, programs};

use crate::vaults::secrets::text;

#[test]
fn promtool_passes_the_rule_tests() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus");
    let args = ["test", "rules", "alerts.test.yml", "alerts-daily.test.yml"];
    let output = programs::find("promtool").args(args).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn rules_use_only_documented_metrics() {
    let rules = include_str!("../../../../deploy/prometheus/alerts.yml");
    let manual = include_str!("../../../../docs/reference/metrics.md");
    for name in rules.split(|c: char| c != '_' && !c.is_alphanumeric()).filter(|word| word.starts_with("ciqadamq_")) {
        assert!(['`', '{'].iter().any(|end| manual.contains(&format!("| `{name}{end}"))), "{name}");
    }
}

#[test]
fn each_rule_has_a_severity_that_the_manual_explains() {
    let rules = include_str!("../../../../deploy/prometheus/alerts.yml");
    let manual = include_str!("../../../../docs/operating/monitor.md");
    assert_eq!(rules, include_str!("../../../../deploy/helm/alerts.yml"));
    for rule in rules.split("- alert: ").skip(1) {
        let severity = rule.split_once("labels: {severity: ").and_then(|(_, rest)| rest.split('}').next());
        assert!(severity.is_some_and(|level| manual.contains(&format!("\n| `{level}` |"))), "{rule}");
    }
}

#[test]
fn each_runbook_link_leads_to_a_row() {
    let rules = include_str!("../../../../deploy/prometheus/alerts.yml");
    let runbook = include_str!("../../../../docs/operating/recover.md");
    let anchors: Vec<_> = rules.lines().filter_map(|line| line.split_once("docs/operating/recover.md#")).collect();
    assert!(anchors.len() >= 5, "{anchors:?}");
    for (_, anchor) in anchors {
        assert!(runbook.contains(&format!("| <a id=\"{anchor}\"></a>")), "{anchor}");
    }
}

#[test]
fn the_drop_counter_starts_at_zero() {
    let metrics = Broker::start_default().rest.get("/metrics").text();
    assert!(metrics.contains("ciqadamq_messages_dropped_total{reason=\"queue_full\"} 0\n"), "{metrics}");
}

#[test]
fn users_are_not_writable_without_a_quorum() {
    let cluster = Cluster::start(2, |_| BrokerOptions::new());
    let wait_writable = |node: u8, value: f64| {
        let matches = || (cluster[node].rest.metric("ciqadamq_users_writable", &[]) == value).then_some(());
        eventually(&format!("users_writable is {value} on node {node}"), matches);
    };
    let leads = |node: &u8| cluster[*node].rest.metric("ciqadamq_users_raft_role", &["leader"]) == 1.0;
    let leader = eventually("a leader", || cluster.ids().find(leads));
    let follower = 3 - leader;
    for (running, paused) in [(leader, follower), (follower, leader)] {
        wait_writable(running, 1.0);
        cluster.stop(paused);
        wait_writable(running, 0.0);
        cluster.resume(paused);
    }
}
