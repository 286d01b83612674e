//! `check-config --production` names exactly the unsafe settings of a valid configuration.

use std::collections::BTreeMap;
use std::fs;

use super::certificates::expired;
use super::{Operator, TLS, root};

const SAFE: &str = "mqtt.tcp_addr = '127.0.0.1:1883'; mqtt.ws_addr = '[::1]:8083'; api.addr = '127.0.0.1:8090'; \
    mqtt.msg_max_bytes = '100MB'; mqtt.max_connections = 100; auth.pepper = 'a-pepper-for-this-test'";
const CLUSTER: &str = "cluster.enabled = true; cluster.node_id = 1; cluster.leader_id = 1; \
    cluster.node_grpc_addrs = ['1@a:5363', '2@b:5363']; cluster.raft_peer_addrs = ['1@a:6003', '2@b:6003']; \
    api.token = 'a-token-for-this-test'; cluster.ack_without_quorum = true; mqtt.durability = 'interval'";
const SERVICE: &str = "plugins.enable = ['ciqadamq-auth-http']; auth_http = { user_path = 'http://a/u', \
    vhost_path = 'http://a/v', resource_path = 'http://a/r', topic_path = 'http://a/t', http_method = 'post' }";

/// Changes to [`SAFE`], and the keys that the check then names.
const CASES: &[(&str, &str)] = &[
    ("mqtt.proxy_protocol = true", ""),
    ("mqtt.proxy_protocol = true; mqtt.tcp_addr = '[::]:1883'", "mqtt.tcp_addr mqtt.proxy_protocol_from"),
    ("mqtt.ws_addr = '10.0.0.1:8083'; api.addr = '0.0.0.0:8090'", "mqtt.ws_addr api.addr"),
    ("api.internal_addr = '0.0.0.0:8091'", "api.internal_addr"),
    ("rabbitmq.amqp_addr = '0.0.0.0:5672'", "rabbitmq.amqp_addr"),
    ("rabbitmq.management_addr = '0.0.0.0:15672'", "rabbitmq.management_addr"),
    ("plugins.enable = ['rmqtt-http-api']", ""),
    ("plugins.enable = ['rmqtt-http-api']; plugins.dir = 'plugins'", "rmqtt-http-api"),
    (SERVICE, "auth_http.user_path"),
    (
        "http_groups.a = { batches = true, url = 'http://a/', filters = ['chatsync'] }",
        "http_groups.a.url webhook-secret-a",
    ),
    (
        "http_groups.a = { batches = true, url = 'https://a/', filters = ['$events/offline/+', 'chatsync/+'] }",
        "http_groups.a.filters webhook-secret-a",
    ),
    (
        "http_groups.a = { batches = true, url = 'https://a/', filters = ['chatsync/+'] }; acl.publish_topics = ['chatsync/{userid}']",
        "webhook-secret-a",
    ),
    ("production.tls_at_proxy = true; mqtt.tcp_addr = '[::]:1883'; api.addr = '0.0.0.0:8090'", ""),
    ("production.tls_at_proxy = true; plugins.enable = ['rmqtt-http-api']; plugins.dir = 'plugins'", "rmqtt-http-api"),
    (
        "production.tls_at_proxy = true; http_groups.a = { batches = true, url = 'http://a.b.svc/', filters = ['chatsync'] }",
        "webhook-secret-a",
    ),
    (
        "production.tls_at_proxy = true; http_groups.a = { batches = true, url = 'http://192.0.2.1/', filters = ['chatsync'] }",
        "http_groups.a.url webhook-secret-a",
    ),
    ("production.accept = ['api.addr']; api.addr = '0.0.0.0:8090'; auth.pepper = ''", "auth.pepper"),
    (
        "preset = { name = 'chat', memory = '8GB', disk = '1GB' }; mqtt.msg_max_bytes = '1GB'",
        "preset.disk api-token-backend",
    ),
    ("auth.disabled = true", "auth.disabled"),
    ("acl.enabled = false", "acl.enabled"),
    ("plugins.disable = ['ciqadamq-topic-acl']", "acl.enabled"),
    ("auth.anonymous_user = 'a'; auth.accept_unknown_names = true", "auth.anonymous_user auth.accept_unknown_names"),
    ("auth.argon2.m_cost = 64; limits.unauthenticated = 0", "auth.argon2 limits.unauthenticated"),
    ("api.tokens.a.scopes = ['users']", "api.tokens.a.userid_pattern api-token-a"),
    ("auth.pepper = ''", "auth.pepper"),
    ("auth.pepper = ''; auth.pepper_file = 'missing'", "auth.pepper"),
    ("auth.pepper = ''; auth.pepper_file = 'data/pepper'", "auth.pepper_file"),
    ("mqtt.durability = 'memory'", "mqtt.durability"),
    ("mqtt.durability = 'interval'", "mqtt.durability"),
    (
        "mqtt.persist_messages = false; plugins.enable = ['rmqtt-session-storage']",
        "rmqtt-session-storage mqtt.persist_messages",
    ),
    ("mqtt.max_session_expiry_secs = '30d'", "mqtt.message_expiry_secs"),
    ("mqtt.msg_max_bytes = 0", "mqtt.msg_max_bytes"),
    ("mqtt.msg_max_memory_bytes = '1GB'; limits.memory_bytes = '1GB'", "limits.memory_bytes"),
    (
        CLUSTER,
        "cluster.grpc_laddr cluster.raft_laddr cluster.node_grpc_addrs cluster.ack_without_quorum api.repl_token",
    ),
];

#[test]
fn each_unsafe_setting_fails_only_with_the_flag() {
    let operator = Operator::new();
    operator.write("plugins/rmqtt-http-api.toml", "http_bearer_token = 'a-token-for-this-test'");
    operator.write("data/pepper", "a-pepper-for-this-test");
    for (changes, keys) in CASES {
        configure(&operator, changes);
        assert_eq!(refused(&operator, ""), *keys, "{changes}");
        assert!(operator.run("check-config").starts_with("configuration OK: config.toml"), "{changes}");
    }
}

#[test]
fn accepting_a_risk_hides_no_other() {
    let operator = Operator::new();
    configure(&operator, "api.addr = '10.0.0.1:8090'; auth.pepper = ''");
    assert_eq!(refused(&operator, "--accept api.addr --accept auth"), "auth.pepper");
    let verdict = operator.run("check-config --production --accept api.addr,auth.pepper");
    assert!(verdict.contains("\naccepted: api.addr: 10.0.0.1:8090 is open without TLS"), "{verdict}");
}

#[test]
fn missing_invalid_and_exposed_secret_files_fail() {
    let operator = Operator::new();
    operator.run("init .");
    let refused = || refused(&operator, "--config ciqadamq.toml");
    operator.chmod("", 0o755);
    operator.chmod("secrets/pepper", 0o644);
    assert_eq!(refused(), "");
    operator.chmod("secrets", 0o755);
    assert_eq!(refused(), "secrets.dir");

    operator.write("secrets/pepper", "short");
    operator.write("secrets/api-token-backend", &operator.read("secrets/repl-token"));
    fs::remove_file(operator.path("secrets/api-token")).unwrap();
    assert_eq!(refused(), "api.token auth.pepper api-token-backend");
}

#[test]
fn certificates_that_clients_or_nodes_would_refuse_fail() {
    let operator = expired();
    configure(&operator, "api.tls_cert = 'cert.pem'; api.tls_key = 'key.pem'");
    assert_eq!(refused(&operator, ""), "api.tls_cert");

    let operator = Operator::with_certificate("a,b,c");
    operator.run(&format!("init . {TLS} --node a,b,c"));
    operator.write("config.toml", &operator.read("node2.toml").replace("2@b:", "2@d:"));
    assert_eq!(refused(&operator, ""), "api.tls_cert");
    operator.write("ca.pem", &root("another root").pem());
    assert_eq!(refused(&operator, "--config node1.toml"), "cluster.peer_ca");
}

#[test]
fn the_connections_must_fit_the_open_file_limit() {
    let operator = Operator::new();
    let with_few_files = |words: &str| {
        let mut shell = operator.shell(&format!("ulimit -n 500; exec \"$0\" {words}"));
        shell.arg(operator.command("").get_program()).output().unwrap()
    };
    configure(&operator, "mqtt.max_connections = 1000");
    let error = String::from_utf8(with_few_files("check-config --production").stderr).unwrap();
    assert!(error.contains("mqtt.max_connections: the open file limit of 500"), "{error}");

    let warning = String::from_utf8(with_few_files("init .").stderr).unwrap();
    assert!(warning.contains("the open file limit allows 323 connections"), "{warning}");
    assert!(with_few_files("check-config --production --config ciqadamq.toml").status.success());
}

#[test]
fn a_preset_s_connections_beyond_the_open_file_limit_are_only_a_warning() {
    let operator = Operator::new();
    operator.run("init . --preset chat --memory 2GB");
    let check = |files: u32| {
        let line = format!("ulimit -n {files}; exec \"$0\" check-config --production --config ciqadamq.toml");
        operator.shell(&line).arg(operator.command("").get_program()).output().unwrap()
    };
    let verdict = String::from_utf8(check(4096).stdout).unwrap();
    assert!(verdict.contains("OK for production") && verdict.contains("warning: the open file limit"), "{verdict}");
    assert_eq!(check(1024).status.code(), Some(1));
}

fn configure(operator: &Operator, changes: &str) {
    let lines = SAFE.split("; ").chain(changes.split("; "));
    let by_key: BTreeMap<_, _> = lines.map(|line| (line.split(' ').next(), line)).collect();
    operator.write("config.toml", &by_key.into_values().collect::<Vec<_>>().join("\n"));
}

/// The keys that the check names. Each must have a remedy.
#[track_caller]
fn refused(operator: &Operator, options: &str) -> String {
    let result = operator.command(&format!("check-config --production {options}")).output().unwrap();
    let error = String::from_utf8_lossy(&result.stderr);
    let risks: Vec<_> = error.lines().filter_map(|line| line.strip_prefix("  ")?.split_once(": ")).collect();
    assert_eq!(result.status.code(), Some(i32::from(!risks.is_empty())), "{error}");
    assert!(risks.is_empty() || error.contains("unsafe for production"), "{error}");
    assert!(risks.iter().all(|(_, text)| text.contains("; ")), "{error}");
    risks.iter().map(|(key, _)| *key).collect::<Vec<_>>().join(" ")
}
