#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use crate::values::read::{File, Reading};
use crate::values::{Config, Overrides, Problems, changed_keys, checks, effective, effective_with_sources, read_all};

const PRESET: &str = "preset = { name = 'chat', memory = '4Gi', disk = '20GB', backend_url = 'https://a.example/in' }";
const CLUSTER: &str = "api.token = 'a-token-for-this-test'
    cluster = { enabled = true, node_id = 1, leader_id = 1, node_grpc_addrs = ['1@a:1', '2@b:1', '3@c:1'] }";

fn read(texts: &[&str], env: &[(&str, &str)]) -> Reading {
    let env = BTreeMap::from_iter(env.iter().copied());
    let file = |(text, name): (&&str, char)| File { path: format!("{name}.toml").into(), text: (*text).into() };
    let files: Vec<_> = texts.iter().zip('a'..).map(file).collect();
    let mut reading = Reading::of(&files, |name| env.get(name).map(OsString::from));
    checks::run(&mut reading, &[]);
    reading
}

#[track_caller]
fn good(texts: &[&str]) -> Config {
    let reading = read(texts, &[]);
    assert!(reading.problems.is_empty(), "{}", Problems(reading.problems));
    reading.config
}

fn problems(texts: &[&str]) -> Vec<String> {
    read(texts, &[]).problems.iter().map(ToString::to_string).collect()
}

/// Sites run with these values, so a change of one needs a line in the changelog.
#[test]
fn the_preset_chat_has_these_settings() {
    let expected = r#"
        [mqtt]
        session_expiry_secs = 2592000
        max_session_expiry_secs = 2592000
        message_expiry_secs = 2592000
        max_mqueue_len = 10000
        msg_max_msgs = 20771000
        msg_max_bytes = "4358MB"
        msg_max_memory_bytes = "1488MB"
        store_overflow = "drop_oldest"
        max_keepalive_secs = 300
        tcp_nodelay = true
        idempotency_keys = 2000000
        max_connections = 86700
        [limits]
        input_messages_per_user = 10000
        input_bytes_per_user = "38MB"
        account_bytes = "4MB"
        memory_bytes = "4GB"
        [presence]
        grace_secs = 5
        [events]
        push_wait_secs = 10
        max_bytes = 3072
        [acl]
        publish_topics = ["chatsync/{userid}"]
        on_deny = "drop"
        [api.tokens.backend]
        scopes = ["publish", "users", "read"]
        userid_pattern = ".*[0-9].*|.{20,}"
        [http_groups.backend]
        url = "https://a.example/in"
        filters = ["chatsync/+", "$events/offline/+", "$events/delivered/+", "$events/presence/+", "$events/dropped/+"]
        batches = true
        [plugins]
        disable = ["rmqtt-cluster-raft"]"#;
    let differences = changed_keys(&good(&[expected, CLUSTER]), &good(&[PRESET, CLUSTER]));
    assert_eq!(differences, ["preset.name", "preset.memory", "preset.disk", "preset.backend_url"]);
}

#[test]
fn each_layer_overrides_the_lower_ones_and_is_named_as_the_source() {
    let shared = format!("{PRESET}\nmqtt.max_mqueue_len = 7\nmqtt.msg_max_msgs = 8\nmqtt.msg_queue_cap = 3");
    let own = "mqtt.msg_max_msgs = 9\nhttp_groups.backend.timeout_secs = 5";
    let reading = read(&[&shared, own], &[("MSG_QUEUE_CAP", "4"), ("PRESET_MEMORY", "256Mi")]);
    assert_eq!(reading.problems, []);
    let text = effective_with_sources(&reading.config, &reading.places);
    for lines in [
        "# from the preset chat\nidempotency_keys = 140000\n",
        "# from a.toml:2\nmax_mqueue_len = 7\n",
        "# from b.toml:1\nmsg_max_msgs = 9\n",
        "# from the variable MSG_QUEUE_CAP\nmsg_queue_cap = 4\n",
        "# from the preset chat and b.toml:2\nhttp_groups = ",
        "[mqtt]\ntcp_addr = ",
    ] {
        assert!(text.contains(lines), "no {lines:?} in:\n{text}");
    }
    assert_eq!(effective(&good(&[&text])), effective(&reading.config));
}

#[test]
fn a_site_changes_adds_and_removes_entries_of_the_preset_s_tables() {
    let own = "api.tokens.prometheus.scopes = ['read']\n[http_groups.backend]\nca_file = 'ca.pem'\nbatches = false";
    let config = good(&[PRESET, own]);
    assert_eq!(Vec::from_iter(config.api.tokens.keys()), ["backend", "prometheus"]);
    let group = &config.http_groups["backend"];
    assert!(group.ca_file.is_some() && group.batches == Some(false));
    assert_eq!(group.filters.len(), 5);

    assert!(good(&[PRESET, "api.tokens.backend = false"]).api.tokens.is_empty());
    assert!(good(&["http_groups.backend = false"]).http_groups.is_empty());
    for (scopes, has_pattern) in [("'publish'", false), ("'users', 'admin'", false), ("'users'", true)] {
        let config = good(&[PRESET, &format!("api.tokens.backend.scopes = [{scopes}]")]);
        assert_eq!(config.api.tokens["backend"].userid_pattern.is_some(), has_pattern, "{scopes}");
    }
    let found = problems(&[PRESET, "\nhttp_groups.backend.timeout = 5"]);
    assert!(found.len() == 1 && found[0].starts_with("b.toml:2:"), "{found:?}");
}

#[test]
fn the_routing_plugin_stays_off_until_a_site_enables_it() {
    let starts = |own: &str| good(&[PRESET, CLUSTER, own]).plugins.starts("rmqtt-cluster-raft", true);
    assert!(!starts("plugins.disable = ['ciqadamq-amqp']"));
    assert!(starts("plugins.enable = ['rmqtt-cluster-raft']\ncluster.raft_peer_addrs = ['1@a:2', '2@b:2', '3@c:2']"));
}

#[test]
fn an_incomplete_or_unknown_preset_is_one_problem() {
    for (keys, problem) in [
        ("name = 'chat', disk = '1GB'", "preset.name: needs the memory"),
        ("name = 'chat', memory = '1GB'", "preset.name: needs the disk space"),
        ("name = 'chat', memory = '255MB', disk = '1GB'", "preset.memory: expects a size of at least 256MB"),
        ("name = 'chat', memory = '1GB', disk = 20", "preset.disk: expects a size of at least 1GB"),
        ("name = 'iot', memory = '1GB', disk = '1GB'", r#"preset.name: expects "chat""#),
        ("memory = '1GB'", "preset.memory: has no effect without a preset"),
    ] {
        let found = problems(&[&format!("preset = {{ {keys} }}")]);
        assert!(found.len() == 1 && found[0].contains(problem), "{keys}: {found:?}");
    }
}

#[test]
fn a_pasted_url_loses_its_outer_spaces_and_keeps_its_query_secret() {
    let reading = read(&[PRESET], &[("PRESET_BACKEND_URL", " https://b.example/in?key=\"hunter2\r\n")]);
    assert_eq!(reading.config.http_groups["backend"].url.expose(), "https://b.example/in?key=\"hunter2");
    assert!(!format!("{}{reading:?}", effective(&reading.config)).contains("hunter2"));

    let config = good(&[
        "secrets.addr = \" https://v.example\\n\"\nauth.oidc = { issuer = 'https://i.example ', audience = 'a' }",
    ]);
    assert_eq!(config.secrets.addr.unwrap(), "https://v.example");
    assert_eq!(config.auth.oidc.issuer.unwrap(), "https://i.example");
}

#[cfg(unix)]
#[test]
fn an_included_file_is_found_beside_the_target_of_a_link_and_cannot_include_another() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::create_dir(path("site")).unwrap();
    fs::write(path("site/node.toml"), "include = 'shared.toml'\ncluster.node_id = 2").unwrap();
    std::os::unix::fs::symlink("site/node.toml", path("link.toml")).unwrap();
    let load = || read_all(&Overrides { file: Some(path("link.toml")), ..Overrides::default() }, &[], |_| None).0;
    let problem = || Problems(load().problems).to_string();
    assert!(problem().contains("link.toml:1:1: include: cannot read"), "{}", problem());

    fs::write(path("site/shared.toml"), format!("\u{feff}{PRESET}\r\ncluster.node_id = 1\r\n")).unwrap();
    let Reading { config, problems, .. } = load();
    assert_eq!(problems, []);
    assert_eq!(config.cluster.node_id, 2);
    assert_eq!(config.mqtt.max_mqueue_len, 10_000);

    fs::write(path("site/shared.toml"), "include = 'node.toml'").unwrap();
    assert!(problem().contains("shared.toml:1:1: include: an included file cannot include"), "{}", problem());
}
