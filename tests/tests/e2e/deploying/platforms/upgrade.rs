//! Sites of earlier releases with their own edits keep their settings through an upgrade. Their limits may rise.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{in_namespace, interface};
use serde_json::json;
use tempfile::TempDir;

use super::compose::{DEPLOY, Project};
use super::machine::{Container, Machine};
use super::{BACKEND_URL, chart, differences, settings};

const GROUP: &str = "[http_groups.app]\nurl = 'https://app.example/events'\nfilters = ['chatsync']\nbatches = false\n";
const FROM_THE_FORMULA: [&str; 7] = [
    "mqtt.msg_max_msgs",
    "mqtt.msg_max_bytes",
    "mqtt.msg_max_memory_bytes",
    "mqtt.max_connections",
    "limits.input_bytes_per_user",
    "limits.memory_bytes",
    "limits.disk_bytes",
];
/// The defaults of the last release that the changelog replaces.
const FORMER_DEFAULTS: [(&str, &str); 7] = [
    ("mqtt.close_when_unavailable", "false"),
    ("mqtt.disconnect_without_quorum_secs", "0"),
    ("mqtt.erase_within_secs", "0"),
    ("mqtt.idempotency_keys", "0"),
    ("mqtt.max_topic_aliases", "32"),
    ("mqtt.replace_control_characters", "false"),
    ("auth_http.http_method", "\"get\""),
];
const OVERRIDE: &str = "services: {node1: {mem_limit: 3g, environment: {MSG_MAX_MSGS: '500000'}}}";

#[test]
fn the_new_chart_and_compose_files_give_the_settings_of_the_released_ones() {
    in_namespace(|| {
        let machine = Machine::new();
        for release in Release::V2_7.and_later() {
            compare_sites(release, &machine, |old, new| {
                assert_eq!(changes(effective(&machine, old), effective(&machine, new)), [""; 0], "{release:?}");
            });
        }
    });
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_has_the_same_settings_as_each_upgraded_site() {
    in_namespace(|| {
        let machine = Machine::new();
        let current = machine.binary.replace(Release::V2_8.binary());
        let removed = interface::removed();
        let compare = |old: &Container, new: &Container| {
            let mut before = effective(&machine, old);
            before.retain(|key, value| !removed.contains(key) && !FORMER_DEFAULTS.contains(&(key, value)));
            let released = machine.binary.replace(current.clone());
            let mut after = effective(&machine, new);
            machine.binary.replace(released);
            // New keys have their defaults, which another test holds.
            after.retain(|key, _| before.contains_key(key));
            assert_eq!(changes(before, after), [""; 0]);
        };
        compare_sites(Release::V2_8, &machine, compare);

        let options = "--memory 4GB --backend https://app.example/events --accept api.addr,mqtt.tcp_addr,mqtt.ws_addr,\
            api.internal_addr,cluster.grpc_laddr";
        let node = machine.init(8 << 30, options);
        let site = Path::new(node.mounts[0].split(':').next().unwrap()).join("site/node1.toml");
        let edited = fs::read_to_string(&site).unwrap().replace("max_mqueue_len = 10000", "max_mqueue_len = 123");
        fs::write(site, edited.replace("[http_groups.backend]", "[http_groups.backend]\nbatches = false")).unwrap();
        assert_eq!(effective(&machine, &node)["mqtt.max_mqueue_len"], "123");
        compare(&node, &node);
    });
}

/// The differences, apart from the limits that the formula has raised or added.
fn changes(mut before: BTreeMap<String, String>, mut after: BTreeMap<String, String>) -> Vec<String> {
    for key in FROM_THE_FORMULA {
        let [old, new] = [&mut before, &mut after].map(|settings| settings.remove(key).map(|text| text.parse::<u64>()));
        if let (Some(Ok(old)), Some(Ok(new))) = (old, new) {
            assert!(new >= old, "{key} falls from {old} to {new}");
        }
    }
    differences(&before, &after)
}

/// Calls `compare` with a node of each site, before and after the upgrade.
fn compare_sites(release: Release, machine: &Machine, compare: impl Fn(&Container, &Container)) {
    let dir = TempDir::new().unwrap();
    release.unpack("deploy", dir.path());
    let deploy = dir.path().join("deploy");
    let has_preset = release >= Release::V2_8;

    let chat = include_str!("../../../../../configs/chat.toml");
    let mut charts = vec![
        json!({}),
        json!({"memory": "256Mi", "replicas": 1, "volume": {"size": "1Gi"}}),
        json!({"config": format!("[mqtt]\nmax_connections = 150000\n{GROUP}"), "amqp": {"enabled": true}}),
        json!({"config": chat, "memory": "12Gi", "volume": {"size": "50Gi"}, "prometheus": {"enabled": true}}),
    ];
    charts.extend(has_preset.then(|| json!({"preset": "chat", "backendUrl": BACKEND_URL})));
    for values in charts {
        let old = chart::pods_of(deploy.join("helm").to_str().unwrap(), machine, &values);
        compare(&old[0], &chart::pods(machine, &values)[0]);
    }

    // The changelog asks a site without the preset for PLAIN_PUBLISH_ADDR, which its old files ignore.
    let project = Project::new(&deploy, "PUBLISH_ADDR=192.0.2.1\nPLAIN_PUBLISH_ADDR=192.0.2.1\nRUST_LOG=warn");
    project.edit("cluster.toml", "[db]", &format!("msg_max_bytes = '1GB'\n{GROUP}[db]"));
    project.write("docker-compose.override.yml", OVERRIDE);
    compare_checkouts(&project, &compare);
    if has_preset {
        let project = Project::new(&deploy, &format!("PRESET_BACKEND_URL={BACKEND_URL}"));
        project.edit(".env", "#COMPOSE_FILE=", "COMPOSE_FILE=");
        compare_checkouts(&project, &compare);
    }
}

#[test]
fn compose_without_the_preset_publishes_its_plain_ports_only_after_the_upgrade_step() {
    let public_ports = |lines| Project::new(Path::new(DEPLOY), lines).public_ports();
    assert_eq!(public_ports(""), ["8443", "8883"]);
    let all = ["1883", "1884", "1885", "2883", "8083", "8084", "8085", "8443", "8883", "9083"];
    assert_eq!(public_ports("PLAIN_PUBLISH_ADDR=0.0.0.0"), all);
}

/// Calls `compare` with each node of a Compose project, before and after the operator updates the checkout.
fn compare_checkouts(project: &Project, compare: impl Fn(&Container, &Container)) {
    let old_ports = project.public_ports();
    let old = project.nodes();
    project.check_out(Path::new(DEPLOY), &["cluster.toml"]);
    assert_eq!(project.public_ports(), old_ports);
    for (old, new) in old.iter().zip(project.nodes()) {
        assert_eq!(old.memory_bytes, new.memory_bytes);
        compare(old, &new);
    }
}

#[track_caller]
fn effective(machine: &Machine, node: &Container) -> BTreeMap<String, String> {
    settings(&machine.run(node, "check-config --print").unwrap())
}
