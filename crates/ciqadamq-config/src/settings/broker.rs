//! The settings of connections and sessions.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_broker::Settings;

use super::{has_acl, listener};
use crate::Config;

/// The broker's settings. This function names every field, so that a new one does not compile without its key.
pub fn broker(config: &Config) -> Settings {
    let mqtt = &config.mqtt;
    // The gate binds the listeners, so the address here is only a label.
    let listener = listener::listener(mqtt, "mqtt", mqtt.tcp_addr.unwrap_or(([0, 0, 0, 0], 0).into()));
    Settings {
        listener: Arc::new(listener.max_topic_aliases(mqtt.max_topic_aliases)),
        queue_bytes_max: mqtt.max_mqueue_bytes as usize,
        connections_max: mqtt.max_connections,
        sessions_per_user: config.limits.sessions_per_user,
        stall_timeout: Duration::from_secs(config.limits.lag_secs.into()),
        allow_control_characters: mqtt.allow_control_characters,
        replace_control_characters: mqtt.replace_control_characters,
        close_when_unavailable: mqtt.close_when_unavailable,
        disconnect_without_quorum_after: disconnect_without_quorum_after(config),
        one_copy_per_session: config.rabbitmq.compatible,
        reuse_offline_client_ids: config.rabbitmq.compatible,
        // The first two handle the hook, and the third can start them later.
        fires_offline_message: ["rmqtt-session-storage", "rmqtt-web-hook", "rmqtt-http-api"]
            .iter()
            .any(|name| config.plugins.starts(name, false)),
        delay_secs_max: config.limits.max_delay_secs,
        keep_alive_secs_max: mqtt.max_keepalive_secs,
        server_topic_aliases: mqtt.server_topic_aliases,
        is_v311_lenient: config.rabbitmq.compatible,
        acks_without_quorum: config.cluster.ack_without_quorum,
        trusted_users: config.limits.trusted_users.iter().cloned().collect(),
        old_backlog: Duration::from_secs(config.limits.old_backlog_secs.into()),
        input_filters: config.acl.publish_topics.iter().map(|topic| filter_of(topic)).collect(),
        has_acl: has_acl(config),
        messages_per_sec: if has_acl(config) { config.limits.publish_messages_per_sec } else { 0 },
        trusts_amqp_logins: config.rabbitmq.trust_amqp_logins,
        node_names: if config.cluster.enabled { config.cluster.node_grpc_addrs.clone() } else { Vec::new() },
    }
}

/// The Topic Filter that matches an entry of `acl.publish_topics` for every user.
pub(crate) fn filter_of(template: &str) -> String {
    let levels = template.split('/').map(|level| if level.starts_with('{') { "+" } else { level });
    levels.collect::<Vec<_>>().join("/")
}

/// A single node keeps its clients, because they have nowhere else to go.
fn disconnect_without_quorum_after(config: &Config) -> Option<Duration> {
    let secs = config.mqtt.disconnect_without_quorum_secs;
    (config.cluster.enabled && secs > 0).then(|| Duration::from_secs(secs.into()))
}
