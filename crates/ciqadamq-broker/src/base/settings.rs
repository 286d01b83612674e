//! The broker's settings.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rmqtt::net::Builder;
use rmqtt::types::ListenerConfig;

/// Everything that an operator configures about connections and sessions. [`crate::Connections::reload`] replaces it.
#[derive(Clone)]
pub struct Settings {
    /// The settings that rmqtt's plugins read too: `max_packet_size`, `max_inflight`, `max_topic_aliases`,
    /// `max_clientid_len`, `max_mqueue_len`, `allow_anonymous` and the expiry intervals.
    pub listener: ListenerConfig,
    /// Bytes up to which the queue of an online session may grow beyond `max_mqueue_len` messages.
    pub queue_bytes_max: usize,
    /// Connected clients, apart from a reserve for trusted logins. 0 means no limit.
    pub connections_max: usize,
    /// Sessions of one user name, online or offline. 0 means no limit. Superusers have none.
    pub sessions_per_user: usize,
    /// How long a client may leave its socket full without reading from it. Zero means no limit.
    pub stall_timeout: Duration,
    /// Whether users other than superusers may publish strings with control characters (MQTT 5.0 §5.4.9).
    pub allow_control_characters: bool,
    /// Whether such characters become spaces on delivery over MQTT. The whole backend may then publish them.
    pub replace_control_characters: bool,
    /// Whether a connection is closed without a CONNACK instead of being refused as "server unavailable".
    pub close_when_unavailable: bool,
    /// The time without a quorum after which MQTT clients are disconnected. `None` means never.
    pub disconnect_without_quorum_after: Option<Duration>,
    /// Whether overlapping MQTT 3 subscriptions share one copy of a message, as MQTT 5 ones do.
    pub one_copy_per_session: bool,
    /// Whether another person may log in with the Client Identifier of an offline session. Such a login ends that
    /// session.
    pub reuse_offline_client_ids: bool,
    /// Whether OfflineMessage fires. Building its session object costs several times as much as queueing the message.
    pub fires_offline_message: bool,
    /// The longest delay of the delayed messages of users other than superusers, in seconds. 0 means no limit.
    pub delay_secs_max: u32,
    /// The longest Keep Alive in seconds. 0 means no limit. See [`ciqadamq_protocol::Connection::limit_keep_alive`].
    pub keep_alive_secs_max: u16,
    /// The most Topic Aliases that the broker sends to one client.
    pub server_topic_aliases: u16,
    /// Whether MQTT 3.1.1 may have the reserved flags that RabbitMQ ignores, such as a Will QoS without a Will.
    pub is_v311_lenient: bool,
    /// Whether a node without a lease acknowledges the QoS 1 and 2 messages that need no log entry. Such a message
    /// misses the subscribers that the node has not heard of.
    pub acks_without_quorum: bool,
    /// The user names that belong to the backend although they are not superusers.
    pub trusted_users: BTreeSet<String>,
    /// How long a message may wait for the backend's consumers, or stay unacknowledged, before that is a problem.
    pub old_backlog: Duration,
    /// The topics on which users send to the backend: `acl.publish_topics`, with `+` for each placeholder.
    pub input_filters: Vec<String>,
    /// Whether an ACL restricts AMQP clients. Without one, each of them may delete every queue.
    pub has_acl: bool,
    /// The publish rate that the copies of a user's messages count against. 0 means no limit.
    pub messages_per_sec: u32,
    /// Whether an AMQP login that may declare durable queues is trusted. Otherwise it must be able to configure every queue.
    pub trusts_amqp_logins: bool,
    /// The names that plugins see, each `ID@HOST:PORT`. rmqtt-cluster-raft may know only the addresses of loopback tunnels.
    pub node_names: Vec<String>,
}

impl Settings {
    /// The [`Self::input_filters`] that are in force. Without an ACL, `acl.publish_topics` has no meaning.
    pub(crate) fn inputs(&self) -> &[String] {
        if self.has_acl { &self.input_filters } else { &[] }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            listener: Arc::new(Builder::new()),
            queue_bytes_max: 0,
            connections_max: 0,
            sessions_per_user: 0,
            stall_timeout: Duration::ZERO,
            allow_control_characters: false,
            replace_control_characters: false,
            close_when_unavailable: false,
            disconnect_without_quorum_after: None,
            one_copy_per_session: false,
            reuse_offline_client_ids: false,
            fires_offline_message: false,
            delay_secs_max: 0,
            keep_alive_secs_max: 0,
            server_topic_aliases: 0,
            is_v311_lenient: false,
            acks_without_quorum: false,
            trusted_users: BTreeSet::new(),
            old_backlog: Duration::from_secs(300),
            input_filters: Vec::new(),
            has_acl: true,
            messages_per_sec: 0,
            trusts_amqp_logins: false,
            node_names: Vec::new(),
        }
    }
}
