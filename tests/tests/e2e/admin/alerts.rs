//! The Prometheus alert rules, and the metrics that they depend on.

use ciqadamq_tests::programs::{self, text};
use ciqadamq_tests::{Broker, BrokerOptions, Cluster, eventually};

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
    let links = rules.lines().filter_map(|line| line.split_once("docs/operating/recover.md#"));
    let fixed: Vec<_> = links.map(|(_, anchor)| anchor).filter(|anchor| !anchor.starts_with("{{")).collect();
    assert!(fixed.len() >= 5, "{fixed:?}");

    // The other links end with a problem's kind or a node's reason. Those start the rows of the reference's tables.
    let reference = include_str!("../../../../docs/reference/problems.md");
    let first_cells = reference.lines().filter_map(|line| line.strip_prefix("| `")?.split(" | ").next());
    let quoted = first_cells.flat_map(|cell| cell.split('`').step_by(2));
    let names: Vec<_> = quoted.filter_map(|text| text.split(':').next()).filter(|name| !name.contains(' ')).collect();
    assert!(names.contains(&"old_backup") && names.contains(&"disk-low"), "{names:?}");
    for anchor in fixed.into_iter().chain(names) {
        assert!(runbook.contains(&format!("<a id=\"{anchor}\"></a>")), "{anchor}");
    }
}

#[test]
fn the_metric_of_the_problems_names_a_node_that_is_down() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new());
    cluster.kill(3);
    cluster[1].rest.wait_for_problem_series(&["node", "3", "unreachable", "critical"], 1.0);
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
