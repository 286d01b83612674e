//! Says for which keys the nodes of a cluster must agree, and gives the fingerprints by which they compare those.
//!
//! They must agree on every key that is not listed here. The configuration's reference reads the same lists.

mod compared;
#[cfg(test)]
mod tests;

use ciqadamq_broker::Fingerprints;
use ciqadamq_core::Secret;
use ciqadamq_secrets::Secrets;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

use self::compared::{TABLES, Texts};
use super::Config;

/// The version of the compared texts. A release that writes a value in another way must raise it. A new key needs none.
const FORM: u8 = 1;

/// The keys that the leader writes into the session log.
const LEADERS: &[&str] = &[
    "mqtt.max_mqueue_len",
    "mqtt.max_mqueue_bytes",
    "mqtt.msg_queue_cap",
    "mqtt.msg_max_bytes",
    "mqtt.msg_max_msgs",
    "mqtt.msg_max_memory_bytes",
    "mqtt.store_overflow",
    "mqtt.abandoned_after_secs",
    "mqtt.idempotency_keys",
    "mqtt.stream_subscribers",
    "presence",
    "events",
    "limits.retained_per_user",
    "limits.delayed_per_user",
    "limits.account_bytes",
    "limits.input_messages_per_user",
    "limits.input_bytes_per_user",
    "rabbitmq.quorum_delivery_limit",
];

/// The keys and sections that may differ. Most concern only one node's addresses, files or resources.
const LOCAL: &[&str] = &[
    "include",
    "preset",
    "production",
    "log",
    "shutdown_delay_secs",
    "await_restore",
    "mqtt.tcp_addr",
    "mqtt.ws_addr",
    "mqtt.tls_addr",
    "mqtt.wss_addr",
    "mqtt.tls_cert",
    "mqtt.tls_key",
    "mqtt.tls_client_ca",
    "mqtt.tls_max_record_size",
    "mqtt.tcp_keepalive_secs",
    "mqtt.busy_check",
    "mqtt.disconnect_without_quorum_secs",
    "mqtt.proxy_protocol",
    "mqtt.proxy_protocol_from",
    "mqtt.forwarded_for_from",
    "mqtt.tcp_nodelay",
    "mqtt.connect_timeout_secs",
    "mqtt.max_connections",
    "mqtt.msg_flush_secs",
    "mqtt.checkpoint_bytes",
    "api.addr",
    "api.internal_addr",
    "api.tls_cert",
    "api.tls_key",
    "db",
    "limits.unauthenticated",
    "limits.unauthenticated_per_address",
    "limits.memory_bytes",
    "limits.disk_bytes",
    "auth.disabled_allow_remote",
    "auth.cache_ttl_secs",
    "auth.hash_concurrency",
    "auth.hash_queue",
    "auth.hash_deadline_secs",
    "auth.pepper_file",
    "auth.oidc.ca_file",
    "auth_http.ca_file",
    "auth_http.timeout_secs",
    "auth_http.max_requests",
    "auth_http.cache_entries",
    "secrets",
    "cluster.node_id",
    "cluster.peer_ca",
    "cluster.grpc_laddr",
    "cluster.raft_laddr",
    "cluster.join_max_retries",
    "cluster.join_retry_secs",
    "cluster.version_max",
    "cluster.raft_worker_threads",
    "rabbitmq.amqp_addr",
    "rabbitmq.amqp_tls_addr",
    "rabbitmq.amqp_proxy_protocol_from",
    "rabbitmq.management_addr",
    "rabbitmq.management_tls_cert",
    "rabbitmq.management_tls_key",
    "rabbitmq.management_proxy_protocol_from",
    "rabbitmq.management_max_connections",
    "rabbitmq.management_max_connections_per_address",
    "plugins",
];

/// The keys that should be the same, but that the nodes do not compare. The lists of nodes and the founder differ from
/// a change of the members until each node's next restart. A wrong address or token has a problem of its own.
const UNCHECKED: &[&str] = &[
    "api.repl_token",
    "cluster.leader_id",
    "cluster.node_grpc_addrs",
    "cluster.raft_peer_addrs",
    "cluster.node_api_addrs",
];

/// Whether the nodes must have the same value of a key.
#[derive(Clone, Copy)]
pub(super) enum Agreement {
    Required,
    Leaders,
    Unchecked,
    Local,
}

/// The values of one configuration on which all nodes must agree.
pub struct SharedSettings(Texts);

impl Agreement {
    pub(super) fn of(path: &str) -> Self {
        let covers = |name: &&str| path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        if LEADERS.iter().any(covers) {
            Self::Leaders
        } else if LOCAL.iter().any(covers) {
            Self::Local
        } else if UNCHECKED.iter().any(covers) {
            Self::Unchecked
        } else {
            Self::Required
        }
    }

    fn is_compared(self) -> bool {
        matches!(self, Self::Required | Self::Leaders)
    }
}

impl SharedSettings {
    /// Takes them from the configuration that is in force.
    pub fn of(config: &Config) -> Self {
        Self(compared::texts(config))
    }

    /// Adds the current values of a secrets directory, which change without a reload.
    #[must_use]
    pub fn with_secret_files(&self, config: &Config, secrets: &Secrets) -> Self {
        Self(self.0.clone().into_iter().chain(compared::secret_files(config, secrets)).collect())
    }

    /// Hashes each value with the nodes' token as the key, so that nobody else can test a guess of a secret.
    pub fn fingerprints(&self, token: &Secret) -> Fingerprints {
        let keyed = Hmac::<Sha256>::new_from_slice(token.expose()).expect("HMAC takes a key of any length");
        let keyed = keyed.chain_update(b"ciqadamq settings").chain_update([FORM]);
        let hash = |key: &str, text: &[u8]| {
            let digest = keyed.clone().chain_update(key).chain_update([0]).chain_update(text).finalize().into_bytes();
            u64::from_le_bytes(std::array::from_fn(|index| digest[index]))
        };
        Fingerprints {
            scheme: hash("", &[]),
            values: self.0.iter().map(|(key, text)| (key.clone(), hash(key, text.expose()))).collect(),
            tables: TABLES.map(Into::into).into(),
        }
    }
}
