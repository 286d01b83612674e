#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use rmqtt::context::ServerContext;

use super::settings::{HTTP_API_TOKEN_FILE, defaults};
use super::*;

const ALL_FEATURES: &[&str] = &[
    "rmqtt-bridge-egress-kafka",
    "rmqtt-bridge-ingress-kafka",
    "rmqtt-bridge-egress-nats",
    "rmqtt-bridge-ingress-nats",
    "rmqtt-bridge-egress-pulsar",
    "rmqtt-bridge-ingress-pulsar",
    "rmqtt-bridge-egress-reductstore",
];

/// Plugins whose constructor touches nothing but its settings and a directory.
const STARTABLE: &[&str] = &[
    "rmqtt-counter",
    "rmqtt-retainer",
    "rmqtt-shared-subscription",
    "rmqtt-message-storage",
    "rmqtt-session-storage",
    "rmqtt-delayed",
    "rmqtt-acl",
    "rmqtt-auth-http",
    "rmqtt-topic-rewrite",
    "rmqtt-auto-subscription",
    "rmqtt-p2p-messaging",
    "rmqtt-sys-topic",
    "rmqtt-web-hook",
    "rmqtt-bridge-egress-mqtt",
    "rmqtt-bridge-ingress-mqtt",
];

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs/plugins")
}

fn config(dir: Option<PathBuf>, data: &Path, enable: &[&str]) -> Config {
    let mut config = Config::default();
    config.plugins.dir = dir;
    config.plugins.enable = enable.iter().map(|name| (*name).to_owned()).collect();
    config.db.url.path = data.join("users");
    config
}

fn no_token(_: &Path) -> anyhow::Result<ciqadamq_core::Secret> {
    anyhow::bail!("no token is wanted here")
}

/// Copies a sample, with its directories moved below `data`.
fn copy(name: &str, data: &Path, change: impl Fn(String) -> String) -> PathBuf {
    let dir = data.join("plugins");
    std::fs::create_dir_all(&dir).unwrap();
    let text = std::fs::read_to_string(samples().join(format!("{name}.toml"))).unwrap();
    let text = change(text.replace("\"data/", &format!("\"{}/", data.display())));
    std::fs::write(dir.join(format!("{name}.toml")), text).unwrap();
    dir
}

/// The stores of some plugins have threads that never end by themselves; dropping a runtime would wait for them.
fn in_a_runtime(story: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(story);
    runtime.shutdown_background();
}

#[test]
fn there_is_a_sample_for_every_plugin_and_for_nothing_else() {
    let found: BTreeSet<_> = std::fs::read_dir(samples())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().trim_end_matches(".toml").to_owned())
        .collect();
    let wanted: BTreeSet<_> = names().into_iter().chain(ALL_FEATURES.iter().copied()).map(str::to_owned).collect();
    assert_eq!(found, wanted);
}

#[test]
fn every_sample_has_only_keys_that_its_plugin_knows() {
    for name in names().iter().chain(ALL_FEATURES) {
        let settings = settings::read(name, &samples().join(format!("{name}.toml"))).unwrap();
        assert_eq!(validate::validate(&schema::of(name), &settings), Default::default(), "{name}");
    }
}

#[test]
fn every_sample_that_needs_no_network_starts_its_plugin() {
    in_a_runtime(async {
        for name in STARTABLE {
            let data = tempfile::tempdir().unwrap();
            let dir = copy(name, data.path(), |text| text);
            let config = config(Some(dir.clone()), data.path(), &[name]);
            assert_eq!(check(&config), [], "{name}");
            let scx = ServerContext::new().plugins_config_dir(dir.display().to_string()).build().await;
            let plugin = PLUGINS.iter().find(|plugin| plugin.name == *name).unwrap();
            (plugin.register)(&scx, true, false).await.unwrap_or_else(|error| panic!("{name}: {error:#}"));
            assert!(scx.plugins.is_active(name), "{name}");
        }
    });
}

#[test]
fn the_plugins_start_with_the_built_in_settings() {
    in_a_runtime(async {
        let data = tempfile::tempdir().unwrap();
        let built_in: Vec<_> =
            STARTABLE.iter().copied().filter(|name| PLUGINS.iter().any(|p| p.name == *name && !p.needs_file)).collect();
        let config = config(None, data.path(), &built_in);
        let settings = prepare(&config, no_token).unwrap();
        let mut builder = ServerContext::new();
        for (name, text) in settings {
            builder = builder.plugins_config_map_add(name, text);
        }
        let scx = builder.build().await;
        register(&scx, &config).await.unwrap();
        for name in built_in {
            assert!(scx.plugins.is_active(name), "{name}");
        }
        assert!(!scx.plugins.is_active("rmqtt-acl") && scx.plugins.get("rmqtt-acl").is_some());
        let retainer = scx.plugins.get_config("rmqtt-retainer").await.unwrap();
        let ttl = &retainer["retained_message_ttl"];
        assert!(ttl.is_null(), "the publisher's interval counts: {ttl}");
        assert!(data.path().join("retain/0").is_dir());
        #[cfg(unix)]
        for store in ["retain", "session"] {
            use std::os::unix::fs::PermissionsExt;
            let mode = std::fs::metadata(data.path().join(store)).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{store} is for its owner alone");
        }
    });
}

#[test]
fn http_api_gets_loopback_and_a_token_when_it_is_switched_on() {
    let data = tempfile::tempdir().unwrap();
    let off = config(None, data.path(), &[]);
    assert!(!prepare(&off, no_token).unwrap().contains_key("rmqtt-http-api"));
    let on = config(None, data.path(), &["rmqtt-http-api"]);
    let settings = prepare(&on, |path| {
        assert_eq!(path, data.path().join(HTTP_API_TOKEN_FILE));
        Ok(ciqadamq_core::Secret::new("0123456789-token"))
    });
    let text = &settings.unwrap()["rmqtt-http-api"];
    assert_eq!(text, "http_laddr = \"127.0.0.1:6060\"\nhttp_bearer_token = \"0123456789-token\"\n");
}

#[test]
fn a_file_of_http_api_or_auth_jwt_without_a_secret_stops_the_start() {
    for (name, key) in [("rmqtt-http-api", "http_bearer_token"), ("rmqtt-auth-jwt", "hmac_secret")] {
        let data = tempfile::tempdir().unwrap();
        let dir = copy(name, data.path(), |text| text);
        let config = config(Some(dir), data.path(), &[name]);
        let problems = check(&config);
        assert!(problems.len() == 1 && problems[0].1.contains(key), "{problems:?}");
        copy(name, data.path(), |text| {
            text.replace(&format!("{key} = \"\""), &format!("{key} = \"{}\"", "x".repeat(16)))
        });
        assert_eq!(check(&config), []);
    }
}

#[test]
fn broken_settings_are_reported_without_showing_them() {
    let data = tempfile::tempdir().unwrap();
    let dir = copy("rmqtt-http-api", data.path(), |_| "a = 1\nhttp_bearer_token = \"hunter2\n".into());
    let problems = check(&config(Some(dir), data.path(), &["rmqtt-http-api"]));
    assert!(problems[0].1.contains("line 2") && !problems[0].1.contains("hunter2"), "{problems:?}");
}

#[test]
fn a_plugin_that_is_useless_or_unsafe_without_settings_requires_its_file() {
    let data = tempfile::tempdir().unwrap();
    for plugin in PLUGINS.iter().filter(|plugin| plugin.needs_file) {
        let problems = check(&config(None, data.path(), &[plugin.name]));
        assert!(problems.len() == 1 && problems[0].1.contains(plugin.name), "{problems:?}");
    }
    assert_eq!(check(&config(None, data.path(), &[])), []);
}

#[test]
fn the_built_in_rule_of_rmqtt_acl_denies_everything() {
    assert_eq!(defaults("rmqtt-acl", Path::new("d")).unwrap(), "rules = [[\"deny\", \"all\"]]\n");
}

/// A configuration that enables plugins with these files.
fn with_files(dir: &Path, files: &[(&str, &str)]) -> Config {
    for (name, text) in files {
        std::fs::write(dir.join(format!("{name}.toml")), text).unwrap();
    }
    config(Some(dir.into()), dir, &files.iter().map(|(name, _)| *name).collect::<Vec<_>>())
}

#[test]
fn invalid_settings_are_errors_that_show_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let bad_regex = "rules = [{ action = 'all', source_topic_filter = 'a', dest_topic = 'b', regex = '(' }]";
    for (name, text, expected) in [
        ("rmqtt-sys-topic", "publish_qos = 'hunter2'", "publish_qos must be an integer from 0 to 2"),
        ("rmqtt-sys-topic", "publish_interval = 60", "publish_interval must be a duration"),
        ("rmqtt-retainer", "storage.type = 'mysql'", "storage.type must be one of: ram, sled, redis"),
        ("rmqtt-session-storage", "", "storage is missing"),
        ("rmqtt-web-hook", "rule.client_conected = []", "did you mean `client_connected`?"),
        ("rmqtt-bridge-egress-mqtt", "[[bridges]]\nserver = 'mqtt://u:hunter2@host'", "bridges[0].server must be"),
        ("rmqtt-topic-rewrite", bad_regex, "regex"),
        (ACL, "rules = [[{ user = 'u', password = 'hunter2' }, 'allow']]", "rules[0] must start with"),
        (ACL, "rules = [['allow', 'hunter2']]", "user is invalid"),
        (ACL, "rules = [['deny', 'all', 'all'], ['allow', 'all', 'read']]", "rules[1] needs the action \"subscribe\""),
        (ACL, "rules = [['allow', { username = 'u', password = 'hunter2' }]]", "rules[0] would allow every client"),
        (ACL, "rules = [['allow', { user = 1001 }, 'pubsub']]", "rules[0] would allow every client"),
        (ACL, "rules = [['deny', { ipaddr = '10.0.0.0/8' }]]", "rules[0] would deny nobody"),
        (
            AUTH_JWT,
            "hmac_base64 = false\nencrypt = 'public-key'\nvalidate_claims = { iss = [], aud = [] }",
            "public_key",
        ),
        (AUTH_HTTP, "priority = 200", "priority must be below 200"),
    ] {
        let problems = check(&with_files(dir.path(), &[(name, text)]));
        let [(_, problem)] = &problems[..] else { panic!("{text}: {problems:?}") };
        assert!(problem.contains(name) && problem.contains(expected) && !problem.contains("hunter2"), "{problem}");
    }
}

#[test]
fn settings_that_a_plugin_ignores_are_warnings() {
    let dir = tempfile::tempdir().unwrap();
    for (name, text, expected) in [
        ("rmqtt-sys-topic", "publish_qso = 1\npublish_qos = '1'", "`publish_qso`; did you mean `publish_qos`?"),
        ("rmqtt-retainer", "retained_message_ttl = '7 days'", "retained_message_ttl is read as 0"),
        ("rmqtt-bridge-egress-mqtt", "[[bridges]]\nname = 'x'", "no bridge has enable = true"),
        (ACL, "rules = [['deny', { usr = 'u' }, 'pubsub']]", "`rules[0][1].usr`; did you mean `user`?"),
        (ACL, "rules = [['allow', { ipaddr = '10.0.0.0/8' }]]", "rules[0] allows nobody"),
        (ACL, "", "the file has no `rules`"),
    ] {
        let config = with_files(dir.path(), &[(name, text)]);
        assert_eq!(check(&config), []);
        assert!(warnings(&config).concat().contains(expected), "{:?}", warnings(&config));
    }
}

#[test]
fn only_a_fixed_issuer_and_audience_silence_the_warning_about_tokens() {
    let dir = tempfile::tempdir().unwrap();
    for (claims, missing) in [
        ("", Some("iss and aud")),
        ("iss = 'a'", Some("aud")),
        ("aud = ['b', 'c']", Some("iss")),
        ("iss = true, aud = []", Some("iss and aud")),
        ("iss = 'a', aud = ['b', '${clientid}']", Some("aud")),
        ("iss = 'a', aud = 'b'", None),
        ("iss = ['a'], client_id = 'b'", None),
    ] {
        let text = format!("hmac_base64 = false\nhmac_secret = '0123456789abcdef'\nvalidate_claims = {{ {claims} }}");
        let config = with_files(dir.path(), &[(AUTH_JWT, &text)]);
        assert_eq!(check(&config), [], "{claims}");
        let warnings = warnings(&config).concat();
        let named = warnings.split_once("does not check ").and_then(|(_, rest)| rest.split(',').next());
        assert_eq!(named, missing, "{claims}");
    }
}

#[test]
fn external_users_get_a_userid_only_if_their_name_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let (jwt, http) = ((AUTH_JWT, "validate_claims.sub = '${username}'"), (AUTH_HTTP, "http_auth_req.params.u = '%u'"));
    for (files, is_verified) in [
        (&[jwt, http, (ACL, "rules = [['allow', 'all', 'pubsub']]")][..], true),
        (&[(AUTH_JWT, "validate_claims.exp = true")], false),
        (&[(AUTH_JWT, "validate_claims.aud = ['${username}', 'app']")], false),
        (&[(AUTH_HTTP, "http_auth_req.params.token = '%P'")], false),
        (&[http, (ACL, "rules = [['Allow', 'all']]")], false),
        (&[http, (ACL, "")], false),
    ] {
        let mut config = with_files(dir.path(), files);
        assert_eq!(external_userid(&config).is_some(), is_verified, "{files:?}");
        assert_eq!(external::warning(&config).is_none(), is_verified, "{files:?}");
        let refuses_trust = |config: &_| check(config).iter().any(|(key, _)| *key == "limits.trusted_users");
        assert!(!refuses_trust(&config), "{files:?}");
        config.limits.trusted_users = vec!["backend".into()];
        assert_eq!(refuses_trust(&config), !is_verified, "{files:?}");
        config.auth.jwt_userid_claim = Some("uid".into());
        assert!(external::problem(&config).is_some(), "{files:?}");
    }
}

#[test]
fn the_sample_nodes_serve_http_api_on_different_addresses() {
    for node in 1..=3 {
        let text = std::fs::read_to_string(samples().join(format!("../cluster/node{node}.toml"))).unwrap();
        let config =
            crate::values::from_text(&text.replace("[api]", "[api]\ntoken = 'a-token-for-this-test'"), &names())
                .unwrap();
        let settings = prepare(&config, |_| Ok(ciqadamq_core::Secret::new("token"))).unwrap();
        assert!(settings[HTTP_API].contains(&format!("\"127.0.0.{node}:6060\"")));
    }
}

#[test]
fn refused_messages_are_hidden_only_if_a_plugin_could_get_them() {
    let with = |enable: &[&str]| egress(&config(None, Path::new("data"), enable));
    assert_eq!(with(&[]), Egress::Impossible);
    assert_eq!(with(&["rmqtt-retainer", "rmqtt-sys-topic", "rmqtt-bridge-ingress-mqtt"]), Egress::Impossible);
    for name in ["rmqtt-web-hook", "rmqtt-bridge-egress-mqtt", "rmqtt-http-api", "rmqtt-p2p-messaging"] {
        assert_eq!(with(&[name]), Egress::Possible, "{name}");
    }
}
