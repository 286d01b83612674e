//! Says for which keys the nodes of a cluster must agree. They must for every key that is not listed here.

use crate::values::keys::{find, is_section};

/// The keys that the leader writes into the session log.
const LEADERS: &[&str] = &[
    "mqtt.max_mqueue_len",
    "mqtt.max_mqueue_bytes",
    "mqtt.msg_queue_cap",
    "mqtt.msg_max_bytes",
    "mqtt.msg_max_msgs",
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
    "cluster.raft.try_lock_timeout_ms",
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

/// The key's cell in the column "nodes must agree".
pub(super) fn of(path: &str) -> &'static str {
    let covers = |name: &&str| path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    if LEADERS.iter().any(covers) {
        "leader's"
    } else if LOCAL.iter().any(covers) {
        "no"
    } else {
        "yes"
    }
}

#[test]
fn the_lists_name_only_keys_and_sections() {
    for name in LEADERS.iter().chain(LOCAL) {
        assert!(find(name).is_some() || is_section(name), "{name}");
    }
}
