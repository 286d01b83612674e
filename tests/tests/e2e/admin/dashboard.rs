//! The Grafana dashboard, against the metrics of a running cluster.

use std::fs;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::programs::{self, text};
use ciqadamq_tests::{BrokerOptions, Cluster, Version, eventually, free_addresses};
use serde_json::{Value, json};

use crate::admin::operations::amqp_queues::declare_queue;

/// Each query, and each label of its legend, as an expression that is 1 if it has a result.
fn checks() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(include_str!("../../../../deploy/grafana/ciqadamq.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let mut checks = Vec::new();
    for target in panels.flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap().replace("$job", "ciqadamq").replace("$__rate_interval", "5m");
        checks.push(format!("count({query}) > bool 0"));
        for rest in target["legendFormat"].as_str().unwrap().split("{{").skip(1) {
            let (label, _) = rest.split_once("}}").unwrap();
            checks.push(format!("count(({query}) unless on ({label}) vector(1)) > bool 0"));
        }
    }
    checks
}

/// A line of a scrape as promtool's input, with the labels that Prometheus adds.
fn series(line: &str, node: u8) -> Value {
    let (series, value) = line.rsplit_once(' ').unwrap();
    let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
    let series = format!("{name}{{job=\"ciqadamq\",instance=\"node{node}\",{labels}");
    json!({"series": series, "values": format!("{value} {value} {value}")})
}

#[test]
fn promtool_finds_data_for_every_query() {
    let amqp = free_addresses::<2>();
    let cluster = Cluster::start(2, |n| {
        BrokerOptions::new().set("acl.on_deny", "drop").set("rabbitmq.amqp_addr", amqp[usize::from(n) - 1].to_string())
    });
    cluster.wait_session_voters(&[1, 2]);
    // Labelled series appear with their first event.
    let mut phone = cluster[1].client(&cluster[1].user("ua"), Version::V5, "phone");
    assert!(!phone.may_subscribe("#"));
    phone.publish(&Publish::new("forbidden", "", 1));
    declare_queue(&cluster[1], "jobs", "jobs.#");
    let is_sampled = || cluster[1].rest.metric("ciqadamq_backend_queues", &[]) == 1.0;
    eventually("the queue is sampled", || is_sampled().then_some(()));

    let mut input = Vec::new();
    for node in cluster.ids() {
        let scrape = cluster[node].rest.get("/metrics").text();
        input.extend(scrape.lines().filter(|line| line.starts_with("ciqadamq_")).map(|line| series(line, node)));
    }
    let expect = |check| json!({"expr": check, "eval_time": "2m", "exp_samples": [{"labels": "{}", "value": 1}]});
    let checks: Vec<_> = checks().into_iter().map(expect).collect();
    assert!(checks.len() > 30, "{checks:?}");
    // JSON is valid YAML.
    let file = cluster[1].dir().join("dashboard.test.yml");
    let tests = json!({"tests": [{"interval": "1m", "input_series": input, "promql_expr_test": checks}]});
    fs::write(&file, tests.to_string()).unwrap();
    let output = programs::find("promtool").args(["test", "rules"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
}
