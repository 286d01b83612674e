//! The sites of `init`, the chart and Compose, with the real binary.
//!
//! Helm and Compose render each site. No container engine takes part: namespaces give a node its paths, its user and
//! its network, and a substitute for `/proc/meminfo` gives it its memory limit.

mod chart;
mod chat;
mod compose;
mod engine;
mod machine;
pub mod mailbox;
pub mod manual;
mod proxy;
mod secrets;
mod shell;
mod systemd;
mod upgrade;
mod volumes;

use std::collections::BTreeMap;

use ciqadamq_tests::in_namespace;
use serde_json::json;

use self::compose::Project;
use self::machine::{Container, Machine};

const BACKEND_URL: &str = "http://backend:3000/events";
/// The variable in Compose, the file in the chart's Secret, and the value.
const SECRETS: [(&str, &str, &str); 5] = [
    ("API_TOKEN", "api-token", "5b1c0e7d94a3f2861d7e0c5a3b9f4e28"),
    ("REPL_TOKEN", "repl-token", "c47a1f08e35d9b62a0f8d1c6e27b5493"),
    ("AUTH_PEPPER", "pepper", "09e6d3b8a41c7f25b8e4a07d6c1f3952"),
    ("API_TOKEN_BACKEND", "api-token-backend", "7f20a9c5d13e8b46f5a2c90e1d7b3864"),
    ("WEBHOOK_SECRET_BACKEND", "webhook-secret-backend", "whsec_dGhlIHNlY3JldCBvZiB0aGVzZSB0aHJlZSBzaXRlcw=="),
];
const REDACTED: &str = r#""(redacted)""#;
/// The ends of the keys that describe a platform's addresses, paths and delays.
const PLATFORM_KEYS: [&str; 12] = [
    "api.addr",
    "include",
    "shutdown_delay_secs",
    "_addr",
    "_addrs",
    "_laddr",
    "proxy_protocol",
    "_from",
    "db.url",
    "api.token_overlap_secs",
    "secrets.provider",
    "secrets.dir",
];

#[test]
fn all_three_give_the_same_settings_and_pass_the_production_check() {
    in_namespace(|| {
        let machine = Machine::new();
        for (megabytes, disk) in [(256, 1), (1024, 20), (1536, 2), (4096, 20), (12_288, 50), (49_152, 20)] {
            let of_init = machine.init(
                megabytes << 20,
                &format!("--preset chat --memory {megabytes}MB --disk {disk}GB --backend {BACKEND_URL}"),
            );
            let values = json!({"preset": "chat", "backendUrl": BACKEND_URL, "memory": format!("{megabytes}Mi"),
                "volume": {"size": format!("{disk}Gi")}});
            let project = Project::with_preset(&format!("PRESET_MEMORY={megabytes}MB\nPRESET_DISK={disk}GB"));
            let [of_init, of_chart, of_compose] =
                [of_init, chart::pods(&machine, &values).remove(0), project.nodes().remove(0)].map(|node| {
                    assert_eq!(node.memory_bytes, Some(megabytes << 20));
                    chat_settings(&machine, &node)
                });
            assert_eq!(of_init["limits.memory_bytes"], (megabytes << 20).to_string());
            assert!(of_init["http_groups"].contains("batches = true"), "{of_init:?}");
            assert_eq!(differences(&of_init, &of_chart), [""; 0], "the chart with {megabytes} MB");
            assert_eq!(differences(&of_init, &of_compose), [""; 0], "Compose with {megabytes} MB");
        }
    });
}

#[test]
fn the_chart_and_compose_have_the_same_default_sizes() {
    in_namespace(|| {
        let machine = Machine::new();
        let pod = chart::pods(&machine, &json!({"preset": "chat", "backendUrl": BACKEND_URL})).remove(0);
        let of_compose = chat_settings(&machine, &Project::with_preset("").nodes()[0]);
        assert_eq!([&of_compose["preset.memory"], &of_compose["preset.disk"]], [r#""4GB""#, r#""20GB""#]);
        assert_eq!(differences(&chat_settings(&machine, &pod), &of_compose), [""; 0]);
    });
}

#[test]
fn the_production_check_names_exactly_the_plain_ports_that_the_chart_publishes() {
    in_namespace(|| {
        let machine = Machine::new();
        let values = json!({"preset": "chat", "amqp": {"enabled": true},
            "loadBalancer": {"enabled": true, "plainPorts": true}});
        let refusal = machine.run(&chart::pods(&machine, &values)[0], "check-config --production").unwrap_err();
        let findings = refusal.lines().filter_map(|line| line.strip_prefix("  ")?.split(':').next());
        assert_eq!(Vec::from_iter(findings), ["mqtt.tcp_addr", "mqtt.ws_addr"], "{refusal}");
    });
}

#[test]
fn compose_with_the_preset_publishes_only_tls_to_the_outside() {
    assert_eq!(Project::with_preset("PUBLISH_ADDR=192.0.2.1").public_ports(), ["8443", "8883"]);
    let files = "COMPOSE_FILE=docker-compose.yml:docker-compose.chat.yml:docker-compose.amqp.yml";
    let with_amqp = Project::with_preset(files);
    assert_eq!(with_amqp.public_ports(), ["8443", "8883"]);
    assert!(with_amqp.services()["haproxy"]["ports"].to_string().contains("5672"));
}

#[test]
fn compose_gives_the_nodes_no_swap_beyond_their_memory() {
    let services = Project::with_preset("PRESET_MEMORY=1GB").services();
    for node in ["node1", "node2", "node3"] {
        assert_eq!([&services[node]["mem_limit"], &services[node]["memswap_limit"]], ["1073741824"; 2]);
    }
}

#[test]
fn compose_tells_the_nodes_of_a_backend_whose_preset_is_not_selected() {
    let project = Project::with_preset("COMPOSE_FILE=docker-compose.yml:docker-compose.amqp.yml");
    let environment = &project.services()["node1"]["environment"];
    assert!(environment["CIQADAMQ_CONFIG"].as_str().unwrap().ends_with("cluster.toml"));
    assert_eq!(environment["PRESET_BACKEND_URL"], BACKEND_URL);
}

#[test]
fn compose_gives_the_nodes_each_variable_of_its_file() {
    in_namespace(|| {
        let machine = Machine::new();
        let token = "3d9a61c07be54f28a1c6e93b70d2854f";
        let project = Project::with_preset(&format!(
            "API_TOKEN_PROMETHEUS={token}\nWEBHOOK_HEADERS_BACKEND=X-Key:gateway\nAWAIT_RESTORE=TRUE"
        ));
        let sections = "[api.tokens.prometheus]\nscopes = ['read']\n[http_groups.backend]\nheaders = true\n";
        project.edit("cluster.toml", "[db]\n", &format!("{sections}[db]\n"));
        for node in project.nodes() {
            // The production check reads each secret.
            assert_eq!(chat_settings(&machine, &node)["await_restore"], "true");
        }
    });
}

#[test]
fn one_edit_overrides_the_preset_on_all_nodes_of_compose() {
    in_namespace(|| {
        let machine = Machine::new();
        let project = Project::with_preset("PRESET_BACKEND_URL=");
        project.edit("cluster.toml", "[mqtt]\n", "[mqtt]\nmax_mqueue_len = 123\n");
        for node in project.nodes() {
            let settings = chat_settings(&machine, &node);
            assert_eq!([&settings["mqtt.max_mqueue_len"], &settings["http_groups"]], ["123", "{}"]);
        }
    });
}

/// The settings of a node that passes the production check, apart from those of its platform.
#[track_caller]
fn chat_settings(machine: &Machine, node: &Container) -> BTreeMap<String, String> {
    let printed = machine.run(node, "check-config --production --print").unwrap();
    // Secrets are among the settings only if they come from the environment.
    let printed = printed.replace(&format!(" secret = {REDACTED},"), "").replace(&format!(" token = {REDACTED},"), "");
    let mut settings = settings(&printed);
    settings.retain(|key, value| value != REDACTED && !PLATFORM_KEYS.iter().any(|end| key.ends_with(end)));
    settings
}

/// The values in the output of `check-config --print`, by their keys.
fn settings(printed: &str) -> BTreeMap<String, String> {
    let mut section = String::new();
    let mut settings = BTreeMap::new();
    for line in printed.lines().filter(|line| !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.replace(']', ".");
        } else if let Some((key, value)) = line.split_once(" = ") {
            settings.insert(format!("{section}{key}"), value.into());
        }
    }
    assert!(settings.len() > 100, "{printed}");
    settings
}

fn differences(left: &BTreeMap<String, String>, right: &BTreeMap<String, String>) -> Vec<String> {
    let keys = left.keys().chain(right.keys().filter(|key| !left.contains_key(*key)));
    let differing = keys.filter(|key| left.get(*key) != right.get(*key));
    differing.map(|key| format!("{key}: {:?} and {:?}", left.get(key), right.get(key))).collect()
}
