//! Checks that involve several keys: contradictions, and settings that cannot be honoured.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use ciqadamq_core::{AccessRules, AccessRulesError, Secret};

use super::auth_http::AUTH_HTTP_PLUGIN;
use super::cluster::ROUTING_PLUGIN;
use super::model::{SecretsProvider, VaultAuth};
use super::problem::Place;
use super::read::Reading;

/// Our plugins, each with the plugins that it requires.
pub(crate) const OWN_PLUGINS: &[(&str, &[&str])] = &[
    ("ciqadamq-connection", &[]),
    ("ciqadamq-user-store", &[]),
    ("ciqadamq-auth", &["ciqadamq-user-store"]),
    ("ciqadamq-topic-acl", &["ciqadamq-auth"]),
    (AUTH_HTTP_PLUGIN, &["ciqadamq-auth", "ciqadamq-topic-acl"]),
    ("ciqadamq-rest", &["ciqadamq-user-store", "ciqadamq-auth"]),
    ("ciqadamq-session-store", &[]),
    ("ciqadamq-expiry", &[]),
    ("ciqadamq-retain", &["ciqadamq-user-store"]),
    ("ciqadamq-router", &[]),
    ("ciqadamq-metrics", &[]),
    ("ciqadamq-rabbitmq", &[]),
    ("ciqadamq-amqp", &[]),
];

/// Plugins that decide who may connect instead of ours.
pub(crate) const OTHER_AUTHENTICATION: &[&str] = &["rmqtt-auth-http", "rmqtt-auth-jwt"];

/// All checks; `official` are the names of the official plugins that are compiled in.
pub fn run(reading: &mut Reading, official: &[&str]) {
    super::preset::check(reading);
    super::sizing::check(reading);
    listeners(reading);
    tls(reading);
    expiry(reading);
    store_memory(reading);
    access_rules(reading);
    authentication(reading);
    anonymous_user(reading);
    unknown_names(reading);
    super::auth_http::check(reading);
    super::http_groups::check(reading);
    super::oidc::check(reading);
    secrets(reading);
    super::api_tokens::check(reading);
    rabbitmq(reading);
    sparkplug(reading);
    amqp(reading);
    automatic_subscription(reading);
    plugins(reading, official);
    super::cluster::check(reading);
}

/// The store cannot drop idempotency keys to make room, so they may take only a quarter of its memory.
fn store_memory(reading: &mut Reading) {
    let mqtt = &reading.config.mqtt;
    let Some(keys) = mqtt.idempotency_keys else { return };
    let needed = super::sizing::MEMORY_PER_KEY_BYTE * u64::from(keys) * ciqadamq_session_state::KEY_MEMORY;
    if (1..needed).contains(&mqtt.msg_max_memory_bytes) {
        let text = format!(
            "must be at least {}MB, which is four times the memory of mqtt.idempotency_keys; raise it, or lower that key",
            needed.div_ceil(1 << 20)
        );
        reading.complain("mqtt.msg_max_memory_bytes", text);
    }
}

/// The RabbitMQ settings need their plugin and the built-in users.
fn rabbitmq(reading: &mut Reading) {
    let (rabbitmq, plugins) = (&reading.config.rabbitmq, &reading.config.plugins);
    let key = match rabbitmq.management_addr {
        Some(_) => "rabbitmq.management_addr",
        None if rabbitmq.compatible => "rabbitmq.compatible",
        None => return,
    };
    if let Some(name) = ["ciqadamq-rabbitmq", "ciqadamq-auth"].into_iter().find(|name| !plugins.starts(name, true)) {
        reading.complain(key, format!("needs the plugin {name}; enable it or remove this key"));
    }
}

fn sparkplug(reading: &mut Reading) {
    if reading.config.rabbitmq.sparkplug && !reading.config.rabbitmq.compatible {
        reading.complain("rabbitmq.sparkplug", "requires rabbitmq.compatible = true; set that, or remove this key");
    }
}

fn amqp(reading: &mut Reading) {
    let listener = reading.config.rabbitmq.amqp_listeners().next();
    if let Some((key, _)) = listener.filter(|_| !reading.config.plugins.starts("ciqadamq-amqp", true)) {
        reading.complain(key, "needs the plugin ciqadamq-amqp; enable it or remove this key");
    }
}

/// Checks the settings that the provider of secrets requires.
fn secrets(reading: &mut Reading) {
    let secrets = &reading.config.secrets;
    let vault = &secrets.vault;
    let mut found: Vec<(&str, &str)> = Vec::new();
    match secrets.provider() {
        SecretsProvider::HyperionVault | SecretsProvider::Vault if secrets.addr.is_none() => {
            found.push(("secrets.provider", "needs the vault's address; set secrets.addr or VAULT_ADDR"));
        }
        SecretsProvider::Files if secrets.dir.is_none() => {
            found.push(("secrets.provider", "needs the directory of the files; set secrets.dir or SECRETS_DIR"));
        }
        _ => {}
    }
    if secrets.provider() == SecretsProvider::Vault {
        let mut either =
            |key, value: &Option<Secret>, file: &Option<PathBuf>, missing: Option<&'static str>| match missing {
                _ if value.is_some() && file.is_some() => {
                    found.push((key, "is set both as a value and as a file; remove one"));
                }
                Some(text) if value.is_none() && file.is_none() => found.push(("secrets.vault.auth", text)),
                _ => {}
            };
        match vault.auth {
            VaultAuth::Token => {
                let missing = "needs a token; set VAULT_TOKEN or secrets.vault.token_file, or choose \"approle\" or \"kubernetes\"";
                either("secrets.vault.token_file", &vault.token, &vault.token_file, Some(missing));
            }
            VaultAuth::AppRole => {
                let missing = "needs a role; set secrets.vault.role_id or role_id_file";
                either("secrets.vault.role_id_file", &vault.role_id, &vault.role_id_file, Some(missing));
                // The secret id is optional, because a role may not need one.
                either("secrets.vault.secret_id_file", &vault.secret_id, &vault.secret_id_file, None);
            }
            VaultAuth::Kubernetes if vault.kubernetes_role.is_none() => {
                found.push(("secrets.vault.auth", "needs a role; set secrets.vault.kubernetes_role"));
            }
            VaultAuth::Kubernetes => {}
        }
    }
    for (key, text) in found {
        reading.complain(key, text);
    }
}

fn listeners(reading: &mut Reading) {
    let mut all: Vec<(&str, SocketAddr)> = reading.config.mqtt.listeners().collect();
    if all.is_empty() {
        reading
            .complain("mqtt.tcp_addr", "no MQTT listener is enabled; set mqtt.tcp_addr, ws_addr, tls_addr or wss_addr");
    }
    all.push(("api.addr", reading.config.api.addr));
    all.extend(reading.config.rabbitmq.amqp_listeners());
    all.extend(reading.config.rabbitmq.management_addr.map(|addr| ("rabbitmq.management_addr", addr)));
    if reading.config.cluster.enabled {
        all.push(("cluster.grpc_laddr", reading.config.cluster.grpc_laddr));
        if reading.config.plugins.starts(ROUTING_PLUGIN, true) {
            all.push(("cluster.raft_laddr", reading.config.cluster.raft_laddr));
        }
    }
    all.extend(reading.config.api.internal_addr.map(|addr| ("api.internal_addr", addr)));
    let mut clashes = Vec::new();
    for (i, (key, addr)) in all.iter().enumerate() {
        if let Some((other, _)) = all[..i].iter().find(|(_, other)| clash(*other, *addr)) {
            // Report the clash at the key that the operator set, if the other has its default.
            let (key, other) = if reading.place(key) == Place::Default { (other, key) } else { (key, other) };
            clashes.push((*key, format!("uses the same address as {other} ({addr}); choose another port")));
        }
    }
    for (key, text) in clashes {
        reading.complain(key, text);
    }
    if !reading.config.mqtt.proxy_protocol_from.is_empty() && !reading.config.mqtt.proxy_protocol {
        let text = "requires mqtt.proxy_protocol = true; set that, or remove this key";
        reading.complain("mqtt.proxy_protocol_from", text);
    }
    if reading.config.mqtt.forwarded_for_from.iter().any(|network| network.prefix_len() == 0) {
        let text = "would let every client choose its own address; list only the addresses of your proxies";
        reading.complain("mqtt.forwarded_for_from", text);
    }
}

fn clash(a: SocketAddr, b: SocketAddr) -> bool {
    let same_ip = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
    a.port() != 0 && a.port() == b.port() && same_ip
}

fn tls(reading: &mut Reading) {
    let mqtt = &reading.config.mqtt;
    let listener = match (mqtt.tls_addr, mqtt.wss_addr) {
        (Some(_), _) => Some("mqtt.tls_addr"),
        (None, Some(_)) => Some("mqtt.wss_addr"),
        (None, None) => reading.config.rabbitmq.amqp_tls_addr.map(|_| "rabbitmq.amqp_tls_addr"),
    };
    let files = [
        ("mqtt.tls_cert", mqtt.tls_cert.is_some()),
        ("mqtt.tls_key", mqtt.tls_key.is_some()),
        ("mqtt.tls_client_ca", mqtt.tls_client_ca.is_some()),
    ];
    match listener {
        Some(listener) => {
            for (key, _) in files[..2].iter().filter(|(_, set)| !set) {
                reading.complain(listener, format!("needs {key}; set it to a PEM file, or remove {listener}"));
            }
        }
        None => {
            for (key, _) in files.iter().filter(|(_, set)| *set) {
                reading.complain(key, "is not used by any listener; set mqtt.tls_addr or mqtt.wss_addr, or remove it");
            }
        }
    }
}

fn expiry(reading: &mut Reading) {
    let (default, max) = (reading.config.mqtt.session_expiry_secs, reading.config.mqtt.max_session_expiry_secs);
    if default > max {
        let key = match reading.place("mqtt.session_expiry_secs") {
            Place::Default => "mqtt.max_session_expiry_secs",
            _ => "mqtt.session_expiry_secs",
        };
        let text = format!("mqtt.session_expiry_secs ({default}) must not exceed mqtt.max_session_expiry_secs ({max})");
        reading.complain(key, text);
    }
}

fn access_rules(reading: &mut Reading) {
    let acl = &reading.config.acl;
    let errors = AccessRules::new(&acl.publish_topics, &acl.fanout_prefixes, &acl.admin_prefixes).err();
    for error in errors.unwrap_or_default() {
        let (key, text) = match error {
            AccessRulesError::PublishTopic { entry, reason } => ("acl.publish_topics", format!("`{entry}`: {reason}")),
            AccessRulesError::Prefix { key, entry, reason } => (key, format!("`{entry}`: {reason}")),
            AccessRulesError::TooMany { key, max } => (key, format!("has too many entries; at most {max} are allowed")),
        };
        reading.complain(key, text);
    }
}

fn authentication(reading: &mut Reading) {
    let config = &reading.config;
    let memory = config.auth.argon2.m_cost;
    let least = 8 * config.auth.argon2.p_cost;
    let remote = config.mqtt.listeners().find(|(_, addr)| !addr.ip().is_loopback());
    let open = config.auth.disabled && config.plugins.starts_own("ciqadamq-auth");
    let allowed = config.auth.disabled_allow_remote;

    if memory < least {
        let text = format!("must be at least 8 times auth.argon2.p_cost: expected {least} or more, found {memory}");
        reading.complain("auth.argon2.m_cost", text);
    }
    if let (true, Some((listener, addr)), false) = (open, remote, allowed) {
        let text = format!(
            "authentication is off and {listener} listens on {addr}, so anyone who can reach it can connect; \
             listen on 127.0.0.1, or set auth.disabled_allow_remote = true"
        );
        reading.complain("auth.disabled", text);
    }
}

fn anonymous_user(reading: &mut Reading) {
    let config = &reading.config;
    let Some(name) = &config.auth.anonymous_user else { return };
    if !config.plugins.starts_own("ciqadamq-auth") {
        reading.complain("auth.anonymous_user", "needs the plugin ciqadamq-auth; enable it or remove this key");
    } else if config.limits.trusted_users.contains(name) {
        reading.complain(
            "auth.anonymous_user",
            "is in limits.trusted_users, so anyone could fill the store; choose another user",
        );
    }
}

fn unknown_names(reading: &mut Reading) {
    const KEY: &str = "auth.accept_unknown_names";
    let config = &reading.config;
    if !config.auth.accept_unknown_names {
        return;
    }
    let mut plugins = OTHER_AUTHENTICATION.iter().chain([&AUTH_HTTP_PLUGIN]);
    if config.auth.anonymous_user.is_none() {
        reading.complain(KEY, "needs auth.anonymous_user; set that, or remove this key");
    } else if let Some(plugin) = plugins.find(|name| config.plugins.starts(name, false)) {
        reading.complain(KEY, format!("would let in the users of {plugin} without a check; remove one of the two"));
    }
}

/// Two plugins can make automatic subscriptions, but rmqtt supports only one at a time.
fn automatic_subscription(reading: &mut Reading) {
    let config = &reading.config;
    if config.fanout.auto_subscribe && config.plugins.starts("rmqtt-auto-subscription", false) {
        let text = "rmqtt-auto-subscription is enabled too, and only one of them can subscribe clients; disable it, or set \
                    fanout.auto_subscribe = false";
        reading.complain("fanout.auto_subscribe", text);
    }
}

/// The names that `plugins.enable` and `plugins.disable` may have.
pub(super) fn toggles<'a>(official: &[&'a str]) -> BTreeSet<&'a str> {
    OWN_PLUGINS.iter().map(|(name, _)| *name).chain(official.iter().copied()).chain([ROUTING_PLUGIN]).collect()
}

fn plugins(reading: &mut Reading, official: &[&str]) {
    let known = toggles(official);
    let mut found: Vec<(&str, String)> = Vec::new();
    let plugins = &reading.config.plugins;
    for (key, names) in [("plugins.enable", &plugins.enable), ("plugins.disable", &plugins.disable)] {
        for name in names.iter().filter(|name| !known.contains(name.as_str())) {
            found.push((key, missing_feature(name).unwrap_or_else(|| unknown_plugin(name, &known))));
        }
    }
    for name in plugins.enable.iter().filter(|name| plugins.disable.contains(name)) {
        found.push(("plugins.disable", format!("`{name}` is in plugins.enable too; remove it from one of them")));
    }
    for (name, needs) in OWN_PLUGINS.iter().filter(|(name, _)| reading.config.plugins.starts_own(name)) {
        for needed in needs.iter().filter(|needed| !reading.config.plugins.starts_own(needed)) {
            let other =
                OTHER_AUTHENTICATION.iter().find(|other| *needed == "ciqadamq-auth" && plugins.starts(other, false));
            let remedy =
                other.map_or("disable both or neither".into(), |other| format!("leave it on beside `{other}`"));
            found.push(("plugins.disable", format!("`{name}` needs `{needed}`; {remedy}")));
        }
    }
    if !reading.config.plugins.starts_own("ciqadamq-connection") {
        found.push(("plugins.disable", "`ciqadamq-connection` serves all MQTT clients and cannot be disabled".into()));
    }
    if plugins.starts(ROUTING_PLUGIN, false) && !reading.config.cluster.enabled {
        found
            .push(("plugins.enable", format!("`{ROUTING_PLUGIN}` needs cluster.enabled; set that or remove the name")));
    }
    if reading.config.keeps_sessions() && plugins.enable.iter().any(|name| name == "rmqtt-session-storage") {
        let text = "`rmqtt-session-storage` and mqtt.persist_messages both keep sessions; disable one of them";
        found.push(("plugins.enable", text.into()));
    }
    if reading.config.fanout.auto_subscribe && !reading.config.plugins.starts_own("ciqadamq-topic-acl") {
        found.push(("fanout.auto_subscribe", "needs the plugin `ciqadamq-topic-acl`; enable it".into()));
    }
    for (key, text) in found {
        reading.complain(key, text);
    }
}

/// The error for a plugin that only a build with a Cargo feature has.
pub(super) fn missing_feature(name: &str) -> Option<String> {
    let service = match name.strip_prefix("rmqtt-bridge-")?.split_once('-')? {
        ("egress" | "ingress", service @ ("kafka" | "nats" | "pulsar")) | ("egress", service @ "reductstore") => {
            service
        }
        _ => return None,
    };
    Some(format!("`{name}` is not in this build; run `cargo build --release -p ciqadamq --features bridge-{service}`"))
}

fn unknown_plugin(name: &str, known: &BTreeSet<&str>) -> String {
    let near = known.iter().map(|known| (strsim::damerau_levenshtein(name, known), *known)).min();
    match near {
        Some((distance, near)) if distance <= 3 => format!("unknown plugin `{name}`; did you mean `{near}`?"),
        _ => {
            let names: Vec<&str> = known.iter().copied().collect();
            format!("unknown plugin `{name}`; this build has {}", names.join(", "))
        }
    }
}
