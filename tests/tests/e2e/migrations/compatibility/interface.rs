//! The routes, flags, config keys, environment variables, plugins and metrics of the last release.
//!
//! Additions are allowed. A name may go only if the changelog lists it under "Removed".

use std::fs;

use ciqadamq_tests::fixtures::{Release, notes};
use ciqadamq_tests::interface::{self, Names};
use ciqadamq_tests::{Broker, Version, command, eventually};
use serde_json::json;
use tempfile::TempDir;

/// Waits for the metrics that the release had when it wrote the broker's archive, if it is the last release.
#[track_caller]
pub(super) fn wait_for_noted_metrics(release: Release, broker: &Broker) {
    if release != Release::LAST {
        return;
    }
    let noted = serde_json::from_value(notes(broker.dir())["metrics"].take()).unwrap();
    let noted = interface::without(noted, &interface::removed());
    assert!(!noted.is_empty());
    eventually(&format!("the broker has {noted:#?}"), || noted.is_subset(&interface::metrics(broker)).then_some(()));
}

/// The lines of a listing that must still hold.
fn promised(file: &str) -> Names {
    let released = fs::read_to_string(Release::LAST.path(file)).unwrap().lines().map(String::from).collect();
    let names = interface::without(released, &interface::removed());
    assert!(!names.is_empty(), "{file} is empty");
    names
}

#[track_caller]
fn assert_kept(file: &str, current: &Names) {
    let missing = &promised(file) - current;
    assert!(missing.is_empty(), "in {file}, but neither in this binary nor removed in the changelog: {missing:#?}");
}

#[test]
fn subcommands_and_flags() {
    assert_kept("flags.txt", &interface::flags());
}

#[test]
fn documented_routes() {
    assert_kept("routes.txt", &interface::routes());
}

#[test]
fn routes_respond() {
    let broker = Broker::start_default();
    let _phone = broker.client(&broker.user("ua"), Version::V5, "phone");
    let check = json!({"username": "ua-token", "action": "publish", "topic": "chatsync"});
    for (method, path, body, status) in [
        ("GET", "/health", None, 200),
        ("HEAD", "/ready", None, 200),
        ("GET", "/docs", None, 200),
        ("GET", "/api/v1/users?limit=1&after=a&userid=ua", None, 200),
        ("PATCH", "/api/v1/users/ua-token", Some(json!({"admin": true})), 200),
        ("POST", "/api/v1/acl/check", Some(check), 200),
        ("GET", "/api/v1/sessions?username=ua-token", None, 200),
        ("DELETE", "/api/v1/sessions/phone", None, 204),
        ("POST", "/api/v1/cluster/members", Some(json!({})), 400),
        ("GET", "/internal/users-full?as_stored=true", None, 200),
        ("POST", "/internal/replicate", Some(json!({"op": "delete", "username": "nobody"})), 204),
        ("DELETE", "/api/v1/users/ua-token", None, 204),
    ] {
        let response = broker.rest.call(method, path, body.as_ref());
        assert_eq!(response.status, status, "{method} {path}: {}", response.text());
    }
}

#[test]
fn plugins_and_metrics_of_a_single_node() {
    assert_kept("single-node.txt", &interface::single_node());
}

#[test]
fn plugins_and_metrics_of_a_cluster() {
    assert_kept("cluster.txt", &interface::cluster());
}

#[test]
fn plugins_and_metrics_of_the_kafka_bridges() {
    assert_kept("kafka.txt", &interface::kafka_bridges());
}

#[test]
fn plugins_can_be_disabled_by_name() {
    let dir = TempDir::new().unwrap();
    let mut command = command(dir.path());
    let lines = promised("single-node.txt");
    let mut names: Vec<_> =
        lines.iter().filter_map(|line| line.strip_prefix("plugin ")?.strip_suffix(" in ciqadamq-rest")).collect();
    // The release could not run without this plugin.
    names.retain(|name| *name != "ciqadamq-connection");
    assert!(names.contains(&"ciqadamq-auth"));
    interface::stdout(command.arg("check-config").args(names.iter().flat_map(|name| ["--disable", name])));
}

#[test]
fn config_keys_accept_their_released_values() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("released.toml");
    fs::write(&file, Vec::from_iter(promised("config.toml")).join("\n")).unwrap();
    assert_kept("config.toml", &interface::config(command(dir.path()).arg("--config").arg(file)));
}

const SECRET: &str = "5f0c9e1b7a3d48c2b6e4";

/// The variable, the key that it sets, and a value other than the default.
const ENVIRONMENT: &[(&str, &str, &str)] = &[
    ("RUST_LOG", "log", "warn"),
    ("SHUTDOWN_DELAY_SECS", "shutdown_delay_secs", "7"),
    ("MSG_FLUSH_SECS", "mqtt.msg_flush_secs", "7"),
    ("MSG_QUEUE_CAP", "mqtt.msg_queue_cap", "7"),
    ("MSG_MAX_BYTES", "mqtt.msg_max_bytes", "7000000"),
    ("MSG_MAX_MSGS", "mqtt.msg_max_msgs", "7"),
    ("API_TOKEN", "api.token", SECRET),
    ("API_READ_TOKEN", "api.read_token", SECRET),
    ("REPL_TOKEN", "api.repl_token", SECRET),
    ("API_TOKEN_OVERLAP_SECS", "api.token_overlap_secs", "7"),
    ("DB_URL", "db.url", "sled://other/users"),
    ("AUTH_CACHE_TTL_SECS", "auth.cache_ttl_secs", "7"),
    ("AUTH_HASH_CONCURRENCY", "auth.hash_concurrency", "77"),
    ("AUTH_PEPPER", "auth.pepper", SECRET),
    ("AUTH_DISABLED", "auth.disabled", "true"),
    ("ARGON2_M_COST", "auth.argon2.m_cost", "7000"),
    ("ARGON2_T_COST", "auth.argon2.t_cost", "7"),
    ("ARGON2_P_COST", "auth.argon2.p_cost", "7"),
    ("SECRETS_PROVIDER", "secrets.provider", "environment"),
    ("SECRETS_DIR", "secrets.dir", "."),
    ("VAULT_ADDR", "secrets.addr", "https://vault.invalid"),
    ("VAULT_CACERT", "secrets.ca_file", "file"),
    ("VAULT_NAMESPACE", "secrets.vault.namespace", "team"),
    ("VAULT_TOKEN", "secrets.vault.token", SECRET),
    ("VAULT_TOKEN_FILE", "secrets.vault.token_file", "file"),
    ("VAULT_ROLE_ID", "secrets.vault.role_id", SECRET),
    ("VAULT_ROLE_ID_FILE", "secrets.vault.role_id_file", "file"),
    ("VAULT_SECRET_ID", "secrets.vault.secret_id", SECRET),
    ("VAULT_SECRET_ID_FILE", "secrets.vault.secret_id_file", "file"),
    ("VAULT_KUBERNETES_ROLE", "secrets.vault.kubernetes_role", "broker"),
    ("NODE_ID", "cluster.node_id", "7"),
    ("PEER_TLS", "cluster.peer_tls", "true"),
    ("RAFT_WORKER_THREADS", "cluster.raft_worker_threads", "7"),
];

/// `check-config` opens no connection.
#[test]
fn environment_variables_set_their_keys() {
    let dir = TempDir::new().unwrap();
    let certificate = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert;
    fs::write(dir.path().join("file"), certificate.pem()).unwrap();
    fs::write(dir.path().join("named.toml"), "auth.disabled_allow_remote = true\n").unwrap();
    let config = |env: Option<(&str, &str)>| {
        interface::config(command(dir.path()).env("CIQADAMQ_CONFIG", "named.toml").envs(env))
    };
    let unchanged = config(None);
    assert!(unchanged.contains("auth.disabled_allow_remote = true"), "CIQADAMQ_CONFIG");
    for &(variable, key, value) in ENVIRONMENT {
        let changed = &config(Some((variable, value))) - &unchanged;
        let shown = changed.iter().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "));
        // Secrets are shown redacted.
        assert!(shown.is_some_and(|shown| shown.contains(value) != (value == SECRET)), "{variable}: {changed:?}");
    }
}
