#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;

use super::files::locate;
use super::keys::{KEYS, QUEUE_MAX};
use super::model::{Auth, Cluster, SecretsProvider};
use super::read::Reading;
use super::*;

const OFFICIAL: &[&str] =
    &["rmqtt-retainer", "rmqtt-http-api", "rmqtt-auth-http", "rmqtt-auto-subscription", "rmqtt-session-storage"];

/// Reads a text and an environment as `load` does, without the disk.
fn read(text: &str, env: &[(&str, &str)]) -> Reading {
    read_with(text, env, &Overrides::default())
}

fn read_with(text: &str, env: &[(&str, &str)], overrides: &Overrides) -> Reading {
    let env: BTreeMap<&str, &str> = env.iter().copied().collect();
    let variable = |name: &str| env.get(name).map(OsString::from);
    let mut reading = Reading::of(&[File { path: "c.toml".into(), text: text.into() }], variable);
    apply_command_line(&mut reading, overrides, OFFICIAL);
    checks::run(&mut reading, OFFICIAL);
    reading
}

fn good(text: &str, env: &[(&str, &str)]) -> Config {
    let reading = read(text, env);
    assert!(reading.problems.is_empty(), "{}", Problems(reading.problems));
    reading.config
}

fn problems(text: &str, env: &[(&str, &str)]) -> Vec<String> {
    read(text, env).problems.iter().map(Problem::to_string).collect()
}

/// The one problem of a text.
fn problem(text: &str) -> String {
    let found = problems(text, &[]);
    assert_eq!(found.len(), 1, "{text}: {found:#?}");
    found[0].clone()
}

#[test]
fn two_wrong_keys_are_both_named_with_their_lines() {
    let found = problems("[mqtt]\ntcp_adr = \"0.0.0.0:1\"\n\n[api]\n  tokn = \"x\"\n", &[]);
    assert_eq!(found.len(), 2, "{found:#?}");
    assert!(found[0].starts_with("c.toml:2:1: mqtt.tcp_adr: unknown key; did you mean `mqtt.tcp_addr`?"), "{found:#?}");
    assert!(found[1].starts_with("c.toml:5:3: api.tokn: unknown key; did you mean `api.token`?"), "{found:#?}");
}

#[test]
fn wrong_values_contradictions_and_variables_are_reported_together() {
    let text = "[mqtt]\nmax_inflight = 70000\nsession_expiry_secs = 9000\n[acl]\non_deny = \"ignore\"\n";
    let found = problems(text, &[("AUTH_CACHE_TTL_SECS", "five"), ("VAULT_ADDR", "vault:8200")]);
    let all = found.join("\n");
    for wanted in [
        "c.toml:2:1: mqtt.max_inflight: expects an integer from 1 to 65535, found 70000",
        "c.toml:3:1: mqtt.session_expiry_secs: mqtt.session_expiry_secs (9000) must not exceed",
        "c.toml:5:1: acl.on_deny: expects \"disconnect\" or \"drop\", found `ignore`",
        "environment: AUTH_CACHE_TTL_SECS: expects an integer from 0 to",
        "environment: VAULT_ADDR: is neither http nor https; use http://HOST:PORT",
    ] {
        assert!(all.contains(wanted), "{wanted}\nnot in\n{all}");
    }
    assert_eq!(found.len(), 5, "{found:#?}");
}

#[test]
fn a_minimal_file_gets_the_documented_defaults() {
    let text = "[mqtt]\ntcp_addr = \"127.0.0.1:1\"\nws_addr = \"127.0.0.1:2\"\n[api]\naddr = \"127.0.0.1:3\"\n\
                token = \"0f5c1a9d4e3b2c1d0f5c\"\n[db]\nurl = \"sled:///var/lib/x/users\"\n";
    let config = good(text, &[]);
    assert_eq!(config.mqtt.tcp_addr, Some(([127, 0, 0, 1], 1).into()));
    assert!(config.keeps_sessions() && config.acl.enabled && !config.auth.disabled);
    assert_eq!(config.api.token.unwrap().expose(), b"0f5c1a9d4e3b2c1d0f5c");
    assert_eq!(config.db.url.path, Path::new("/var/lib/x/users"));
    assert_eq!((config.mqtt.message_expiry_secs, config.mqtt.max_packet_size), (1200, 1024 * 1024));
    assert_eq!(config.acl.publish_topics, ["chatsync", "updates"]);
    assert_eq!(config.mqtt.durability, Durability::Fsync);
}

#[test]
fn the_environment_overrides_the_file_and_an_empty_variable_does_not() {
    let text = "log = \"warn\"\n[api]\ntoken = \"from-the-file-0123\"\n[auth.argon2]\nm_cost = 64\n";
    let env = [("API_TOKEN", "from-the-environment"), ("ARGON2_M_COST", "128"), ("RUST_LOG", ""), ("NODE_ID", "7")];
    let config = good(text, &env);
    assert_eq!(config.api.token.unwrap().expose(), b"from-the-environment");
    assert_eq!((config.auth.argon2.m_cost, config.log.0.as_str(), config.cluster.node_id), (128, "warn", 7));
}

#[test]
fn proxies_are_named_by_address_or_network() {
    let from = |list: &str| format!("[mqtt]\nproxy_protocol = true\nproxy_protocol_from = {list}\n");
    let config = good(&from("[\"10.0.0.7\", \"10.1.2.3/16\", \"2001:db8::/32\"]"), &[]);
    let shown: Vec<String> = config.mqtt.proxy_protocol_from.iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["10.0.0.7/32", "10.1.0.0/16", "2001:db8::/32"]);
    assert!(problem(&from("[\"haproxy\"]")).contains("such as [\"10.0.0.7\", \"10.1.0.0/24\"], has `haproxy`"));
    assert!(problem(&from("[\"10.0.0.0/33\"]")).contains("has `10.0.0.0/33`"));
    let many = vec!["\"10.0.0.7\""; 65].join(", ");
    assert!(problem(&from(&format!("[{many}]"))).contains("has 65 entries, but the limit is 64"));
    let off = "[mqtt]\nproxy_protocol_from = [\"10.0.0.7\"]\n";
    assert!(problem(off).contains("requires mqtt.proxy_protocol = true"), "{}", problem(off));
}

#[test]
fn every_variable_is_validated() {
    let wrong = "\u{7f}[=nonsense";
    for (key, name) in KEYS.iter().filter_map(|key| Some((key, key.env?))) {
        let found = problems("", &[(name, wrong)]);
        assert!(found.iter().any(|p| p.starts_with(&format!("environment: {name}: "))), "{}: {found:#?}", key.path);
    }
}

#[cfg(unix)]
#[test]
fn a_variable_that_is_not_utf8_is_a_problem() {
    use std::os::unix::ffi::OsStringExt;
    let reading = Reading::of(&[], |name| (name == "DB_URL").then(|| OsString::from_vec(vec![0xff])));
    assert!(reading.problems[0].to_string().starts_with("environment: DB_URL: is not UTF-8"));
}

#[test]
fn settings_that_cannot_be_honoured_stop_the_start() {
    let both = "[plugins]\nenable = [\"rmqtt-session-storage\"]\n";
    assert!(problem(both).contains("both keep sessions"));
    good(&format!("[mqtt]\npersist_messages = false\n{both}"), &[]);
    good("[mqtt]\npersist_messages = false\n[cluster]\nenabled = false\n", &[]);
}

#[test]
fn an_address_alone_means_a_hyperion_vault() {
    let provider = |text: &str, env: &[(&str, &str)]| good(text, env).secrets.provider();
    let addr = ("VAULT_ADDR", "http://127.0.0.1:8200");
    assert_eq!(provider("", &[]), SecretsProvider::Environment);
    assert_eq!(provider("", &[("VAULT_ADDR", "")]), SecretsProvider::Environment);
    assert_eq!(provider("", &[addr]), SecretsProvider::HyperionVault);
    assert_eq!(provider("[secrets]\nprovider = \"environment\"\n", &[addr]), SecretsProvider::Environment);
    let vault = [addr, ("VAULT_TOKEN", "root"), ("SECRETS_PROVIDER", "openbao")];
    assert_eq!(provider("", &vault), SecretsProvider::Vault);
    assert_eq!(provider("[secrets]\nprovider = \"files\"\ndir = \"x\"\n", &[]), SecretsProvider::Files);
}

#[test]
fn nodes_of_a_cluster_may_have_their_token_from_a_vault() {
    let wanted = "nodes authenticate with api.repl_token";
    let two = "[cluster]\nenabled = true\nnode_id = 1\nleader_id = 1\nnode_grpc_addrs = [\"1@a:1\", \"2@b:1\"]\n\
               raft_peer_addrs = [\"1@a:2\", \"2@b:2\"]\n";
    let said = |env: &[(&str, &str)]| problems(two, env).join("\n");
    assert!(said(&[]).contains(wanted));
    assert!(!said(&[("VAULT_ADDR", "http://127.0.0.1:8200")]).contains(wanted));
}

#[test]
fn a_provider_of_secrets_needs_its_settings() {
    let vault = "[secrets]\nprovider = \"vault\"\naddr = \"https://v:8200\"\n[secrets.vault]\n";
    for (text, wanted) in [
        ("[secrets]\nprovider = \"vault\"\n[secrets.vault]\ntoken = \"x\"\n", "set secrets.addr or VAULT_ADDR"),
        ("[secrets]\nprovider = \"hyperion-vault\"\n", "set secrets.addr or VAULT_ADDR"),
        ("[secrets]\nprovider = \"files\"\n", "set secrets.dir"),
        (vault, "needs a token"),
        (&format!("{vault}token = \"x\"\ntoken_file = \"y\"\n"), "both as a value and as a file"),
        (&format!("{vault}auth = \"approle\"\n"), "needs a role"),
        (&format!("{vault}auth = \"kubernetes\"\n"), "needs a role"),
        (&format!("{vault}token = \"x\"\npath = \"../{{name}}\"\n"), "`..` segment"),
        (&format!("{vault}token = \"x\"\nkv_version = 3\n"), "from 1 to 2"),
        ("[secrets]\naddr = \"vault:8200\"\n", "http://HOST:PORT"),
        ("[secrets]\naddr = \"https://u:hunter2@v\"\n", "contains a username or password"),
    ] {
        let found = problem(text);
        assert!(found.contains(wanted) && !found.contains("hunter2"), "{text}: {found}");
    }
    good(&format!("{vault}auth = \"approle\"\nrole_id = \"x\"\n"), &[("VAULT_SECRET_ID", "y")]);
    let config =
        good(&format!("{vault}auth = \"kubernetes\"\nkubernetes_role = \"x\"\n"), &[("VAULT_TOKEN", "hunter2")]);
    assert!(!format!("{config:?}{}", effective(&config)).contains("hunter2"));
}

#[test]
fn doubtful_settings_of_secrets_cause_warnings() {
    let warned = |text: &str, env: &[(&str, &str)]| odd(&read(text, env)).join("\n");
    let addr = ("VAULT_ADDR", "http://127.0.0.1:8200");
    assert_eq!(warned("", &[addr]), "");
    assert!(warned("", &[("VAULT_ADDR", "http://vault.example:8200")]).contains("unencrypted"));
    assert!(warned("", &[addr, ("VAULT_TOKEN", "x")]).contains("uses no token"));
    assert!(warned("[secrets]\nprovider = \"environment\"\n", &[addr]).contains("has no effect"));
    assert!(warned("[secrets.vault]\nmount = \"x\"\n", &[addr]).contains("secrets.vault.mount has no effect"));
    assert!(warned("[secrets]\nrefresh_secs = 100\n", &[addr]).contains("audit row for every read"));
    let vault = "[secrets]\nprovider = \"vault\"\nrefresh_secs = 100\n";
    assert!(warned(vault, &[addr]).contains("longer than api.token_overlap_secs"));
}

#[test]
fn hyperion_vault_is_polled_once_an_hour_by_default() {
    let addr = ("VAULT_ADDR", "http://127.0.0.1:8200");
    let poll_secs = |text: &str| read(text, &[addr]).config.secrets.poll_secs();
    assert_eq!(poll_secs(""), 3600);
    assert_eq!(poll_secs("[secrets]\nprovider = \"vault\"\n"), 30);
    assert_eq!(poll_secs("[secrets]\nrefresh_secs = 30\n"), 30);
}

#[test]
fn missing_cluster_settings_are_reported_together() {
    let all = problems("[cluster]\nenabled = true\n", &[]).join("\n");
    for wanted in ["cluster.node_id: is 0", "cluster.node_grpc_addrs: names fewer than two nodes"] {
        assert!(all.contains(wanted), "{wanted}\nnot in\n{all}");
    }
    let text = "[cluster]\nenabled = true\nnode_id = 4\nleader_id = 9\npeer_tls = true\n\
                heartbeat_tick = 60\nelection_tick = 10\n\
                node_grpc_addrs = [\"1@a:5363\", \"2@b:5363\", \"3@b:5363\"]\nraft_peer_addrs = [\"1@a:6003\", \"2@b:6003\"]\n\
                node_api_addrs = [\"1@http://a:8090\", \"2@http://b:8090\", \"3@http://c:8090\"]\n\
                [cluster.raft]\nmore = [\"raft.max_inflight_msgs = 256\", \"raft.heartbeat = \\\"9ms\\\"\"]\n\
                [plugins]\ndisable = [\"ciqadamq-rest\"]\n";
    let all = problems(text, &[]).join("\n");
    for wanted in [
        "cluster.node_grpc_addrs: has no entry for this node (4)",
        "cluster.node_grpc_addrs: has `b:5363` for two nodes",
        "cluster.raft_peer_addrs: names the nodes {1, 2}",
        "cluster.leader_id: is 9, which is not among the nodes {1, 2, 3}",
        "cluster.node_api_addrs: has http:// addresses",
        "cluster.enabled: nodes authenticate with api.repl_token",
        "cluster.enabled: a node of a cluster needs the plugin `ciqadamq-rest`",
        "cluster.heartbeat_tick: must be less than",
        "cluster.election_tick: is 50 ms in ticks of 5 ms",
        "cluster.raft.more: `raft.heartbeat = \"9ms\"` is set by a key of its own",
    ] {
        assert!(all.contains(wanted), "{wanted}\nnot in\n{all}");
    }
    let fits = "[api]\ntoken = \"0f8a-0f8a-0f8a-0f8a\"\n[cluster]\nenabled = true\nnode_id = 2\nleader_id = 1\n\
                node_grpc_addrs = [\"1@a:5363\", \"2@b:5363\"]\nraft_peer_addrs = [\"1@a:6003\", \"2@b:6003\"]\n";
    good(fits, &[]);
    let leaderless = "[cluster]\nenabled = true\nnode_id = 1\nnode_grpc_addrs = [\"1@a:1\", \"2@b:1\"]\n\
                      raft_peer_addrs = [\"1@a:2\", \"2@b:2\"]\n";
    assert!(problems(leaderless, &[]).join("\n").contains("cluster.leader_id: is 0"));
    assert!(
        problems("[cluster]\nenabled = true\n[api]\naddr = \"0.0.0.0:6003\"\n", &[]).join("\n").contains("api.addr")
    );
}

#[test]
fn a_cluster_without_the_routing_plugin_needs_no_raft_addresses_and_refuses_the_plugins_that_need_it() {
    let text = "[api]\ntoken = \"0f8a-0f8a-0f8a-0f8a\"\n[cluster]\nenabled = true\nnode_id = 2\nleader_id = 1\n\
                node_grpc_addrs = [\"1@a:1\", \"2@b:1\"]\n[plugins]\ndisable = [\"rmqtt-cluster-raft\"]\n";
    good(text, &[]);
    let in_memory = format!("{text}[mqtt]\npersist_messages = false\n");
    assert!(problem(&in_memory).contains("`rmqtt-retainer` needs `rmqtt-cluster-raft`"));
    assert!(problem("[plugins]\nenable = [\"rmqtt-cluster-raft\"]\n").contains("needs cluster.enabled"));
}

#[test]
fn an_invalid_cluster_value_is_not_also_reported_as_its_default() {
    let text = "[api]\ntoken = \"0f8a-0f8a-0f8a-0f8a\"\n[cluster]\nenabled = true\nnode_id = 2\nleader_id = \"1\"\n\
                node_grpc_addrs = [\"1@a:1\", \"2@b:1\"]\nraft_peer_addrs = [\"1@a:2\", \"2@b:2\"]\n";
    assert!(problem(text).contains("cluster.leader_id: expects an integer"));
}

#[test]
fn a_nodes_api_address_defaults_to_its_grpc_host() {
    let nodes = "[api]\naddr = \"0.0.0.0:8091\"\n[cluster]\nnode_grpc_addrs = [\"1@a:5363\", \"2@[::1]:5363\"]\n";
    let urls = |text: &str| {
        let config = good(text, &[]);
        config.cluster.api_urls(&config.api)
    };
    let beside = [(1, "http://a:8091".to_owned()), (2, "http://[::1]:8091".to_owned())];
    assert_eq!(urls(nodes), beside);
    assert!(urls(&format!("{nodes}peer_tls = true\n"))[0].1.starts_with("https://a:"));
    let apart = nodes.replace("[cluster]", "internal_addr = \"0.0.0.0:8092\"\n[cluster]");
    assert_eq!(urls(&apart)[0], (1, "http://a:8092".to_owned()), "where /internal/ answers");
    let given = format!("{nodes}node_api_addrs = [\"1@http://x:1\", \"2@https://y:2\"]\n");
    assert_eq!(urls(&given), [(1, "http://x:1".to_owned()), (2, "https://y:2".to_owned())]);
}

#[test]
fn secrets_are_no_placeholders_and_never_shown() {
    for bad in ["changeme", "CHANGEME", "your-token-here", "has a space in it!", "ümlaut-0123456789"] {
        let text = problem(&format!("[api]\ntoken = \"{bad}\"\n"));
        assert!(text.starts_with("c.toml:2:1: api.token: ") && !text.contains(&format!("`{bad}`")), "{text}");
    }
    let config = good("", &[("API_TOKEN", "hunter2-hunter2-hunter2"), ("AUTH_PEPPER", "pepper2-pepper2-pepper2")]);
    let shown = format!("{config:?}{}", effective(&config));
    assert!(!shown.contains("hunter2") && !shown.contains("pepper2"), "{shown}");
    assert!(problems("", &[("AUTH_PEPPER", "hunter2")]).iter().all(|p| !p.contains("hunter2")));
}

#[test]
fn only_one_plugin_can_subscribe_clients() {
    let enabled = "[plugins]\nenable = [\"rmqtt-auto-subscription\"]\n";
    let text = problem(&format!("[fanout]\nauto_subscribe = true\n{enabled}"));
    assert!(text.starts_with("c.toml:2:1: fanout.auto_subscribe: "), "{text}");
    good(enabled, &[]);
}

#[test]
fn a_short_token_is_refused_in_the_file_and_in_the_environment() {
    for key in ["token", "repl_token"] {
        let file = |token: &str| format!("[api]\n{key} = \"{token}\"\n");
        let text = problem(&file("0f8a-0f8a-0f8a-"));
        assert!(
            text.starts_with(&format!("c.toml:2:1: api.{key}: has 15 characters, needs at least 16; choose")),
            "{text}"
        );
        assert!(!text.contains("0f8a"), "{text}");
        good(&file("0f8a-0f8a-0f8a-0"), &[]);
    }
    let text = problems("", &[("API_TOKEN", "short")]).join("\n");
    assert!(text.contains("API_TOKEN") && text.contains("at least 16"), "{text}");
}

#[test]
fn listeners_must_not_share_an_address() {
    let text = problem("[mqtt]\ntcp_addr = \"127.0.0.1:8090\"\n");
    assert!(text.starts_with("c.toml:2:1: mqtt.tcp_addr: uses the same address as api.addr"), "{text}");
    assert!(problem("[mqtt]\nws_addr = \"0.0.0.0:1883\"\n").contains("mqtt.tcp_addr"));
    good("[mqtt]\ntcp_addr = \"127.0.0.1:0\"\nws_addr = \"127.0.0.1:0\"\n", &[]);
    good("[mqtt]\ntcp_addr = \"127.0.0.1:5000\"\nws_addr = \"127.0.0.2:5000\"\n", &[]);
}

#[test]
fn a_listener_can_be_switched_off_but_not_all_of_them() {
    assert!(good("[mqtt]\nws_addr = \"\"\n", &[]).mqtt.ws_addr.is_none());
    assert!(problem("[mqtt]\ntcp_addr = \"\"\nws_addr = \"\"\n").contains("no MQTT listener is enabled"));
}

#[test]
fn tls_files_and_tls_listeners_need_each_other() {
    let text = problems("[mqtt]\nwss_addr = \"0.0.0.0:8084\"\ntls_key = \"k\"\n", &[]);
    assert_eq!(text.len(), 1, "{text:#?}");
    assert!(text[0].contains("c.toml:2:1: mqtt.wss_addr: needs mqtt.tls_cert"), "{text:#?}");
    assert!(problem("[mqtt]\ntls_cert = \"c\"\n").contains("is not used by any listener"));
    good("[mqtt]\ntls_addr = \"0.0.0.0:8883\"\ntls_cert = \"c\"\ntls_key = \"k\"\n", &[]);
}

#[test]
fn disabled_authentication_needs_loopback_or_a_second_setting() {
    let env = [("AUTH_DISABLED", "1")];
    let found = problems("", &env);
    assert!(found[0].starts_with("environment: AUTH_DISABLED: authentication is off and mqtt.tcp_addr"), "{found:#?}");
    good("[auth]\ndisabled_allow_remote = true\n", &env);
    good("[mqtt]\ntcp_addr = \"127.0.0.1:1883\"\nws_addr = \"[::1]:8083\"\n", &env);
}

#[test]
fn a_node_on_which_nobody_can_log_in_is_warned_of() {
    let without = "[plugins]\ndisable = [\"ciqadamq-auth\", \"ciqadamq-topic-acl\", \"ciqadamq-rest\"]\n";
    let warned = |text: &str| odd(&read(text, &[])).iter().any(|w| w.contains("nobody can log in"));
    assert!(warned(without) && !warned(""));
    assert!(!warned(&format!("{without}enable = [\"rmqtt-auth-http\"]\n")));
}

#[test]
fn an_expiry_of_zero_is_refused_where_it_has_a_special_meaning_to_the_engine() {
    assert!(problem("[mqtt]\nmessage_expiry_secs = 0\n").contains("from 1 to 4294967295"));
    assert!(problem("[mqtt]\nmax_session_expiry_secs = 0\nsession_expiry_secs = 0\n").contains("from 1"));
    assert_eq!(good("[mqtt]\nsession_expiry_secs = 0\n", &[]).mqtt.session_expiry_secs, 0);
    let text = problem("[mqtt]\nmax_session_expiry_secs = 60\n");
    assert!(text.starts_with("c.toml:2:1: mqtt.max_session_expiry_secs: "), "{text}");
}

#[test]
fn sizes_come_as_numbers_or_with_a_unit() {
    for (given, bytes) in [("2048", 2048), ("\"2KB\"", 2048), ("\"3 mb\"", 3 << 20), ("\"256MB\"", 256 << 20)] {
        assert_eq!(good(&format!("[mqtt]\nmax_packet_size = {given}\n"), &[]).mqtt.max_packet_size, bytes);
    }
    for bad in ["100", "\"1\"", "\"257MB\"", "\"1XB\"", "\"-1MB\"", "\"\"", "-5", "1.5", "\"99999999999999999999MB\""] {
        let text = problem(&format!("[mqtt]\nmax_packet_size = {bad}\n"));
        assert!(text.contains("a size from 1KB to 256MB"), "{text}");
    }
}

#[test]
fn the_sizes_of_the_store_take_a_unit_too() {
    for (given, bytes) in [("0", 0), ("10737418240", 10 << 30), ("\"10GB\"", 10 << 30), ("\"2 GiB\"", 2 << 30)] {
        assert_eq!(good(&format!("[mqtt]\nmsg_max_bytes = {given}\n"), &[]).mqtt.msg_max_bytes, bytes);
    }
    for (given, bytes) in [("5gb", 5 << 30), ("1.5GB", 3 << 29), ("4Gi", 4 << 30), ("0.25Ti", 1 << 38)] {
        assert_eq!(good("", &[("MSG_MAX_BYTES", given)]).mqtt.msg_max_bytes, bytes);
    }
    assert_eq!(good("[mqtt]\ncheckpoint_bytes = \"1MB\"\n", &[]).mqtt.checkpoint_bytes, 1 << 20);
    for bad in ["-1", "1.5", "\"1,5GB\"", "\"1.GB\"", "\".5GB\"", "\"1.5.1GB\"", "\"\"", "\"1KB\"", "\"17GB\""] {
        let text = problem(&format!("[mqtt]\ncheckpoint_bytes = {bad}\n"));
        assert!(text.contains("from 65536 to 17179869184 (bytes) or a size such as"), "{text}");
    }
}

#[test]
fn values_of_another_type_are_named_as_such() {
    assert!(problem("[mqtt]\nbusy_check = \"yes\"\n").contains("expects true or false, found a string"));
    assert!(problem("[mqtt]\ntcp_addr = 1883\n").contains("found an integer"));
    assert!(problem("[mqtt]\ntcp_addr = \"localhost:1883\"\n").contains("an IP address and a port"));
    assert!(problem("[acl]\npublish_topics = \"updates\"\n").contains("expects a list of strings"));
    assert!(problem("[acl]\npublish_topics = [1]\n").contains("an entry that is not a string"));
    assert!(problem("log = \"info,=,x[\"\n").starts_with("c.toml:1:1: log: expects a log filter"));
    assert!(problem("log = \"inof\"\n").contains("`inof` is not a level"));
}

#[test]
fn sections_and_values_are_not_mixed_up() {
    assert!(problem("mqtt = 1\n").contains("is a section; write `[mqtt]`"));
    assert!(problem("[mqtt.tcp_addr]\nx = 1\n").contains("expects a value, found a section"));
    assert!(problem("[mqttt]\ntcp_addr = \"\"\n").contains("unknown section; did you mean `[mqtt]`?"));
    assert!(problem("[[mqtt]]\n").contains("is a section"));
    assert!(problem("[fanout]\npublish_topics = []\n").contains("did you mean `acl.publish_topics`?"));
    assert_eq!(good("mqtt = { max_inflight = 5 }\nauth.argon2.t_cost = 3\n", &[]).mqtt.max_inflight, 5);
}

#[test]
fn a_repeated_section_gets_a_remedy() {
    let found = problem("[mqtt]\nmax_inflight = 5\n[mqtt]\nmax_mqueue_len = 5\n");
    assert!(found.starts_with("c.toml:3:") && found.contains("an earlier line has this key or section"), "{found}");
}

#[test]
fn a_variable_may_say_true_and_false_in_capitals() {
    let awaits_restore = |text| good("", &[("AWAIT_RESTORE", text)]).await_restore;
    assert_eq!(["TRUE", "True", "FALSE"].map(awaits_restore), [true, true, false]);
}

#[test]
fn a_backend_has_one_url_on_one_line() {
    let group = |url: &str| format!("http_groups.a = {{ url = {url:?}, filters = ['a'], batches = true }}");
    for url in ["https://a/x,https://b/x", "https://a/x, http://b/x", "https://a/x https://b/x", "https://a/\nx"] {
        assert!(problems(&group(url), &[]).iter().any(|problem| problem.contains("one URL on one line")), "{url}");
    }
    good(&group("https://a/x,y?next=1,https://b"), &[]);
}

#[test]
fn broken_toml_is_reported_with_its_line_and_the_environment_is_still_checked() {
    let found = problems("[mqtt]\ntcp_addr = \n", &[("NODE_ID", "-1")]);
    assert!(found.iter().any(|p| p.starts_with("c.toml:2:") && p.contains("is not valid TOML")), "{found:#?}");
    assert!(found.iter().any(|p| p.starts_with("environment: NODE_ID: ")), "{found:#?}");
    assert!(problems("[api]\naddr = \"1.1.1.1:1\"\naddr = \"1.1.1.1:2\"\n", &[])[0].starts_with("c.toml:3:"));
}

#[test]
fn a_redb_database_is_refused_with_instructions_to_migrate() {
    let text = problem("[db]\nurl = \"redb://data/users.redb\"\n");
    assert!(text.contains("GET /internal/users-full") && text.contains("ciqadamq users import"), "{text}");
    for bad in ["data/users", "sled://", "postgres://x", ""] {
        assert!(problem(&format!("[db]\nurl = \"{bad}\"\n")).contains("sled://"), "{bad}");
    }
    assert_eq!(good("[db]\nurl = \"sled://users\"\n", &[]).db.data_dir(), Path::new("."));
    assert_eq!(good("", &[]).db.data_dir(), Path::new("data"));
}

#[test]
fn access_rules_are_checked_entry_by_entry() {
    let text = "[acl]\npublish_topics = [\"a/#\", \"device/{userid}\", \"x{userid}\"]\nfanout_prefixes = [\"#\"]\n";
    let found = problems(text, &[]);
    assert_eq!(found.len(), 3, "{found:#?}");
    assert!(found.iter().filter(|p| p.starts_with("c.toml:2:1: acl.publish_topics: `")).count() == 2, "{found:#?}");
    assert!(found.iter().any(|p| p.starts_with("c.toml:3:1: acl.fanout_prefixes: `#`")), "{found:#?}");
}

const AUTH_HTTP: &str = "[auth_http]\nuser_path = \"http://auth.example/user\"\nvhost_path = \"http://auth.example/vhost\"\n\
                         resource_path = \"http://auth.example/resource\"\nhttp_method = \"post\"\n";
const TOPIC_PATH: &str = "topic_path = \"http://auth.example/topic\"\n";
const OIDC: &str = "[auth.oidc]\nissuer = 'https://id.example.com'\n";

#[test]
fn required_claims_are_read_in_each_form_and_printed_as_valid_toml() {
    let section = "[auth.oidc.require]\nazp = ['web', 'ios']\n'/app/is_member' = true\nlevel = 2";
    let inline = "require = { azp = ['web', 'ios'], '/app/is_member' = true, level = 2 }";
    let dotted = "require.azp = ['web', 'ios']\nrequire.'/app/is_member' = true\nrequire.level = 2";
    for form in [section, inline, dotted] {
        let printed = effective(&good(&format!("{OIDC}{form}"), &[]));
        assert!(printed.contains(r#"require = {"azp" = ["web","ios"], "/app/is_member" = [true], "level" = [2]}"#));
        assert_eq!(effective(&good(&printed, &[])), printed);
    }
}

#[test]
fn an_audience_is_one_string_or_a_list_and_is_printed_in_that_form() {
    for (value, audiences) in [(r#""a, b""#, vec!["a, b"]), (r#"["ios", "web"]"#, vec!["ios", "web"])] {
        let config = good(&format!("{OIDC}audience = {value}"), &[]);
        assert_eq!(config.auth.oidc.audience, audiences);
        assert!(effective(&config).contains(&format!("audience = {value}")));
    }
}

#[test]
fn an_unsafe_or_incomplete_identity_provider_is_refused() {
    let complete = format!("{OIDC}audience = 'chat'\n");
    for (text, wanted) in [
        (OIDC.to_owned(), "set auth.oidc.audience, or require `client_id` or `azp`"),
        (format!("{OIDC}require.roles = 'user'"), "other applications"),
        (complete.replace("https", "http"), "auth.oidc.issuer: expects an https URL"),
        (complete.replace("https://", ""), "any other issuer needs auth.oidc.jwks_url"),
        (format!("{OIDC}audience = []"), "other applications"),
        (format!("{OIDC}audience = ['chat', '']\nrequire.azp = 'web'"), "without an empty string"),
        (complete.replace("//", "//admin:hunter2@"), "without a password"),
        (format!("{complete}jwks_url = 'http://10.0.0.7/keys'"), "auth.oidc.jwks_url: expects an https URL"),
        (format!("{complete}userid_claim = ''"), "expects a claim's name"),
        (format!("{complete}require = 'roles'"), "expects a table of claims"),
        (format!("{complete}require.roles = []"), "`roles` expects a string"),
        (format!("{complete}[auth.oidc.require]\nrealm.roles = 'user'"), "write a nested claim as"),
        ("auth.oidc.audience = 'chat'".to_owned(), "needs auth.oidc.issuer"),
        (format!("{complete}[plugins]\nenable = ['rmqtt-auth-http']"), "both decide on unknown names"),
        (format!("{complete}[auth]\nanonymous_user = 'guest'\naccept_unknown_names = true"), "without a check"),
    ] {
        let found = problem(&text);
        assert!(found.contains(wanted) && !found.contains("hunter2"), "{found}");
    }
    for host in ["localhost:8080", "127.0.0.1", "[::1]"] {
        good(&complete.replace("https://id.example.com", &format!("http://{host}")), &[]);
    }
}

const WITH_AUTH_HTTP: &str = "[plugins]\nenable = [\"ciqadamq-auth-http\"]\n";

#[test]
fn the_http_authentication_is_off_until_it_is_enabled() {
    let warning = |text: &str| auth_http::warning(&good(text, &[])).unwrap();
    assert!(warning(AUTH_HTTP).contains("has no effect"));
    assert!(warning(&[AUTH_HTTP, TOPIC_PATH, WITH_AUTH_HTTP].concat()).contains("unencrypted"));
}

#[test]
fn the_http_authentication_needs_its_urls_and_the_acl() {
    for (rest, wanted) in [
        (WITH_AUTH_HTTP.into(), "needs auth_http.topic_path"),
        ("request_timeout = 5000\n".into(), "use `auth_http.timeout_secs`, in seconds"),
        ("backends = \"http\"\n".into(), "would bypass the service"),
        (format!("topic_path = \"https://auth.example/?key=hunter2\"\n{WITH_AUTH_HTTP}"), "has a query"),
        (format!("topic_path = \"https://a:hunter2@auth.example/\"\n{WITH_AUTH_HTTP}"), "username or password"),
        (format!("{TOPIC_PATH}{WITH_AUTH_HTTP}[acl]\nenabled = false\n"), "would check no permission"),
        (format!("{TOPIC_PATH}{WITH_AUTH_HTTP}disable = [\"ciqadamq-topic-acl\"]\n"), "needs `ciqadamq-topic-acl`"),
        (format!("{TOPIC_PATH}{}", WITH_AUTH_HTTP.replace("\"]", "\", \"rmqtt-auth-http\"]")), "disable one of them"),
    ] {
        let found = problem(&format!("{AUTH_HTTP}{rest}"));
        assert!(found.contains(wanted) && !found.contains("hunter2"), "{found}");
    }
}

#[test]
fn each_missing_choice_is_one_problem_that_explains_both_values() {
    let service = [AUTH_HTTP, TOPIC_PATH, WITH_AUTH_HTTP].concat().replace("http_method", "#http_method");
    let groups = ["one", "two"].map(|name| format!("[http_groups.{name}]\nurl = 'https://a'\nfilters = ['a']\n"));
    let found = problems(&(service + &groups.concat()), &[]);
    let expected = [
        ["needs auth_http.http_method", "\"post\"", "\"get\""],
        ["`one` needs the key `batches`", "with true", "with false"],
        ["`two` needs the key `batches`", "with true", "with false"],
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (problem, parts) in found.iter().zip(expected) {
        assert!(parts.iter().all(|part| problem.contains(part)), "{problem}");
    }
}

#[test]
fn a_site_that_acknowledges_without_a_quorum_keeps_its_clients_unless_it_sets_a_time() {
    let secs = |text: &str| good(text, &[]).mqtt.disconnect_without_quorum_secs;
    assert_eq!(secs(""), 30);
    assert_eq!(secs("cluster.ack_without_quorum = true"), 0);
    assert_eq!(secs("cluster.ack_without_quorum = true\nmqtt.disconnect_without_quorum_secs = 30"), 30);
}

#[test]
fn only_an_own_number_of_idempotency_keys_can_be_too_large_for_the_store() {
    good("mqtt.msg_max_memory_bytes = '1MB'", &[]);
    assert!(problem("mqtt = { msg_max_memory_bytes = '1MB', idempotency_keys = 10000 }").contains("at least 2MB"));
}

#[test]
fn the_anonymous_user_has_a_valid_name_and_is_not_trusted() {
    assert!(problem("auth.anonymous_user = 'a b'").contains("not a valid user name"));
    assert!(problem("auth.anonymous_user = 'a'\nlimits.trusted_users = ['a']").contains("choose another user"));
}

#[test]
fn plugins_are_known_and_not_contradictory() {
    let text =
        "[plugins]\nenable = [\"rmqtt-retaner\", \"nonsense\", \"rmqtt-http-api\"]\ndisable = [\"rmqtt-http-api\"]\n";
    let all = problems(text, &[]).join("\n");
    for wanted in ["did you mean `rmqtt-retainer`?", "this build has ciqadamq-amqp, ", "is in plugins.enable too"] {
        assert!(all.contains(wanted), "{wanted}\nnot in\n{all}");
    }
    let text = "[mqtt]\ntcp_addr = \"127.0.0.1:1\"\nws_addr = \"\"\n[plugins]\ndisable = [\"ciqadamq-auth\"]\n";
    let all = problems(text, &[]).join("\n");
    assert!(all.contains("`ciqadamq-topic-acl` needs `ciqadamq-auth`; disable both or neither"), "{all}");
    assert!(all.contains("`ciqadamq-rest` needs `ciqadamq-auth`"), "{all}");
}

#[test]
fn the_command_line_wins_over_the_file_and_must_not_contradict_itself() {
    let names = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    let file = "[plugins]\nenable = [\"rmqtt-http-api\"]\ndisable = [\"rmqtt-retainer\"]\n";
    let overrides = Overrides { file: None, enable: names(&["rmqtt-retainer"]), disable: names(&["rmqtt-http-api"]) };
    let config = read_with(file, &[], &overrides).config;
    assert!(config.plugins.starts("rmqtt-retainer", true) && !config.plugins.starts("rmqtt-http-api", false));
    let overrides =
        Overrides { file: None, enable: names(&["rmqtt-http-api", "x"]), disable: names(&["rmqtt-http-api"]) };
    let all: Vec<_> = read_with("", &[], &overrides).problems.iter().map(Problem::to_string).collect();
    assert_eq!(all.len(), 2, "{all:#?}");
    assert!(all[0].starts_with("command line: --enable: unknown plugin `x`"), "{all:#?}");
    assert!(all[1].starts_with("command line: --disable: `rmqtt-http-api` is given to --enable too"), "{all:#?}");
}

#[test]
fn argon2_needs_memory_for_its_lanes() {
    assert!(problem("[auth.argon2]\nm_cost = 16\np_cost = 4\n").contains("32 or more, found 16"));
}

#[test]
fn nodes_have_an_id_a_host_and_a_port() {
    for bad in ["node1:5363", "0@node1:5363", "1@node1", "1@:5363", "70000@n:1", "1@n:0", "1@http://n:1"] {
        assert!(problem(&format!("[cluster]\nnode_grpc_addrs = [\"{bad}\"]\n")).contains("id@host:port"), "{bad}");
    }
    assert!(problem("[cluster]\nraft_peer_addrs = [\"1@a:1\", \"1@b:1\"]\n").contains("lists node 1 twice"));
    let endless = "n".repeat(10_000);
    assert!(problem(&format!("[cluster]\nnode_grpc_addrs = [\"1@{endless}\"]\n")).len() < 300, "an excerpt will do");
    good("[cluster]\nnode_grpc_addrs = [\"1@a:1\"]\nnode_api_addrs = [\"1@http://a:8090\", \"2@https://b:1\"]\n", &[]);
}

#[test]
fn the_file_is_looked_for_in_the_documented_order() {
    let exists = |there: &'static [&'static str]| move |path: &Path| there.iter().any(|p| Path::new(p) == path);
    let both = exists(&["config.toml", "configs/ciqadamq.toml"]);
    let (option, variable) = (Some(Path::new("o")), Some(Path::new("v")));
    assert_eq!(locate(option, variable, both), Source::Option("o".into()));
    assert_eq!(locate(None, variable, both), Source::Variable("v".into()));
    assert_eq!(locate(None, Some(Path::new("")), both), Source::Found("config.toml".into()));
    assert_eq!(locate(None, None, exists(&["configs/ciqadamq.toml"])), Source::Found("configs/ciqadamq.toml".into()));
    assert_eq!(locate(None, None, exists(&[])), Source::BuiltIn);
}

#[test]
fn a_named_file_that_is_not_there_is_a_problem() {
    let overrides = Overrides { file: Some("no/such/file.toml".into()), ..Overrides::default() };
    let (reading, _) = read_all(&overrides, OFFICIAL, |_| None);
    let text = reading.problems[0].to_string();
    assert!(text.starts_with("command line: --config: cannot read `no/such/file.toml`"), "{text}");
    let env = |name: &str| (name == "CIQADAMQ_CONFIG").then(|| OsString::from("no/such/file.toml"));
    let (reading, _) = read_all(&Overrides::default(), OFFICIAL, env);
    let text = reading.problems[0].to_string();
    assert!(text.starts_with("environment: CIQADAMQ_CONFIG: cannot read"), "{text}");
}

#[test]
fn the_effective_configuration_reads_back_as_the_same() {
    let config = good("[mqtt]\nmax_packet_size = 5000\nws_addr = \"\"\n[acl]\npublish_topics = [\"a\\\"b\"]\n", &[]);
    let text = effective(&config);
    // A listener that is switched off must stay so. The fuzz target found this case.
    assert!(text.contains("\nws_addr = \"\"\n"), "{text}");
    assert_eq!(effective(&good(&text, &[])), text);
}

#[test]
fn each_key_and_each_variable_is_declared_once() {
    let paths: BTreeSet<_> = KEYS.iter().map(|key| key.path).collect();
    let variables: Vec<_> = KEYS.iter().filter_map(|key| key.env).collect();
    assert_eq!(paths.len(), KEYS.len());
    assert_eq!(variables.iter().collect::<BTreeSet<_>>().len(), variables.len());
}

const SAMPLE: &str = include_str!("../../../../configs/ciqadamq.toml");

#[test]
fn the_sample_passes() {
    good(SAMPLE, &[]);
}

#[test]
fn the_sample_still_passes_with_every_default_written_out() {
    let examples = [
        "_addr = \"0.0.0.0:8883\"",
        "_addr = \"0.0.0.0:8084\"",
        "#tls_",
        "#internal_addr",
        "#token =",
        "#token_file",
        "#repl_token",
        "#read_token",
        "#pepper",
        "#peer_ca",
        "#dir",
        "#provider",
        "#addr = \"https",
        "#ca_file",
        "#refresh_secs",
        "#include =",
        "#name =",
        "#memory =",
        "#disk =",
        "#disk_bytes",
        "#backend_url",
        "#account_bytes",
        "#idempotency_keys",
        "#http_method",
        "#namespace",
        "#auth_mount",
        "#role_id",
        "#secret_id",
        "#kubernetes_role",
        "#management_addr",
        "#amqp_addr",
        "#amqp_tls_addr",
        "#management_tls_",
        "#userid_pattern",
        "_path = \"https",
        "#authorization",
    ];
    let active: Vec<_> = SAMPLE
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(setting) if !setting.starts_with([' ', '\0']) && !examples.iter().any(|e| line.contains(e)) => setting,
            _ => line,
        })
        .collect();
    let config = good(&active.join("\n"), &[]);
    let same = Config {
        auth: Auth { hash_concurrency: 2, ..Auth::default() },
        cluster: Cluster { raft_worker_threads: 2, ..Cluster::default() },
        ..Config::default()
    };
    assert_eq!(effective(&config), effective(&same));
}

#[test]
fn a_full_queue_leaves_packet_identifiers_for_what_is_in_flight() {
    assert!(QUEUE_MAX < ciqadamq_session_state::PACKET_IDS.into());
    assert!(problem("[mqtt]\nmax_mqueue_len = 40000\n").contains("from 1 to 32767"));
}

#[test]
fn a_plugin_that_is_not_compiled_in_names_its_cargo_feature() {
    assert!(problem("[plugins]\nenable = ['rmqtt-bridge-ingress-nats']\n").contains("--features bridge-nats`"));
    assert!(problem("[plugins]\nenable = ['rmqtt-bridge-ingress-reductstore']\n").contains("unknown plugin"));
}

#[test]
fn the_management_port_needs_a_usable_certificate_and_its_key() {
    for (keys, expected) in [
        ("management_tls_cert = \"missing.pem\"", "needs rabbitmq.management_tls_key"),
        ("management_tls_key = \"missing.key\"", "needs rabbitmq.management_tls_cert"),
        ("management_tls_cert = \"missing.pem\"\nmanagement_tls_key = \"missing.key\"", "cannot be read"),
    ] {
        let mut reading = read(&format!("[rabbitmq]\n{keys}\n"), &[]);
        super::files::check(&mut reading, &[]);
        let found = Problems(reading.problems).to_string();
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn durations_come_as_numbers_or_with_units() {
    let cases = [
        ("90", 90),
        ("\"90\"", 90),
        ("\"20m\"", 1200),
        ("\"30d\"", 2_592_000),
        ("\" 30 Days \"", 2_592_000),
        ("\"1h30m\"", 5400),
        ("\"1.5H\"", 5400),
        ("\"2w\"", 1_209_600),
    ];
    for (value, secs) in cases {
        assert_eq!(good(&format!("mqtt.message_expiry_secs = {value}"), &[]).mqtt.message_expiry_secs, secs, "{value}");
    }
    assert_eq!(good("", &[("AUTH_CACHE_TTL_SECS", "10m")]).auth.cache_ttl_secs, 600);
    assert_eq!(good("cluster.raft.grpc_timeout_ms = \"2s\"", &[]).cluster.raft.grpc_timeout_ms, 2000);
}

#[test]
fn unclear_durations_are_refused_with_the_cause() {
    let cases = [
        ("\"20M\"", "minutes or months"),
        ("\"1500ms\"", "not a whole number of seconds"),
        ("\"0s\"", "out of range"),
        ("\"200y\"", "out of range"),
        ("\"-5m\"", "found `-5m`"),
        ("\"1,5h\"", "found `1,5h`"),
        ("\"\"", "a duration such as"),
        ("1.5", "found a float"),
    ];
    for (value, cause) in cases {
        let found = problem(&format!("mqtt.message_expiry_secs = {value}"));
        assert!(found.contains(cause), "{found}");
    }
}

#[test]
fn every_duration_key_accepts_a_unit() {
    let is_duration = |path: &str| path.ends_with("_secs") || path.ends_with("_ms");
    for key in KEYS.iter().filter(|key| is_duration(key.path)) {
        let mut config = Config::default();
        (key.set)(&mut config, kinds::Input::Text("2s")).unwrap_or_else(|error| panic!("{}: {error}", key.path));
        assert_eq!((key.show)(&config).unwrap(), if key.path.ends_with("_ms") { "2000" } else { "2" });
    }
}

#[test]
fn messages_that_expire_long_before_their_sessions_are_pointed_out() {
    let hint = |text: &str| early_expiry(&good(text, &[]).mqtt);
    let found = hint("mqtt.max_session_expiry_secs = \"30d\"").unwrap();
    assert!(found.contains("after 20m") && found.contains("message_expiry_secs = \"30d\""), "{found}");
    assert_eq!(hint(""), None);
    assert_eq!(hint("[mqtt]\nmax_session_expiry_secs = \"30d\"\nmessage_expiry_secs = \"28d\""), None);
}
