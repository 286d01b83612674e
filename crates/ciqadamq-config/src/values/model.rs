//! The configuration as the program uses it: every value checked, every secret hidden.
//!
//! Names, defaults and meanings for operators are in `configs/ciqadamq.toml`; `keys.rs` says how each is read.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ciqadamq_core::Secret;
use ciqadamq_session_state::Overflow;
use ipnet::IpNet;

use super::api_tokens::ApiToken;
use super::auth_http::{AUTH_HTTP_PLUGIN, AuthHttp};
use super::http_groups::HttpGroup;
use super::oidc::Oidc;
use super::preset::Preset;
use super::production::Production;

/// Everything that can be configured.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// The file whose keys apply unless this configuration's own file sets them.
    pub include: Option<PathBuf>,
    /// The settings that replace the defaults.
    pub preset: Preset,
    /// The site's statements for `check-config --production`.
    pub production: Production,
    /// The MQTT listeners, the sessions and the store.
    pub mqtt: Mqtt,
    /// The REST API.
    pub api: Api,
    /// The user store.
    pub db: Db,
    /// The subscriptions that the broker makes for its clients.
    pub fanout: Fanout,
    /// The events about users.
    pub presence: Presence,
    /// The events about messages.
    pub events: Events,
    /// The groups that deliver over HTTP, by their names.
    pub http_groups: BTreeMap<String, HttpGroup>,
    /// The topics that users may publish and subscribe to.
    pub acl: Acl,
    /// The limits of each client and user.
    pub limits: Limits,
    /// The checks of logins.
    pub auth: Auth,
    /// The HTTP service that checks service users.
    pub auth_http: AuthHttp,
    /// The source of the secrets.
    pub secrets: Secrets,
    /// This node's place in a cluster.
    pub cluster: Cluster,
    /// RabbitMQ compatibility.
    pub rabbitmq: Rabbitmq,
    /// The plugins that run.
    pub plugins: Plugins,
    /// The log filter.
    pub log: LogFilter,
    /// How long the node still serves after a shutdown signal, while `/ready` fails.
    pub shutdown_delay_secs: u16,
    /// Whether the node is unavailable while its cluster is empty, until a restore is complete.
    pub await_restore: bool,
    /// The age above which the last backup is a problem. Seconds; 0 = never.
    pub backup_max_age_secs: u32,
}

impl Config {
    /// Whether the session store runs. It keeps persistent sessions, queues and Retained Messages.
    pub fn keeps_sessions(&self) -> bool {
        self.mqtt.persist_messages && self.plugins.starts("ciqadamq-session-store", true)
    }
}

/// `[mqtt]`
#[derive(Debug, Clone)]
pub struct Mqtt {
    /// The listener for MQTT over TCP. `None` turns a listener off.
    pub tcp_addr: Option<SocketAddr>,
    /// The listener for MQTT over WebSocket. It accepts any path.
    pub ws_addr: Option<SocketAddr>,
    /// The listener for MQTT over TLS.
    pub tls_addr: Option<SocketAddr>,
    /// The listener for MQTT over WebSocket over TLS.
    pub wss_addr: Option<SocketAddr>,
    /// The certificate chain in PEM format.
    pub tls_cert: Option<PathBuf>,
    /// The private key in PEM format.
    pub tls_key: Option<PathBuf>,
    /// The authorities that must have issued a client's certificate, in PEM format.
    pub tls_client_ca: Option<PathBuf>,
    /// The most data in a TLS record to a client, in bytes. With `None`, it depends on the sizes of the packets.
    pub tls_max_record_size: Option<u32>,
    /// Message Expiry Interval of messages without one, and the longest accepted. Seconds.
    pub message_expiry_secs: u32,
    /// How long an MQTT 3 Session outlives its connection. Seconds.
    pub session_expiry_secs: u32,
    /// The longest Session Expiry Interval that an MQTT 5 client is granted. Seconds.
    pub max_session_expiry_secs: u32,
    /// The maximum number of messages that are queued for one Session.
    pub max_mqueue_len: usize,
    /// How far the queue of an online Session may grow beyond `max_mqueue_len`. Bytes.
    pub max_mqueue_bytes: u32,
    /// Topic Alias Maximum offered to MQTT 5 clients.
    pub max_topic_aliases: u16,
    /// The most Topic Aliases that the broker sends to an MQTT 5 client.
    pub server_topic_aliases: u16,
    /// The longest Keep Alive. Seconds; 0 = no limit.
    pub max_keepalive_secs: u16,
    /// The silence after which TCP probes a connection. Seconds; 0 = never.
    pub tcp_keepalive_secs: u16,
    /// Whether all users may publish strings with control characters.
    pub allow_control_characters: bool,
    /// Whether control characters in strings become spaces on delivery over MQTT.
    pub replace_control_characters: bool,
    /// The Receive Maximum: how many QoS 1 and 2 messages may be unacknowledged in each direction.
    pub max_inflight: u16,
    /// Maximum Packet Size. Bytes.
    pub max_packet_size: u32,
    /// The longest Client Identifier. Bytes.
    pub max_clientid_len: usize,
    /// Whether connections are refused while the node is overloaded.
    pub busy_check: bool,
    /// Whether a login that fails for a temporary cause is closed without a CONNACK.
    pub close_when_unavailable: bool,
    /// The time without a quorum after which a cluster node disconnects its MQTT clients. 0 means never.
    pub disconnect_without_quorum_secs: u32,
    /// Whether connections begin with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The networks that must send that header. If the list is empty, every connection must.
    pub proxy_protocol_from: Vec<IpNet>,
    /// The HTTP proxies whose `X-Forwarded-For` names the client of a WebSocket.
    pub forwarded_for_from: Vec<IpNet>,
    /// Whether every packet is sent at once (`TCP_NODELAY`).
    pub tcp_nodelay: bool,
    /// The time limit from the accept of a connection to its complete CONNECT. Seconds.
    pub connect_timeout_secs: u16,
    /// The limit of open connections on all listeners together. 0 = no limit.
    pub max_connections: usize,
    /// Whether the store keeps persistent sessions, their queues and Retained Messages.
    pub persist_messages: bool,
    /// Where a message is when it is acknowledged.
    pub durability: Durability,
    /// What a full store does with a new message.
    pub store_overflow: Overflow,
    /// The time without a consumer after which one of the backend's queues is abandoned. 0 means never.
    pub abandoned_after_secs: u32,
    /// The most idempotency keys that are remembered. 0 turns them off, and `None` follows the store's memory.
    pub idempotency_keys: Option<u32>,
    /// The persistent subscribers at which a filter's messages are stored once for all.
    pub stream_subscribers: u32,
    /// The longest time between syncs of writes that no acknowledgement waits for. Seconds.
    pub msg_flush_secs: u32,
    /// A second limit on the length of a Session's queue. The lower of this and `max_mqueue_len` applies; 0 = not set.
    pub msg_queue_cap: usize,
    /// The limit on the bytes of all stored messages. 0 = no limit.
    pub msg_max_bytes: u64,
    /// The limit on the number of stored messages. 0 = no limit.
    pub msg_max_msgs: u64,
    /// The limit on the memory of the stored messages, the sessions and the idempotency keys. 0 = the leader derives one.
    pub msg_max_memory_bytes: u64,
    /// The growth of the session log that triggers a checkpoint.
    pub checkpoint_bytes: u64,
    /// The time within which a message or session that has ended leaves the session store's files. 0 = no limit.
    pub erase_within_secs: u32,
    /// All sessions get new epochs if no node has run for longer than this. 0 = never.
    pub long_stop_secs: u32,
}

/// Where a message is when it is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// The message is synced to the disk.
    #[default]
    Fsync,
    /// The message is written, and is synced within `msg_flush_secs`.
    Interval,
    /// The message is only in memory.
    Memory,
}

impl Default for Mqtt {
    fn default() -> Self {
        Self {
            tcp_addr: Some(any(1883)),
            ws_addr: Some(any(8083)),
            tls_addr: None,
            wss_addr: None,
            tls_cert: None,
            tls_key: None,
            tls_client_ca: None,
            tls_max_record_size: None,
            message_expiry_secs: 1200,
            session_expiry_secs: 7200,
            max_session_expiry_secs: 7200,
            max_mqueue_len: 1000,
            max_mqueue_bytes: 64 << 20,
            max_topic_aliases: 0,
            server_topic_aliases: 0,
            max_keepalive_secs: 0,
            tcp_keepalive_secs: 300,
            allow_control_characters: false,
            replace_control_characters: true,
            max_inflight: 65535,
            max_packet_size: 1024 * 1024,
            max_clientid_len: 256,
            busy_check: false,
            close_when_unavailable: true,
            disconnect_without_quorum_secs: 30,
            proxy_protocol: false,
            proxy_protocol_from: Vec::new(),
            forwarded_for_from: Vec::new(),
            tcp_nodelay: false,
            connect_timeout_secs: 10,
            max_connections: 0,
            persist_messages: true,
            durability: Durability::Fsync,
            store_overflow: Overflow::Refuse,
            abandoned_after_secs: 3600,
            idempotency_keys: None,
            stream_subscribers: 256,
            msg_flush_secs: 1,
            msg_queue_cap: 0,
            msg_max_bytes: 2 << 30,
            msg_max_msgs: 2_000_000,
            msg_max_memory_bytes: 0,
            checkpoint_bytes: 64 << 20,
            erase_within_secs: 7 * 24 * 3600,
            long_stop_secs: 300,
        }
    }
}

impl Mqtt {
    /// The listeners that are configured: the key, and the address.
    pub fn listeners(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        [
            ("mqtt.tcp_addr", self.tcp_addr),
            ("mqtt.ws_addr", self.ws_addr),
            ("mqtt.tls_addr", self.tls_addr),
            ("mqtt.wss_addr", self.wss_addr),
        ]
        .into_iter()
        .filter_map(|(key, addr)| Some((key, addr?)))
    }
}

/// `[api]`
#[derive(Debug, Clone)]
pub struct Api {
    /// The listener for the REST API, the health checks and the metrics.
    pub addr: SocketAddr,
    /// A separate listener for `/internal/`. With `None`, `addr` serves it.
    pub internal_addr: Option<SocketAddr>,
    /// The certificate chain for the API and the links between nodes, in PEM format. `None` = no TLS.
    pub tls_cert: Option<PathBuf>,
    /// The private key in PEM format.
    pub tls_key: Option<PathBuf>,
    /// The management token. With `None`, the node generates one and keeps it in a file.
    pub token: Option<Secret>,
    /// The token for `/internal/`. With `None`, the management token is used.
    pub repl_token: Option<Secret>,
    /// The read-only token, if there is one.
    pub read_token: Option<Secret>,
    /// How long the previous token stays valid after a rotation. Seconds.
    pub token_overlap_secs: u32,
    /// The named tokens.
    pub tokens: BTreeMap<String, ApiToken>,
}

impl Api {
    /// The address on which the API listens for other nodes.
    pub(crate) fn for_nodes(&self) -> SocketAddr {
        self.internal_addr.unwrap_or(self.addr)
    }
}

impl Default for Api {
    fn default() -> Self {
        Self {
            addr: any(8090),
            internal_addr: None,
            tls_cert: None,
            tls_key: None,
            token: None,
            repl_token: None,
            read_token: None,
            token_overlap_secs: 60,
            tokens: BTreeMap::new(),
        }
    }
}

/// `[db]`
#[derive(Debug, Clone, Default)]
pub struct Db {
    /// The location of the user store.
    pub url: DbUrl,
}

/// `sled://PATH`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DbUrl {
    /// The directory of the user store.
    pub path: PathBuf,
}

impl Default for DbUrl {
    fn default() -> Self {
        Self { path: PathBuf::from("data/users") }
    }
}

impl Db {
    /// The data directory, which contains the user store. Token files, the session store and other data go there too.
    pub fn data_dir(&self) -> PathBuf {
        match self.url.path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent.to_path_buf(),
            _ => PathBuf::from("."),
        }
    }

    /// The file in which a running node records the URL of its API.
    pub fn api_url_file(&self) -> PathBuf {
        self.data_dir().join("api-url")
    }

    /// The file in which a ready node lists the addresses of its listeners.
    pub fn listeners_file(&self) -> PathBuf {
        self.data_dir().join("listeners.json")
    }

    /// The file with the hashes of the tokens that the nodes have used among themselves.
    pub fn token_hashes_file(&self) -> PathBuf {
        self.data_dir().join("token-hashes")
    }

    /// The file with the management token of a node that was given none.
    pub fn api_token_file(&self) -> PathBuf {
        self.data_dir().join("api-token")
    }
}

/// `[rabbitmq]`
#[derive(Debug, Clone)]
pub struct Rabbitmq {
    /// Whether MQTT clients see RabbitMQ's behaviour.
    pub compatible: bool,
    /// The virtual host of logins that name none.
    pub default_vhost: String,
    /// The name of the exchange that MQTT clients use.
    pub mqtt_exchange: String,
    /// The `product` that AMQP clients are told: `ciqadamq` or `RabbitMQ`.
    pub amqp_product: &'static str,
    /// The type of a queue whose declaration names none: `classic` or `quorum`.
    pub default_queue_type: &'static str,
    /// How often a message may return to a quorum queue that has no limit of its own. 0 means no limit.
    pub quorum_delivery_limit: u32,
    /// Whether the counts in an `x-death` header that a worker republishes keep rising, as in RabbitMQ 3.
    pub count_republished_deaths: bool,
    /// The imported users who may log in from loopback only.
    pub loopback_users: Vec<String>,
    /// Whether the dot in Sparkplug's first topic level is kept.
    pub sparkplug: bool,
    /// How long an AMQP consumer may keep a message unacknowledged. 0 means no limit.
    pub consumer_timeout_secs: u32,
    /// Whether an AMQP login that may declare durable queues belongs to the backend.
    pub trust_amqp_logins: bool,
    /// The AMQP listener. `None` turns it off.
    pub amqp_addr: Option<SocketAddr>,
    /// The AMQP listener with TLS. It uses the certificate of the MQTT listeners.
    pub amqp_tls_addr: Option<SocketAddr>,
    /// The addresses that must send a PROXY header to the AMQP listeners.
    pub amqp_proxy_protocol_from: Vec<IpNet>,
    /// The listener of the management API. `None` turns it off.
    pub management_addr: Option<SocketAddr>,
    /// The certificate chain in PEM format. With it, the management API serves only HTTPS.
    pub management_tls_cert: Option<PathBuf>,
    /// The key of that certificate.
    pub management_tls_key: Option<PathBuf>,
    /// The addresses that must send a PROXY header to the management API.
    pub management_proxy_protocol_from: Vec<IpNet>,
    /// Connections that the management API serves at once.
    pub management_max_connections: usize,
    /// Connections that the management API serves at once for one client address. 0 means no limit.
    pub management_max_connections_per_address: usize,
    /// A regex that finds the userid in a user's read regex.
    pub userid_pattern: Option<String>,
}

impl Rabbitmq {
    /// The AMQP listeners that are on, by their keys.
    pub fn amqp_listeners(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let all = [("rabbitmq.amqp_addr", self.amqp_addr), ("rabbitmq.amqp_tls_addr", self.amqp_tls_addr)];
        all.into_iter().filter_map(|(key, addr)| Some((key, addr?)))
    }
}

impl Default for Rabbitmq {
    fn default() -> Self {
        Self {
            compatible: false,
            default_vhost: "/".into(),
            mqtt_exchange: ciqadamq_core::MQTT_EXCHANGE.into(),
            amqp_product: "ciqadamq",
            default_queue_type: "classic",
            quorum_delivery_limit: 0,
            count_republished_deaths: false,
            loopback_users: ciqadamq_core::LoopbackUsers::default().into_names(),
            sparkplug: false,
            consumer_timeout_secs: 0,
            trust_amqp_logins: true,
            amqp_addr: None,
            amqp_tls_addr: None,
            amqp_proxy_protocol_from: Vec::new(),
            management_addr: None,
            management_tls_cert: None,
            management_tls_key: None,
            management_proxy_protocol_from: Vec::new(),
            management_max_connections: 1024,
            management_max_connections_per_address: 0,
            userid_pattern: None,
        }
    }
}

/// `[presence]`
#[derive(Debug, Clone, Default)]
pub struct Presence {
    /// How long a user counts as online after their last device has left. Seconds.
    pub grace_secs: u32,
}

/// `[events]`
#[derive(Debug, Clone, Default)]
pub struct Events {
    /// How long a connected device has to acknowledge a message before its push event. Seconds; 0 = no limit.
    pub push_wait_secs: u32,
    /// Whether each device has push events of its own.
    pub push_per_device: bool,
    /// The size to which an event is shortened. Bytes; 0 = what fits into `mqtt.max_packet_size`.
    pub max_bytes: u32,
}

/// `[fanout]`
#[derive(Debug, Clone)]
pub struct Fanout {
    /// Whether the broker subscribes each client to its own topics and the fan-out prefixes when it connects.
    pub auto_subscribe: bool,
    /// The QoS of those subscriptions.
    pub qos: u8,
}

impl Default for Fanout {
    fn default() -> Self {
        Self { auto_subscribe: false, qos: 1 }
    }
}

/// `[acl]`
#[derive(Debug, Clone)]
pub struct Acl {
    /// Whether the ACL applies.
    pub enabled: bool,
    /// The Topic Names that every user may publish to.
    pub publish_topics: Vec<String>,
    /// The prefixes below which every user may subscribe.
    pub fanout_prefixes: Vec<String>,
    /// The prefixes below which admins may subscribe.
    pub admin_prefixes: Vec<String>,
    /// Whether the subscription prefixes `$exclusive/` and `$limit/{n}/` are allowed.
    pub limit_prefixes: bool,
    /// The users that may set the RETAIN flag.
    pub retain: RetainFor,
    /// The response to a refused publish.
    pub on_deny: OnDeny,
}

impl Default for Acl {
    fn default() -> Self {
        Self {
            enabled: true,
            publish_topics: vec!["chatsync".into(), "updates".into()],
            fanout_prefixes: vec!["fanout".into()],
            admin_prefixes: vec!["adminfanout".into()],
            limit_prefixes: false,
            retain: RetainFor::Everybody,
            on_deny: OnDeny::Disconnect,
        }
    }
}

/// The response to a refused publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDeny {
    /// The connection is closed.
    Disconnect,
    /// The message is acknowledged and dropped.
    Drop,
}

/// The users that may set the RETAIN flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainFor {
    /// Every user, on the topics that it may publish to.
    Everybody,
    /// Only superusers.
    Superusers,
}

/// `[limits]`
#[derive(Debug, Clone)]
pub struct Limits {
    /// The online and offline sessions of one user. 0 = no limit.
    pub sessions_per_user: usize,
    /// The subscriptions of one session. 0 = no limit.
    pub subscriptions_per_session: usize,
    /// The bytes of all Topic Filters of one session. 0 = no limit.
    pub subscription_bytes_per_session: u32,
    /// The levels of a Topic Name or a Topic Filter.
    pub topic_levels: usize,
    /// The messages that one connection may publish in a second. 0 = no limit.
    pub publish_messages_per_sec: u32,
    /// The bytes of topic, payload and User Properties that one connection may publish in a second. 0 = no limit.
    pub publish_bytes_per_sec: u32,
    /// The Retained Messages of one user. 0 = no limit.
    pub retained_per_user: usize,
    /// Delayed messages of one user. 0 = no limit.
    pub delayed_per_user: u32,
    /// The longest delay of a delayed message. Seconds; 0 = no limit.
    pub max_delay_secs: u32,
    /// How long a message may wait for the backend's consumers, or stay unacknowledged, before that is a problem. Seconds.
    pub old_backlog_secs: u32,
    /// The memory of one userid's subscriptions, queues, exchanges, bindings and dead letters. 0 = no limit. With
    /// `None`, it is derived from the limits of sessions and subscriptions.
    pub account_bytes: Option<u64>,
    /// One user's messages that wait in the backend's queues. 0 = a quarter of the store.
    pub input_messages_per_user: u64,
    /// Their bytes. 0 = a quarter of the store.
    pub input_bytes_per_user: u64,
    /// The user names that belong to the backend although they are not superusers.
    pub trusted_users: Vec<String>,
    /// The connections that have not logged in yet. 0 = no limit.
    pub unauthenticated: usize,
    /// The connections from one address that have not logged in yet. 0 = no limit.
    pub unauthenticated_per_address: usize,
    /// How long a client whose socket is full may read nothing before it is disconnected. Seconds; 0 = no limit.
    pub lag_secs: u32,
    /// The memory that the node keeps within; 0 = that of its cgroup or machine.
    pub memory_bytes: u64,
    /// The disk space of a node without a preset. The store's limits then follow from it and from `memory_bytes`.
    pub disk_bytes: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions_per_user: 1000,
            subscriptions_per_session: 1000,
            subscription_bytes_per_session: 256 * 1024,
            topic_levels: 128,
            publish_messages_per_sec: 1000,
            publish_bytes_per_sec: 8 * 1024 * 1024,
            retained_per_user: 100,
            delayed_per_user: 100,
            max_delay_secs: 90 * 24 * 3600,
            old_backlog_secs: 300,
            account_bytes: None,
            input_messages_per_user: 0,
            input_bytes_per_user: 0,
            trusted_users: Vec::new(),
            unauthenticated: 4096,
            unauthenticated_per_address: 256,
            lag_secs: 20,
            memory_bytes: 0,
            disk_bytes: None,
        }
    }
}

/// `[auth]`
#[derive(Debug, Clone)]
pub struct Auth {
    /// How long a successful login is cached. Seconds; 0 = not at all.
    pub cache_ttl_secs: u64,
    /// The number of passwords that are hashed at once.
    pub hash_concurrency: usize,
    /// The number of logins that may wait for hashing.
    pub hash_queue: usize,
    /// How long a login may wait for hashing. Seconds.
    pub hash_deadline_secs: u64,
    /// The key of the fast verifiers.
    pub pepper: Option<Secret>,
    /// The file from which the pepper is read if nothing else provides it.
    pub pepper_file: Option<PathBuf>,
    /// Whether authentication is off, so that every client is a superuser.
    pub disabled: bool,
    /// Whether authentication may be off although a listener is reachable from other machines.
    pub disabled_allow_remote: bool,
    /// The cost of a new password hash.
    pub argon2: Argon2Cost,
    /// The failed logins of one user name within the window after which its passwords are no longer hashed.
    pub brake_failures_per_user: u32,
    /// The failed logins from one address within the window after which its passwords are no longer hashed.
    pub brake_failures_per_address: u32,
    /// The window in which failed logins are counted. Seconds.
    pub brake_window_secs: u64,
    /// The claim that holds the userid of a client of rmqtt-auth-jwt. With `None`, the user name is the userid.
    pub jwt_userid_claim: Option<String>,
    /// The user as whom MQTT clients without credentials act. `None` refuses them.
    pub anonymous_user: Option<String>,
    /// Whether MQTT clients with a name that no user has act as that user too.
    pub accept_unknown_names: bool,
    /// The identity provider whose tokens log in.
    pub oidc: Oidc,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            cache_ttl_secs: 300,
            hash_concurrency: std::thread::available_parallelism().map_or(1, usize::from),
            hash_queue: 1024,
            hash_deadline_secs: 5,
            pepper: None,
            pepper_file: None,
            disabled: false,
            disabled_allow_remote: false,
            argon2: Argon2Cost::default(),
            brake_failures_per_user: 10,
            brake_failures_per_address: 100,
            brake_window_secs: 60,
            jwt_userid_claim: None,
            anonymous_user: None,
            accept_unknown_names: false,
            oidc: Oidc::default(),
        }
    }
}

/// `[auth.argon2]`
#[derive(Debug, Clone, Copy)]
pub struct Argon2Cost {
    /// The memory of one hash. KiB.
    pub m_cost: u32,
    /// The number of passes.
    pub t_cost: u32,
    /// The number of lanes.
    pub p_cost: u32,
}

impl Default for Argon2Cost {
    fn default() -> Self {
        Self { m_cost: 9216, t_cost: 2, p_cost: 1 }
    }
}

/// `[secrets]`
#[derive(Debug, Clone)]
pub struct Secrets {
    /// The source of the secrets. With `None`, it is a hyperion-vault if `addr` is set, and otherwise the environment
    /// and the configuration.
    pub provider: Option<SecretsProvider>,
    /// The URL of the vault.
    pub addr: Option<String>,
    /// The authority that has issued the vault's certificate, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// The directory that has one file for each secret.
    pub dir: Option<PathBuf>,
    /// How long the vault may take to respond. Seconds.
    pub timeout_secs: u64,
    /// How long a starting node keeps trying a vault that fails. Seconds.
    pub start_timeout_secs: u64,
    /// The interval at which the vault is polled. Seconds. The default depends on the provider.
    pub refresh_secs: Option<u64>,
    /// The further settings for HashiCorp Vault and OpenBao.
    pub vault: Vault,
}

impl Default for Secrets {
    fn default() -> Self {
        Self {
            provider: None,
            addr: None,
            ca_file: None,
            dir: None,
            timeout_secs: 5,
            start_timeout_secs: 15,
            refresh_secs: None,
            vault: Vault::default(),
        }
    }
}

impl Secrets {
    /// The polling interval. hyperion-vault stores an audit row for every read and never removes one.
    pub(crate) fn poll_secs(&self) -> u64 {
        self.refresh_secs.unwrap_or(if self.provider() == SecretsProvider::HyperionVault { 3600 } else { 30 })
    }

    /// The provider in force, with the default applied.
    pub fn provider(&self) -> SecretsProvider {
        match (self.provider, &self.addr) {
            (Some(provider), _) => provider,
            (None, Some(_)) => SecretsProvider::HyperionVault,
            (None, None) => SecretsProvider::Environment,
        }
    }
}

/// Where secrets come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretsProvider {
    /// The environment and the configuration file.
    Environment,
    /// A hyperion-vault.
    HyperionVault,
    /// HashiCorp Vault or OpenBao.
    Vault,
    /// One file for each secret.
    Files,
}

impl SecretsProvider {
    /// The provider's name in the configuration.
    pub fn word(self) -> &'static str {
        match self {
            Self::Environment => "environment",
            Self::HyperionVault => "hyperion-vault",
            Self::Vault => "vault",
            Self::Files => "files",
        }
    }
}

/// `[secrets.vault]`
#[derive(Debug, Clone)]
pub struct Vault {
    /// The vault's namespace.
    pub namespace: Option<String>,
    /// The path of the KV engine.
    pub mount: String,
    /// The path of a secret within the KV engine.
    pub path: String,
    /// The field that holds the secret's value.
    pub field: String,
    /// The version of the KV engine.
    pub kv_version: u8,
    /// How the node logs in.
    pub auth: VaultAuth,
    /// The path of the auth method. `None` = the method's default path.
    pub auth_mount: Option<String>,
    /// The token to log in with.
    pub token: Option<Secret>,
    /// A file with the token.
    pub token_file: Option<PathBuf>,
    /// The role id for an `AppRole` login.
    pub role_id: Option<Secret>,
    /// A file with the role id.
    pub role_id_file: Option<PathBuf>,
    /// The secret id for an `AppRole` login.
    pub secret_id: Option<Secret>,
    /// A file with the secret id.
    pub secret_id_file: Option<PathBuf>,
    /// The role for a Kubernetes login.
    pub kubernetes_role: Option<String>,
    /// The file with the token of the Kubernetes service account.
    pub kubernetes_jwt_file: PathBuf,
}

impl Default for Vault {
    fn default() -> Self {
        Self {
            namespace: None,
            mount: "secret".into(),
            path: "ciqada/{name}".into(),
            field: "value".into(),
            kv_version: 2,
            auth: VaultAuth::Token,
            auth_mount: None,
            token: None,
            token_file: None,
            role_id: None,
            role_id_file: None,
            secret_id: None,
            secret_id_file: None,
            kubernetes_role: None,
            kubernetes_jwt_file: "/var/run/secrets/kubernetes.io/serviceaccount/token".into(),
        }
    }
}

/// How a node logs in to a Vault or an OpenBao.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VaultAuth {
    /// With a token.
    Token,
    /// With a role id and a secret id.
    AppRole,
    /// With the pod's service account.
    Kubernetes,
}

/// `[cluster]`
#[derive(Debug, Clone)]
pub struct Cluster {
    /// Whether this node is part of a cluster.
    pub enabled: bool,
    /// This node's id. In a cluster it must be unique, and not 0.
    pub node_id: u16,
    /// The node that forms the cluster at the first start.
    pub leader_id: u16,
    /// Whether the nodes use TLS with each other.
    pub peer_tls: bool,
    /// The authorities that have issued the certificates of the nodes' APIs, in PEM format. They are trusted in
    /// addition to the public ones.
    pub peer_ca: Option<PathBuf>,
    /// The listener for gRPC calls from other nodes.
    pub grpc_laddr: SocketAddr,
    /// The listener of the routing raft.
    pub raft_laddr: SocketAddr,
    /// `id@host:port` of each node's gRPC
    pub node_grpc_addrs: Vec<String>,
    /// `id@host:port` of each node's raft
    pub raft_peer_addrs: Vec<String>,
    /// `id@http://host:port` at which the other nodes reach each node's `/internal/`. If the list is empty,
    /// [`Cluster::api_urls`] derives it from the gRPC addresses.
    pub node_api_addrs: Vec<String>,
    /// Whether a node without a lease acknowledges the messages that it need not store.
    pub ack_without_quorum: bool,
    /// The highest cluster version that this node accepts.
    pub version_max: u16,
    /// The attempts to join the cluster before the node gives up. 0 = no limit.
    pub join_max_retries: u32,
    /// The pause between attempts to join. Seconds.
    pub join_retry_secs: u32,
    /// Whether a leader of the routing raft steps down when it has no quorum.
    pub check_quorum: bool,
    /// Whether a node of the routing raft asks if it could win before it starts an election.
    pub pre_vote: bool,
    /// The ticks without a leader after which an election starts.
    pub election_tick: u32,
    /// The ticks between heartbeats.
    pub heartbeat_tick: u32,
    /// The number of threads of the routing raft.
    pub raft_worker_threads: usize,
    /// The further settings of `rmqtt-cluster-raft`.
    pub raft: Raft,
}

/// `[cluster.raft]`
#[derive(Debug, Clone)]
pub struct Raft {
    /// The length of one tick. Milliseconds.
    pub tick_ms: u32,
    /// The maximum number of proposals in one log entry.
    pub proposal_batch_size: u32,
    /// How long an entry waits for more proposals. Milliseconds.
    pub proposal_batch_timeout_ms: u32,
    /// The time limit of the routing raft's calls to another node. Milliseconds.
    pub grpc_timeout_ms: u32,
    /// The time limit of the official plugins' calls to another node. Milliseconds.
    pub node_grpc_timeout_ms: u32,
    /// The time between snapshots of the routing raft. Seconds.
    pub snapshot_interval_secs: u32,
    /// Further lines for the plugin's own configuration, each as `name = value`.
    pub more: Vec<String>,
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            tick_ms: 5,
            proposal_batch_size: 60,
            proposal_batch_timeout_ms: 0,
            grpc_timeout_ms: 1000,
            node_grpc_timeout_ms: 1000,
            snapshot_interval_secs: 600,
            more: Vec::new(),
        }
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            enabled: false,
            node_id: 0,
            leader_id: 0,
            peer_tls: false,
            peer_ca: None,
            grpc_laddr: any(5363),
            raft_laddr: any(6003),
            node_grpc_addrs: Vec::new(),
            raft_peer_addrs: Vec::new(),
            node_api_addrs: Vec::new(),
            ack_without_quorum: false,
            version_max: u16::MAX,
            join_max_retries: 0,
            join_retry_secs: 5,
            check_quorum: true,
            pre_vote: true,
            election_tick: 100,
            heartbeat_tick: 20,
            // With two cores, a second thread would only take CPU time from the rest of the node.
            raft_worker_threads: std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2).min(2),
            raft: Raft::default(),
        }
    }
}

/// `[plugins]`
#[derive(Debug, Clone, Default)]
pub struct Plugins {
    /// The directory with a `NAME.toml` for each official plugin. `None` = the built-in settings.
    pub dir: Option<PathBuf>,
    /// The plugins that start, whatever their default.
    pub enable: Vec<String>,
    /// The plugins that do not start, whatever their default.
    pub disable: Vec<String>,
}

impl Plugins {
    /// Whether the plugin `name` starts. `default` applies if neither list names it.
    pub fn starts(&self, name: &str, default: bool) -> bool {
        let listed = |list: &[String]| list.iter().any(|n| n == name);
        (default || listed(&self.enable)) && !listed(&self.disable)
    }

    /// Whether one of our plugins starts.
    pub(crate) fn starts_own(&self, name: &str) -> bool {
        self.starts(name, name != AUTH_HTTP_PLUGIN)
    }
}

/// A `tracing` filter, such as `info` or `warn,ciqadamq=debug`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFilter(pub String);

impl Default for LogFilter {
    fn default() -> Self {
        Self("info".into())
    }
}

fn any(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)
}
