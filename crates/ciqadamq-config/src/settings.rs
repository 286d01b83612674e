//! Translates the configuration into the settings of our plugins.

mod auth_http;
mod broker;
mod cluster;
mod http_groups;
mod listener;
mod oidc;
mod pepper;
#[cfg(feature = "vault")]
mod vault;
#[cfg(not(feature = "vault"))]
#[path = "settings/no_vault.rs"]
mod vault;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_auth::{AuthConfig, HashParams, LoginOptions};
use ciqadamq_core::{AccessRules, LoopbackUsers, Rate, Secret, SecretSource as _};
use ciqadamq_gate::{GateConfig, GateListener, ProxyProtocol, Transport, tls_config};
use ciqadamq_peers::PeersConfig;
use ciqadamq_rest::RestConfig;
use ciqadamq_secrets::{Configured, Files, Hyperion, Secrets, Setup, SetupError, Source};
use ciqadamq_session_log::LogConfig;
use ciqadamq_session_state::{ClusterSettings, SubscriptionKey};
use ciqadamq_topic_acl::{AclConfig, Limits};
use ciqadamq_user_store::RaftConfig;
use rmqtt::codec::types::QoS;

pub use auth_http::auth_http;
pub(crate) use auth_http::auth_http_problem;
pub use broker::broker;
pub(crate) use broker::filter_of;
pub use cluster::cluster;
pub(crate) use http_groups::http_group_problems;
pub use http_groups::{http_backends, webhook_headers};
pub use oidc::oidc;
pub(crate) use oidc::oidc_problem;
pub use pepper::add_pepper_file;

use crate::values::{Config, Durability, Mqtt, OTHER_AUTHENTICATION, OnDeny, RetainFor, SecretsProvider};

/// The settings that this node writes into the session log while it leads. The connection plugin adds the affinity of
/// shared groups, and the log adds the default number of idempotency keys.
pub fn cluster_settings(config: &Config) -> ClusterSettings {
    /// The bytes that an event's PUBLISH needs apart from its payload.
    const EVENT_HEADER_BYTES: u32 = 512;
    let mut settings = ClusterSettings {
        overflow: config.mqtt.store_overflow,
        stream_subscribers: config.mqtt.stream_subscribers,
        presence_grace_secs: config.presence.grace_secs,
        ..ClusterSettings::default()
    };
    settings.message_expiry_secs =
        if config.mqtt.message_expiry_secs == 0 { u32::MAX } else { config.mqtt.message_expiry_secs };
    let prefixes = config.acl.fanout_prefixes.iter().chain(&config.acl.admin_prefixes);
    settings.fanout_prefixes = prefixes.map(|prefix| prefix.as_str().into()).collect();
    let fitting = config.mqtt.max_packet_size.saturating_sub(EVENT_HEADER_BYTES);
    settings.delayed_per_user = config.limits.delayed_per_user;
    settings.push_wait_secs = config.events.push_wait_secs;
    settings.push_per_device = config.events.push_per_device;
    settings.event_bytes = if config.events.max_bytes == 0 { fitting } else { config.events.max_bytes.min(fitting) };
    settings.account_bytes = config.limits.account_bytes.unwrap_or_else(|| default_account_bytes(config));
    settings.input_messages = config.limits.input_messages_per_user;
    settings.input_bytes = config.limits.input_bytes_per_user;
    settings.quorum_delivery_limit = Some(config.rabbitmq.quorum_delivery_limit.into()).filter(|limit| *limit > 0);
    settings.abandoned_after_secs = config.mqtt.abandoned_after_secs;
    settings.idempotency_keys = config.mqtt.idempotency_keys.unwrap_or(0);
    settings
}

/// The default of `limits.account_bytes`: enough for all subscriptions that the operator allows, each with a long
/// filter.
fn default_account_bytes(config: &Config) -> u64 {
    const BYTES_MIN: u64 = 32 << 20;
    /// Few sessions have more than a tenth of the subscriptions that the default allows.
    const BYTES_PER_DEFAULT_SUBSCRIPTION: u64 = 32;
    const LEVELS: usize = 8;
    const LEVEL_BYTES: usize = 16;
    let per_session = config.limits.subscriptions_per_session;
    let allowed = (config.limits.sessions_per_user as u64).saturating_mul(per_session as u64);
    if allowed == 0 || !has_acl(config) {
        return 0;
    }
    let cost = if per_session == Config::default().limits.subscriptions_per_session {
        BYTES_PER_DEFAULT_SUBSCRIPTION
    } else {
        let filter = vec!["x".repeat(LEVEL_BYTES); LEVELS].join("/");
        SubscriptionKey { filter: filter.into(), share: None }.memory_bytes()
    };
    BYTES_MIN.max(allowed.saturating_mul(cost))
}

/// Whether the topic ACL runs. It also applies the limits of subscriptions and the publish rate.
pub fn has_acl(config: &Config) -> bool {
    let starts = |name: &str| config.plugins.starts(name, true);
    config.acl.enabled && !config.auth.disabled && starts("ciqadamq-auth") && starts("ciqadamq-topic-acl")
}

/// The rules of the ACL.
pub fn access_rules(config: &Config) -> anyhow::Result<AccessRules> {
    let acl = &config.acl;
    AccessRules::new(&acl.publish_topics, &acl.fanout_prefixes, &acl.admin_prefixes)
        .map(|rules| {
            rules
                .with_limit_prefixes(acl.limit_prefixes)
                .with_levels_max(config.limits.topic_levels)
                .with_retain_for_superusers(acl.retain == RetainFor::Superusers)
                .with_p2p_topics(config.plugins.starts("rmqtt-p2p-messaging", false))
                .with_disconnect(acl.on_deny == OnDeny::Disconnect)
        })
        .map_err(|errors| anyhow::anyhow!("{}", errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))
}

/// Password hashing, caching and login throttling.
pub fn auth(config: &Config, pepper: Option<Secret>) -> AuthConfig {
    let auth = &config.auth;
    AuthConfig {
        params: HashParams { m_cost: auth.argon2.m_cost, t_cost: auth.argon2.t_cost, p_cost: auth.argon2.p_cost },
        hash_concurrency: auth.hash_concurrency,
        hash_queue: auth.hash_queue,
        hash_deadline: Duration::from_secs(auth.hash_deadline_secs),
        cache_ttl: Duration::from_secs(auth.cache_ttl_secs),
        pepper,
        verifiers: config.db.data_dir().join("verifiers"),
        erase_within: Duration::from_secs(config.mqtt.erase_within_secs.into()),
        failures_per_user: auth.brake_failures_per_user,
        failures_per_address: auth.brake_failures_per_address,
        brake_window: Duration::from_secs(auth.brake_window_secs),
        defer_unknown: OTHER_AUTHENTICATION.iter().any(|name| config.plugins.starts(name, false)),
        ..AuthConfig::default()
    }
}

/// How logins in RabbitMQ's form and those of external users are read.
pub fn login_options(config: &Config) -> LoginOptions {
    LoginOptions {
        rabbitmq_vhost: config.rabbitmq.compatible.then(|| config.rabbitmq.default_vhost.clone()),
        external_userid: crate::official::external_userid(config),
        anonymous_user: config.auth.anonymous_user.clone(),
        accepts_unknown_names: config.auth.accept_unknown_names,
        loopback_users: loopback_users(config),
        ..LoginOptions::default()
    }
}

/// The imported users who may log in only from loopback.
pub fn loopback_users(config: &Config) -> LoopbackUsers {
    LoopbackUsers::new(config.rabbitmq.loopback_users.clone())
}

/// The session log. It is in memory and has no quota if sessions are not kept.
pub fn session_log(config: &Config) -> LogConfig {
    let (mqtt, is_kept) = (&config.mqtt, config.keeps_sessions());
    let limits = ciqadamq_session_state::Limits {
        queue_messages: broker(config).listener.max_mqueue_len.try_into().unwrap_or(u32::MAX),
        queue_bytes: mqtt.max_mqueue_bytes.into(),
        store_messages: if is_kept { mqtt.msg_max_msgs } else { 0 },
        store_bytes: if is_kept { mqtt.msg_max_bytes } else { 0 },
        store_memory: match mqtt.msg_max_memory_bytes {
            bytes @ 1.. if is_kept => ciqadamq_session_state::MemoryLimit::Configured(bytes),
            _ => ciqadamq_session_state::MemoryLimit::None,
        },
        // The limit is a rule of the ACL.
        retained_per_user: if config.acl.enabled { config.limits.retained_per_user.try_into().unwrap_or(0) } else { 0 },
    };
    LogConfig {
        is_clustered: config.cluster.enabled,
        durability: match mqtt.durability {
            Durability::Fsync if is_kept => ciqadamq_session_log::Durability::Fsync,
            Durability::Interval if is_kept => ciqadamq_session_log::Durability::Interval,
            _ => ciqadamq_session_log::Durability::Memory,
        },
        flush_every: Duration::from_secs(mqtt.msg_flush_secs.into()),
        checkpoint_bytes: mqtt.checkpoint_bytes,
        derives_memory_limit: is_kept,
        derives_idempotency_keys: mqtt.idempotency_keys.is_none(),
        version_max: config.cluster.version_max,
        settings: cluster_settings(config),
        erase_within: Duration::from_secs(mqtt.erase_within_secs.into()),
        long_stop: Duration::from_secs(mqtt.long_stop_secs.into()),
        ..LogConfig::new(config.cluster.node_id.into(), config.db.data_dir().join("sessions/raft"), limits)
    }
}

/// How the ACL is enforced.
pub fn acl(config: &Config) -> AclConfig {
    let qos = match config.fanout.qos {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        _ => QoS::ExactlyOnce,
    };
    AclConfig {
        on_deny: match config.acl.on_deny {
            OnDeny::Disconnect => ciqadamq_topic_acl::OnDeny::Disconnect,
            OnDeny::Drop => ciqadamq_topic_acl::OnDeny::Drop,
        },
        auto_subscribe: config.fanout.auto_subscribe.then_some(qos),
        limits: Limits {
            publish: Rate {
                messages: config.limits.publish_messages_per_sec,
                bytes: config.limits.publish_bytes_per_sec.into(),
            },
            subscriptions_per_session: config.limits.subscriptions_per_session,
            subscription_bytes_per_session: config.limits.subscription_bytes_per_session as usize,
        },
    }
}

/// The REST API, which reports `version` as that of the broker.
pub fn rest(config: &Config, acl_enabled: bool, version: &str) -> RestConfig {
    RestConfig {
        internal_addr: config.api.internal_addr,
        acl_enabled,
        version: version.into(),
        ..RestConfig::new(config.api.addr)
    }
}

/// The source of the secrets, for commands other than `serve`. No connection is opened.
pub fn secrets(config: &Config) -> Result<Setup, SetupError> {
    // A command may run as another user, so only the broker may create the data directory.
    secrets_with(config, config.db.data_dir().is_dir().then(|| refusal_file(config)))
}

/// Like [`secrets`], for the broker itself, which may create the data directory.
pub fn broker_secrets(config: &Config) -> Result<Setup, SetupError> {
    secrets_with(config, Some(refusal_file(config)))
}

fn refusal_file(config: &Config) -> PathBuf {
    config.db.data_dir().join("vault-refusal")
}

fn secrets_with(config: &Config, refusal_file: Option<PathBuf>) -> Result<Setup, SetupError> {
    let secrets = &config.secrets;
    let addr = secrets.addr.clone().unwrap_or_default();
    let timeout = Duration::from_secs(secrets.timeout_secs);
    let poll = Duration::from_secs(secrets.poll_secs());
    let source: Option<Arc<dyn Source>> = match secrets.provider() {
        SecretsProvider::Environment => None,
        SecretsProvider::HyperionVault => {
            let vault = Hyperion::new(&addr, timeout, poll, secrets.ca_file.as_deref(), refusal_file)?;
            Some(Arc::new(vault))
        }
        SecretsProvider::Vault => Some(vault::source(config, addr, timeout, poll, refusal_file)?),
        SecretsProvider::Files => Some(Arc::new(Files::new(secrets.dir.clone().unwrap_or_default()))),
    };
    let configured = Configured {
        api_token: config.api.token.clone(),
        pepper: config.auth.pepper.clone(),
        repl_token: config.api.repl_token.clone(),
        read_token: config.api.read_token.clone(),
        tokens: config.api.tokens.iter().map(|(name, token)| (name.clone(), token.token.clone())).collect(),
        webhook_secrets: http_groups::webhook_secrets(config),
        webhook_headers: webhook_headers(config),
    };
    Ok(Setup {
        source,
        configured,
        start_timeout: Duration::from_secs(secrets.start_timeout_secs),
        overlap: Duration::from_secs(config.api.token_overlap_secs.into()),
    })
}

/// The key that makes the source of the secrets unusable, and the reason. The check reads the CA file.
pub(crate) fn secrets_problem(config: &Config) -> Option<(&'static str, String)> {
    let secrets_config = &config.secrets;
    // Another check has already reported a missing address.
    if secrets_config.addr.is_none() && secrets_config.provider() != SecretsProvider::Files {
        return None;
    }
    let error = secrets(config).err()?;
    let key = match error {
        SetupError::CaFile { .. } => "secrets.ca_file",
        SetupError::NotInThisBuild => "secrets.provider",
        SetupError::Address(_) | SetupError::Client(_) => "secrets.addr",
    };
    Some((key, error.to_string()))
}

/// The raft settings of the user directory.
pub fn users(config: &Config) -> RaftConfig {
    let cluster = &config.cluster;
    let node = cluster.node_id.into();
    let raft = match cluster.enabled {
        true => {
            let nodes = cluster.api_urls(&config.api).into_iter().collect();
            RaftConfig::clustered(node, nodes, cluster.leader_id.into())
        }
        false => RaftConfig::alone(node),
    };
    RaftConfig { erase_within: Duration::from_secs(config.mqtt.erase_within_secs.into()), ..raft }
}

/// Returns a function that gives the tokens with which nodes authenticate to each other, the current one first.
pub fn credentials(secrets: &Arc<Secrets>) -> Arc<dyn Fn() -> Vec<Secret> + Send + Sync> {
    let secrets = secrets.clone();
    Arc::new(move || secrets.peer_tokens())
}

/// The settings for calls to other nodes. A single node has no addresses.
pub fn peers(config: &Config, secrets: &Arc<Secrets>) -> anyhow::Result<PeersConfig> {
    let cluster = &config.cluster;
    let authorities = match &cluster.peer_ca {
        Some(path) => {
            Some(ciqadamq_os::pem::read(path).with_context(|| format!("cluster.peer_ca: {}", path.display()))?)
        }
        None => None,
    };
    let addresses = if cluster.enabled { cluster.api_urls(&config.api) } else { Vec::new() };
    Ok(PeersConfig { this: cluster.node_id.into(), addresses, credentials: credentials(secrets), authorities })
}

/// The addresses that must send a PROXY header.
pub fn proxy_protocol(mqtt: &Mqtt) -> ProxyProtocol {
    match (mqtt.proxy_protocol, &mqtt.proxy_protocol_from) {
        (false, _) => ProxyProtocol::Off,
        (true, from) if from.is_empty() => ProxyProtocol::Everybody,
        (true, from) => ProxyProtocol::Networks(from.clone()),
    }
}

/// The MQTT listeners, with their TLS files read; `None` if there is no listener.
pub fn gate(config: &Config) -> anyhow::Result<Option<GateConfig>> {
    let mqtt = &config.mqtt;
    let tls = match (&mqtt.tls_cert, &mqtt.tls_key) {
        (Some(cert), Some(key)) => Some(tls_config(cert, key, mqtt.tls_client_ca.as_deref())?),
        _ => None,
    };
    let mut listeners: Vec<_> = [
        ("mqtt.tcp_addr", mqtt.tcp_addr, Transport::Tcp),
        ("mqtt.ws_addr", mqtt.ws_addr, Transport::WebSocket),
        ("mqtt.tls_addr", mqtt.tls_addr, Transport::Tls),
        ("mqtt.wss_addr", mqtt.wss_addr, Transport::WebSocketTls),
    ]
    .into_iter()
    .filter_map(|(name, addr, transport)| {
        let tls = if transport.is_tls() { tls.clone() } else { None };
        Some(GateListener { name, addr: addr?, transport, proxy_protocol: proxy_protocol(mqtt), tls })
    })
    .collect();
    for (name, addr) in config.rabbitmq.amqp_listeners() {
        let transport = if name == "rabbitmq.amqp_tls_addr" { Transport::Tls } else { Transport::Tcp };
        let proxy_protocol = ProxyProtocol::Networks(config.rabbitmq.amqp_proxy_protocol_from.clone());
        listeners.push(GateListener { name, addr, transport, proxy_protocol, tls: tls.clone() });
    }
    if listeners.is_empty() {
        return Ok(None);
    }
    let config = GateConfig {
        connect_timeout: Duration::from_secs(mqtt.connect_timeout_secs.into()),
        max_packet_size: mqtt.max_packet_size,
        nodelay: mqtt.tcp_nodelay,
        tcp_keepalive: (mqtt.tcp_keepalive_secs > 0).then(|| Duration::from_secs(mqtt.tcp_keepalive_secs.into())),
        tls_record_bytes_max: mqtt.tls_max_record_size.map(|bytes| bytes as usize),
        http_proxies: mqtt.forwarded_for_from.clone(),
        // The kernel lowers this to `net.core.somaxconn`, which is therefore the setting.
        backlog: i32::MAX,
        max_pending: config.limits.unauthenticated,
        max_pending_per_ip: config.limits.unauthenticated_per_address,
        ..GateConfig::new(listeners)
    };
    Ok(Some(config))
}
