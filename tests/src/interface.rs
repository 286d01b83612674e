//! Lists the public names of the binary under test. The fixture generator records them, and tests compare them.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::fixtures::Release;
use crate::kafka::{self, Kafka};
use crate::mqtt::Publish;
use crate::{
    Broker, BrokerOptions, Client, Cluster, Link, Rest, Version, command, eventually, eventually_within, fixtures,
    random_token, request,
};

/// The lines of a listing.
pub type Names = BTreeSet<String>;

/// Runs a command and returns its standard output.
///
/// # Panics
/// If it fails.
#[track_caller]
pub fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Every subcommand, alone and with each of its flags.
pub fn flags() -> Names {
    let dir = TempDir::new().unwrap();
    let (mut names, mut pending) = (Names::new(), vec!["ciqadamq".to_owned()]);
    while let Some(path) = pending.pop() {
        let help = stdout(command(dir.path()).args(path.split(' ').skip(1)).arg("-h"));
        let section = |title| help.lines().skip_while(move |line| *line != title).take_while(|line| !line.is_empty());
        // Wrapped descriptions are indented further than names.
        let commands = section("Commands:").filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        pending.extend(commands.filter(|name| !["", "help"].contains(name)).map(|name| format!("{path} {name}")));
        for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --")) {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            names.extend(flags.map(|flag| format!("{path} {}", flag.trim_end_matches(','))));
        }
        names.insert(path);
    }
    names
}

/// The configuration that `command` sees: `section.key = value`, or `# section.key` for a key without a value.
pub fn config(command: &mut Command) -> Names {
    let text = stdout(command.args(["check-config", "--print"]));
    let (mut names, mut section) = (Names::new(), String::new());
    for line in text.lines().skip_while(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.replace(']', ".");
        } else if let Some(key) = line.strip_prefix("# ").and_then(|rest| rest.strip_suffix(" is not set")) {
            names.insert(format!("# {section}{key}"));
        } else if line.contains(" = ") {
            names.insert(format!("{section}{line}"));
        }
    }
    names
}

/// The operations in the OpenAPI document, alone and with each of their parameters.
pub fn routes() -> Names {
    let document = Broker::start_default().rest.get("/api/v1/openapi.json").json();
    let mut names = Names::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let query = operation["parameters"].as_array().into_iter().flatten().filter(|p| p["in"] == "query");
            names.extend(query.map(|parameter| format!("{route}?{}", parameter["name"].as_str().unwrap())));
            names.insert(route);
        }
    }
    names
}

/// The plugins and metrics of a single node.
pub fn single_node() -> Names {
    let options = BrokerOptions::new()
        .set("secrets.provider", "files")
        .set("secrets.dir", ".")
        .set("mqtt.connect_timeout_secs", 2)
        .set("limits.unauthenticated_per_address", 4);
    let token = random_token();
    let (options, http_api) = Rest::http_api(options.outside_token(&token));
    let broker = Broker::start_with_files(options, |dir| fs::write(dir.join("api-token"), &token).unwrap());
    // A metric with labels appears only after its first event.
    let ua = broker.user("ua");
    let (mut connect, denied) = (ua.connect(Version::V5, "phone"), Publish::new("denied", "", 1));
    let (mut phone, _) = broker.connect(&connect).accepted();
    assert!(!phone.may_subscribe("#"));
    phone.publish(&denied);
    assert_eq!(request(broker.rest.addr, "GET", "/metrics", &[], None).unwrap().status, 401);
    request(broker.ws, "GET", "/", &[], None).ok(); // Not a WebSocket upgrade; the response does not matter.
    let mut silent = vec![Client::open(&connect, broker.tcp).unwrap()];
    connect.link = Link::ws();
    silent.extend((0..8).filter_map(|_| Client::open(&connect, broker.ws).ok()));
    for client in &mut silent {
        client.expect_closed();
    }
    &plugins(&broker, &http_api) | &metrics(&broker)
}

/// The plugins and metrics of the nodes of a cluster.
pub fn cluster() -> Names {
    let (options, http_api) = Rest::http_api(BrokerOptions::new());
    let cluster = Cluster::start(2, |node| if node == 1 { options.clone() } else { BrokerOptions::new() });
    cluster[1].user("ua");
    let metrics = eventually("the nodes report on their peers", || {
        let names = &metrics(&cluster[1]) | &metrics(&cluster[2]);
        let has = |part: &&str| names.iter().any(|name| name.contains(part));
        ["_peer_lag", "_peer_reachable", "_node_up", "_node_reached"].iter().all(has).then_some(names)
    });
    &plugins(&cluster[1], &http_api) | &metrics
}

/// The plugins and metrics that a node has only with the Kafka bridges.
pub fn kafka_bridges() -> Names {
    let kafka = Kafka::start_mock();
    let bridges = ["rmqtt-bridge-egress-kafka", "rmqtt-bridge-ingress-kafka"];
    let (options, http_api) =
        Rest::http_api(BrokerOptions::new().set("plugins.dir", ".").set("plugins.enable", bridges));
    let ingress = format!(
        "[[bridges]]\nenable = true\nname = 'fixture'\nservers = '{}'\n[[bridges.entries]]\n\
         remote = {{topic = '{}', group_id = 'fixture'}}\nlocal.topic = 'news'\n",
        kafka.addr, kafka.topic
    );
    let broker = Broker::start_with_files(options, |dir| {
        fixtures::write_kafka_egress(dir, &kafka);
        fs::write(dir.join("rmqtt-bridge-ingress-kafka.toml"), ingress).unwrap();
    });
    let metrics = eventually_within(kafka::WAIT, "the ingress reports its partitions", || {
        Some(metrics(&broker)).filter(|names| names.iter().any(|name| name.contains("_kafka_partitions")))
    });
    plugins(&broker, &http_api).into_iter().chain(metrics).filter(|name| name.contains("kafka")).collect()
}

/// The metrics of a running broker whose names contain one of these texts.
pub fn metrics_with(broker: &Broker, parts: &[&str]) -> Names {
    metrics(broker).into_iter().filter(|name| parts.iter().any(|part| name.contains(part))).collect()
}

/// The flags, keys, plugins and metrics that the changelog has removed since the last release.
pub fn removed() -> Names {
    let changelog = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../CHANGELOG.md")).unwrap();
    removed_since(&changelog, &Release::LAST.version())
}

/// All that stands in backticks under a heading `### Removed`, in the sections above that of `version`.
fn removed_since(changelog: &str, version: &str) -> Names {
    let heading = format!("\n## {version}\n");
    let (newer, _) = changelog.split_once(&heading).unwrap_or_else(|| panic!("the changelog lacks {version}"));
    let sections = newer.split("\n#").filter_map(|section| section.strip_prefix("## Removed\n"));
    sections.flat_map(|section| section.split('`').skip(1).step_by(2)).map(String::from).collect()
}

/// The lines of a listing, without those about a flag, key, plugin or metric in `removed`.
pub fn without(mut lines: Names, removed: &Names) -> Names {
    lines.retain(|line| !subject_of(line).is_some_and(|name| removed.contains(name)));
    lines
}

/// The name by which the changelog would remove a line of a listing. A subcommand or a route has none.
fn subject_of(line: &str) -> Option<&str> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        // A histogram has its labels on series with these suffixes.
        ["metric", series, "label", _] => {
            ["_bucket", "_count", "_sum"].iter().find_map(|suffix| series.strip_suffix(suffix)).or(Some(series))
        }
        ["metric" | "plugin" | "#", name, ..] | [name, "=", ..] => Some(name),
        ["ciqadamq", .., flag] if flag.starts_with('-') => Some(flag),
        _ => None,
    }
}

fn plugins(broker: &Broker, http_api: &Rest) -> Names {
    http_api.wait_listening();
    let list = |api: &str, node: &Value| -> Names {
        let plugins = node["plugins"].as_array().unwrap_or_else(|| panic!("{api} lists no plugins: {node}"));
        plugins.iter().map(|plugin| format!("plugin {} in {api}", plugin["name"].as_str().unwrap())).collect()
    };
    let node = &broker.rest.get("/api/v1/cluster").json()["nodes"][0];
    &list("ciqadamq-rest", node) | &list("rmqtt-http-api", &http_api.get("/api/v1/plugins").json()[0])
}

/// The names, types and labels of a running broker's metrics.
pub fn metrics(broker: &Broker) -> Names {
    let mut names = Names::new();
    for line in broker.rest.get("/metrics").text().lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            names.insert(format!("metric {name_and_type}"));
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split("\",").filter_map(|pair| pair.split_once('='));
            names.extend(labels.map(|(label, _)| format!("metric {name} label {label}")));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(lines: &[&str]) -> Names {
        lines.iter().copied().map(String::from).collect()
    }

    #[test]
    fn only_the_removals_of_later_releases_count() {
        let changelog = "# Changelog\n\n## 3.1.0\n\n### Removed\n\n- `--old` and `a.b`\n\n### Fixed\n\n- `fixed`\n\n\
            ## 3.0.0\n\n### Removed\n\n- `plugin`\n\n## 2.8.0\n\n### Removed\n\n- `earlier`\n";
        assert_eq!(removed_since(changelog, "2.8.0"), names(&["--old", "a.b", "plugin"]));
        assert_eq!(removed_since(changelog, "3.1.0"), names(&[]));
    }

    #[test]
    fn a_removal_skips_only_the_lines_about_that_name() {
        let removed = names(&["--old", "a.b", "a.unset", "delivery", "wait_seconds", "status"]);
        let gone = names(&[
            "ciqadamq users list --old",
            "a.b = 1",
            "# a.unset",
            "plugin delivery in ciqadamq-rest",
            "metric wait_seconds histogram",
            "metric wait_seconds_bucket label le",
        ]);
        let kept = names(&[
            "ciqadamq status",
            "ciqadamq status --older",
            "a.bc = 1",
            "plugin delivery-2 in ciqadamq-rest",
            "metric wait_seconds_max gauge",
            "metric requests label status",
        ]);
        assert_eq!(without(&gone | &kept, &removed), kept);
    }
}
