//! The table of all keys: each declared once, with its environment variable and what it accepts.
//!
//! Reading, the environment, the hint after a typing error, the effective configuration and the test of the sample
//! file all go through this table.

use std::any::Any;

use ciqadamq_core::{AuthBackends, Secret, Username};
use ciqadamq_secrets::value::{PEPPER_BYTES_MIN, PEPPER_PLACEHOLDERS, TOKEN_BYTES_MIN, TOKEN_PLACEHOLDERS};
use ciqadamq_session_state::Overflow;

use super::api_tokens::ApiTokens;
use super::auth_http::HttpMethod;
use super::duration::{Millis, Secs};
use super::error::ValueError;
use super::http_groups::{HTTP_GROUPS, HttpGroup, HttpGroups, TargetUrl};
use super::kinds::{
    Addr, Bool, Checked, Choice, ClaimName, Database, FilePath, Filter, Hidden, HttpServer, Input, Int, Kind, List,
    Networks, NodeList, Opt, Url, VaultPath,
};
use super::model::{Config, Durability, OnDeny, RetainFor, SecretsProvider, VaultAuth};
use super::oidc::{Audiences, RequiredClaims, check_claim, check_url};
use super::preset;
use super::size::{LargeSize, NodeSize, Size};
use super::sizing;

/// One key.
pub(crate) struct Key {
    /// The name with its sections, such as `mqtt.tcp_addr`.
    pub path: &'static str,
    /// The environment variable that overrides the key.
    pub env: Option<&'static str>,
    /// Reads a value into the configuration.
    pub set: fn(&mut Config, Input<'_>) -> Result<(), ValueError>,
    /// Formats the value as TOML, with secrets redacted. Returns `None` if the key is not set.
    pub show: fn(&Config) -> Option<String>,
    /// Returns the field, so that secrets can be compared.
    value: fn(&Config) -> &dyn Any,
}

macro_rules! keys {
    ($($first:ident $(. $rest:ident)* $(($env:literal))? = $kind:expr;)*) => {
        /// Every key, in the order of the sample file.
        pub const KEYS: &[Key] = &[$(Key {
            path: concat!(stringify!($first) $(, ".", stringify!($rest))*),
            env: keys!(@env $($env)?),
            set: |config, input| {
                config.$first$(.$rest)* = $kind.read(input)?;
                Ok(())
            },
            show: |config| $kind.show(&config.$first$(.$rest)*),
            value: |config| &config.$first$(.$rest)*,
        }),*];
    };
    (@env $env:literal) => { Some($env) };
    (@env) => { None };
}

pub(super) const TOKEN: Hidden = Hidden {
    min: TOKEN_BYTES_MIN,
    // The token is sent in an HTTP header.
    graphic_only: true,
    // These values come from examples, so everybody knows them.
    placeholders: TOKEN_PLACEHOLDERS,
};

const PEPPER: Hidden = Hidden { min: PEPPER_BYTES_MIN, graphic_only: false, placeholders: PEPPER_PLACEHOLDERS };

/// A credential for the vault. The vault has issued it, so it has no minimum length here.
const VAULT_CREDENTIAL: Hidden = Hidden { min: 1, graphic_only: true, placeholders: &[] };

/// A scheme, a space and the credentials.
const AUTHORIZATION: Hidden = Hidden { min: 1, graphic_only: false, placeholders: &[] };

/// One year. A longer time is probably a typing error.
const YEAR_SECS: u64 = 366 * 24 * 3600;

/// The longest queue. A session has 49,151 Packet Identifiers, which must suffice for its queued messages and those in
/// flight.
pub(super) const QUEUE_MAX: usize = 32_767;

fn check_userid_pattern(regex: &str) -> Result<(), ValueError> {
    ciqadamq_core::Pattern::with_one_group(regex).map(drop).map_err(|reason| ValueError::Regex { reason })
}

keys! {
    include = Opt(FilePath);
    log ("RUST_LOG") = Filter;
    shutdown_delay_secs ("SHUTDOWN_DELAY_SECS") = Secs::<u16>(0, 600);
    await_restore ("AWAIT_RESTORE") = Bool;
    backup_max_age_secs = Secs::<u32>(0, YEAR_SECS as u32);
    http_groups = HttpGroups;

    preset.name = Opt(Choice(&[(preset::CHAT, preset::CHAT)]));
    preset.memory ("PRESET_MEMORY") = Opt(NodeSize(sizing::MEMORY_MIN));
    preset.disk ("PRESET_DISK") = Opt(NodeSize(sizing::DISK_MIN));
    preset.backend_url ("PRESET_BACKEND_URL") = Opt(TargetUrl);

    production.tls_at_proxy = Bool;
    production.accept = List;

    mqtt.tcp_addr = Opt(Addr);
    mqtt.ws_addr = Opt(Addr);
    mqtt.tls_addr = Opt(Addr);
    mqtt.wss_addr = Opt(Addr);
    mqtt.tls_cert = Opt(FilePath);
    mqtt.tls_key = Opt(FilePath);
    mqtt.tls_client_ca = Opt(FilePath);
    // The range of RFC 6066, up to a full record.
    mqtt.tls_max_record_size = Opt(Size(512, 16 * 1024));
    // 0 would mean "never" to the engine for live messages and "at once" for retained ones.
    mqtt.message_expiry_secs = Secs::<u32>(1, u32::MAX);
    mqtt.session_expiry_secs = Secs::<u32>(0, u32::MAX);
    // 0 would mean "no limit" to the engine.
    mqtt.max_session_expiry_secs = Secs::<u32>(1, u32::MAX);
    mqtt.max_mqueue_len = Int::<usize>(1, QUEUE_MAX);
    mqtt.max_mqueue_bytes = Size(1024, 2048 * 1024 * 1024);
    mqtt.max_topic_aliases = Int::<u16>(0, 1024);
    mqtt.server_topic_aliases = Int::<u16>(0, 1024);
    mqtt.max_keepalive_secs = Secs::<u16>(0, u16::MAX);
    // This is the highest value that Linux accepts.
    mqtt.tcp_keepalive_secs = Secs::<u16>(0, 32_767);
    mqtt.allow_control_characters = Bool;
    mqtt.replace_control_characters = Bool;
    mqtt.max_inflight = Int::<u16>(1, u16::MAX);
    mqtt.max_packet_size = Size(1024, 256 * 1024 * 1024);
    mqtt.max_clientid_len = Int::<usize>(1, 65535);
    mqtt.busy_check = Bool;
    mqtt.close_when_unavailable = Bool;
    mqtt.disconnect_without_quorum_secs = Secs::<u32>(0, 86_400);
    mqtt.proxy_protocol = Bool;
    mqtt.proxy_protocol_from = Networks;
    mqtt.forwarded_for_from = Networks;
    mqtt.tcp_nodelay = Bool;
    mqtt.connect_timeout_secs = Secs::<u16>(1, 3600);
    mqtt.max_connections = Int::<usize>(0, 100_000_000);
    mqtt.persist_messages = Bool;
    mqtt.durability = Choice(&[
        ("fsync", Durability::Fsync),
        ("interval", Durability::Interval),
        ("memory", Durability::Memory),
    ]);
    mqtt.msg_flush_secs ("MSG_FLUSH_SECS") = Secs::<u32>(1, 3600);
    mqtt.msg_queue_cap ("MSG_QUEUE_CAP") = Int::<usize>(0, QUEUE_MAX);
    mqtt.msg_max_bytes ("MSG_MAX_BYTES") = LargeSize(0, i64::MAX as u64);
    mqtt.msg_max_msgs ("MSG_MAX_MSGS") = Int::<u64>(0, 1_000_000_000);
    mqtt.msg_max_memory_bytes ("MSG_MAX_MEMORY_BYTES") = LargeSize(0, i64::MAX as u64);
    mqtt.store_overflow = Choice(&[("refuse", Overflow::Refuse), ("drop_oldest", Overflow::DropOldest)]);
    mqtt.abandoned_after_secs = Secs::<u32>(0, u32::MAX);
    mqtt.idempotency_keys = Opt(Int::<u32>(0, 1_000_000_000));
    mqtt.stream_subscribers = Int::<u32>(2, 10_000);
    mqtt.checkpoint_bytes = LargeSize(65_536, 1 << 34);
    mqtt.erase_within_secs = Secs::<u32>(0, u32::MAX);
    mqtt.long_stop_secs = Secs::<u32>(0, u32::MAX);

    api.addr = Addr;
    api.internal_addr = Opt(Addr);
    api.tls_cert = Opt(FilePath);
    api.tls_key = Opt(FilePath);
    api.token ("API_TOKEN") = Opt(TOKEN);
    api.repl_token ("REPL_TOKEN") = Opt(TOKEN);
    api.read_token ("API_READ_TOKEN") = Opt(TOKEN);
    api.token_overlap_secs ("API_TOKEN_OVERLAP_SECS") = Secs::<u32>(0, 86_400);
    api.tokens = ApiTokens;

    db.url ("DB_URL") = Database;

    fanout.auto_subscribe = Bool;
    fanout.qos = Int::<u8>(0, 2);

    presence.grace_secs = Secs::<u32>(0, 86_400);

    events.push_wait_secs = Secs::<u32>(0, 86_400);
    events.push_per_device = Bool;
    events.max_bytes = Size(0, 256 * 1024 * 1024);

    acl.enabled = Bool;
    acl.publish_topics = List;
    acl.fanout_prefixes = List;
    acl.admin_prefixes = List;
    acl.limit_prefixes = Bool;
    acl.retain = Choice(&[("allowed", RetainFor::Everybody), ("superusers", RetainFor::Superusers)]);
    acl.on_deny = Choice(&[("disconnect", OnDeny::Disconnect), ("drop", OnDeny::Drop)]);

    limits.sessions_per_user = Int::<usize>(0, 100_000_000);
    limits.subscriptions_per_session = Int::<usize>(0, 1_000_000);
    limits.subscription_bytes_per_session = Size(0, 1024 * 1024 * 1024);
    // The engine walks topics recursively.
    limits.topic_levels = Int::<usize>(1, 512);
    limits.publish_messages_per_sec = Int::<u32>(0, 10_000_000);
    limits.publish_bytes_per_sec = Size(0, u32::MAX);
    limits.retained_per_user = Int::<usize>(0, 100_000_000);
    limits.delayed_per_user = Int::<u32>(0, 100_000_000);
    limits.max_delay_secs = Secs::<u32>(0, u32::MAX);
    limits.old_backlog_secs = Secs::<u32>(1, u32::MAX);
    limits.account_bytes = Opt(LargeSize(0, i64::MAX as u64));
    limits.input_messages_per_user = Int::<u64>(0, i64::MAX as u64);
    limits.input_bytes_per_user = LargeSize(0, i64::MAX as u64);
    limits.trusted_users = List;
    limits.unauthenticated = Int::<usize>(0, 10_000_000);
    limits.unauthenticated_per_address = Int::<usize>(0, 10_000_000);
    limits.lag_secs = Secs::<u32>(0, 3600);
    limits.memory_bytes = LargeSize(0, i64::MAX as u64);
    limits.disk_bytes ("LIMITS_DISK_BYTES") = Opt(NodeSize(sizing::DISK_MIN));

    auth.cache_ttl_secs ("AUTH_CACHE_TTL_SECS") = Secs::<u64>(0, YEAR_SECS);
    auth.hash_concurrency ("AUTH_HASH_CONCURRENCY") = Int::<usize>(1, 1024);
    auth.hash_queue = Int::<usize>(1, 1_000_000);
    auth.hash_deadline_secs = Secs::<u64>(1, 60);
    auth.pepper ("AUTH_PEPPER") = Opt(PEPPER);
    auth.pepper_file ("AUTH_PEPPER_FILE") = Opt(FilePath);
    auth.brake_failures_per_user = Int::<u32>(1, 1_000_000);
    auth.brake_failures_per_address = Int::<u32>(1, 1_000_000);
    auth.brake_window_secs = Secs::<u64>(1, 86_400);
    auth.jwt_userid_claim = Opt(ClaimName);
    auth.anonymous_user = Opt(Checked(|name| Username::new(name).map(drop).map_err(ValueError::Username)));
    auth.accept_unknown_names = Bool;
    auth.disabled ("AUTH_DISABLED") = Bool;
    auth.disabled_allow_remote = Bool;
    // The upper limits equal those for a stored hash, which keep one login from exhausting the server.
    auth.argon2.m_cost ("ARGON2_M_COST") = Int::<u32>(8, 256 * 1024);
    auth.argon2.t_cost ("ARGON2_T_COST") = Int::<u32>(1, 32);
    auth.argon2.p_cost ("ARGON2_P_COST") = Int::<u32>(1, 16);

    auth.oidc.issuer = Opt(Url(|_| Ok(())));
    auth.oidc.audience = Audiences;
    auth.oidc.jwks_url = Opt(Url(check_url));
    auth.oidc.ca_file = Opt(FilePath);
    auth.oidc.userid_claim = Checked(check_claim);
    auth.oidc.hash_userid = Bool;
    auth.oidc.ignore_username = Bool;
    auth.oidc.refresh_secs = Secs::<u64>(1, 86_400);
    auth.oidc.require = RequiredClaims;

    auth_http.user_path = Opt(HttpServer);
    auth_http.vhost_path = Opt(HttpServer);
    auth_http.resource_path = Opt(HttpServer);
    auth_http.topic_path = Opt(HttpServer);
    auth_http.http_method = Opt(Choice(&[("get", HttpMethod::Get), ("post", HttpMethod::Post)]));
    auth_http.authorization ("AUTH_HTTP_AUTHORIZATION") = Opt(AUTHORIZATION);
    auth_http.ca_file = Opt(FilePath);
    // The four requests of a login must fit into the time that the connection plugin gives it.
    auth_http.timeout_secs = Secs::<u64>(1, 20);
    auth_http.max_requests = Int::<usize>(1, 10_000);
    auth_http.cache_ttl_secs = Secs::<u64>(0, 86_400);
    auth_http.cache_entries = Int::<u64>(1, 100_000_000);
    auth_http.login_cache_ttl_secs = Secs::<u64>(0, 86_400);
    auth_http.backends = Choice(&[
        ("internal,http", AuthBackends::InternalThenService),
        ("http", AuthBackends::Service),
        ("authn=internal,authz=http", AuthBackends::ServicePermissions),
        ("authn=http,authz=internal", AuthBackends::ServicePasswords),
    ]);

    secrets.provider ("SECRETS_PROVIDER") = Opt(Choice(&[
        ("environment", SecretsProvider::Environment),
        ("hyperion-vault", SecretsProvider::HyperionVault),
        ("vault", SecretsProvider::Vault),
        ("openbao", SecretsProvider::Vault),
        ("files", SecretsProvider::Files),
    ]));
    secrets.addr ("VAULT_ADDR") = Opt(HttpServer);
    secrets.ca_file ("VAULT_CACERT") = Opt(FilePath);
    secrets.dir ("SECRETS_DIR") = Opt(FilePath);
    secrets.timeout_secs = Secs::<u64>(1, 60);
    secrets.start_timeout_secs = Secs::<u64>(0, 3600);
    secrets.refresh_secs = Opt(Secs::<u64>(1, 86_400));
    secrets.vault.namespace ("VAULT_NAMESPACE") = Opt(VaultPath);
    secrets.vault.mount = VaultPath;
    secrets.vault.path = VaultPath;
    secrets.vault.field = VaultPath;
    secrets.vault.kv_version = Int::<u8>(1, 2);
    secrets.vault.auth ("VAULT_AUTH") = Choice(&[
        ("token", VaultAuth::Token),
        ("approle", VaultAuth::AppRole),
        ("kubernetes", VaultAuth::Kubernetes),
    ]);
    secrets.vault.auth_mount = Opt(VaultPath);
    secrets.vault.token ("VAULT_TOKEN") = Opt(VAULT_CREDENTIAL);
    secrets.vault.token_file ("VAULT_TOKEN_FILE") = Opt(FilePath);
    secrets.vault.role_id ("VAULT_ROLE_ID") = Opt(VAULT_CREDENTIAL);
    secrets.vault.role_id_file ("VAULT_ROLE_ID_FILE") = Opt(FilePath);
    secrets.vault.secret_id ("VAULT_SECRET_ID") = Opt(VAULT_CREDENTIAL);
    secrets.vault.secret_id_file ("VAULT_SECRET_ID_FILE") = Opt(FilePath);
    secrets.vault.kubernetes_role ("VAULT_KUBERNETES_ROLE") = Opt(VaultPath);
    secrets.vault.kubernetes_jwt_file = FilePath;

    cluster.enabled = Bool;
    cluster.node_id ("NODE_ID") = Int::<u16>(0, u16::MAX);
    cluster.leader_id = Int::<u16>(0, u16::MAX);
    cluster.peer_tls ("PEER_TLS") = Bool;
    cluster.peer_ca = Opt(FilePath);
    cluster.grpc_laddr = Addr;
    cluster.raft_laddr = Addr;
    cluster.node_grpc_addrs = NodeList { scheme: "" };
    cluster.raft_peer_addrs = NodeList { scheme: "" };
    cluster.node_api_addrs = NodeList { scheme: "http://" };
    cluster.ack_without_quorum = Bool;
    cluster.version_max = Int::<u16>(1, u16::MAX);
    cluster.join_max_retries = Int::<u32>(0, 1_000_000);
    cluster.join_retry_secs = Secs::<u32>(1, 3600);
    cluster.check_quorum = Bool;
    cluster.pre_vote = Bool;
    cluster.election_tick = Int::<u32>(2, 100_000);
    cluster.heartbeat_tick = Int::<u32>(1, 10_000);
    cluster.raft_worker_threads ("RAFT_WORKER_THREADS") = Int::<usize>(1, 256);

    cluster.raft.tick_ms = Millis::<u32>(1, 10_000);
    cluster.raft.proposal_batch_size = Int::<u32>(1, 100_000);
    cluster.raft.proposal_batch_timeout_ms = Millis::<u32>(0, 10_000);
    cluster.raft.grpc_timeout_ms = Millis::<u32>(100, 60_000);
    cluster.raft.node_grpc_timeout_ms = Millis::<u32>(100, 60_000);
    cluster.raft.snapshot_interval_secs = Secs::<u32>(1, 86_400);
    cluster.raft.more = List;

    rabbitmq.compatible = Bool;
    rabbitmq.default_vhost = Checked(|name| if name.is_empty() { Err(ValueError::EmptyVhost) } else { Ok(()) });
    rabbitmq.mqtt_exchange = Checked(|name| ciqadamq_core::check_mqtt_exchange(name).map_err(ValueError::ExchangeName));
    rabbitmq.amqp_product = Choice(&[("ciqadamq", "ciqadamq"), ("RabbitMQ", "RabbitMQ")]);
    rabbitmq.default_queue_type = Choice(&[("classic", "classic"), ("quorum", "quorum")]);
    rabbitmq.quorum_delivery_limit = Int::<u32>(0, u32::MAX);
    rabbitmq.count_republished_deaths = Bool;
    rabbitmq.loopback_users = List;
    rabbitmq.sparkplug = Bool;
    rabbitmq.consumer_timeout_secs = Secs::<u32>(0, u32::MAX);
    rabbitmq.trust_amqp_logins = Bool;
    rabbitmq.amqp_addr = Opt(Addr);
    rabbitmq.amqp_tls_addr = Opt(Addr);
    rabbitmq.amqp_proxy_protocol_from = Networks;
    rabbitmq.management_addr = Opt(Addr);
    rabbitmq.management_tls_cert = Opt(FilePath);
    rabbitmq.management_tls_key = Opt(FilePath);
    rabbitmq.management_proxy_protocol_from = Networks;
    rabbitmq.management_max_connections = Int::<usize>(1, 1_000_000);
    rabbitmq.management_max_connections_per_address = Int::<usize>(0, 1_000_000);
    rabbitmq.userid_pattern = Opt(Checked(check_userid_pattern));

    plugins.dir = Opt(FilePath);
    plugins.enable = List;
    plugins.disable = List;
}

/// The keys whose value is a table, which may be written as a section.
pub(crate) const TABLES: &[&str] = &["api.tokens", "auth.oidc.require", HTTP_GROUPS];

/// The keys whose values differ, secrets included.
pub fn changed_keys(old: &Config, new: &Config) -> Vec<&'static str> {
    fn value<'a>(key: &Key, config: &'a Config) -> (Option<String>, Vec<&'a [u8]>) {
        let field = (key.value)(config);
        let secret = field.downcast_ref::<Option<Secret>>().and_then(Option::as_ref);
        let tokens = field.downcast_ref::<<ApiTokens as Kind>::Out>().into_iter().flat_map(|tokens| tokens.values());
        let secrets = secret.into_iter().chain(tokens.filter_map(|token| token.token.as_ref()));
        let groups = field.downcast_ref::<<HttpGroups as Kind>::Out>().into_iter().flat_map(|groups| groups.values());
        let secrets = secrets.chain(groups.flat_map(HttpGroup::secrets));
        ((key.show)(config), secrets.map(Secret::expose).collect())
    }
    KEYS.iter().filter(|key| value(key, old) != value(key, new)).map(|key| key.path).collect()
}

/// The environment variables that override keys.
pub fn variables() -> impl Iterator<Item = &'static str> {
    KEYS.iter().filter_map(|key| key.env)
}

/// The key of that name.
pub fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// Whether `path` is a section: some key is below it.
pub(crate) fn is_section(path: &str) -> bool {
    KEYS.iter().any(|key| key.path.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// The key that the operator may have meant by `path`.
pub(crate) fn nearest(path: &str) -> Option<&'static str> {
    // A key in the wrong section is as likely as a typing error.
    let last = path.rsplit('.').next().unwrap_or(path);
    let same_name = || KEYS.iter().map(|key| key.path).find(|known| known.rsplit('.').next() == Some(last));
    let (distance, known) = KEYS.iter().map(|key| (strsim::damerau_levenshtein(path, key.path), key.path)).min()?;
    if distance <= 3 && distance * 3 < path.len() { Some(known) } else { same_name() }
}
