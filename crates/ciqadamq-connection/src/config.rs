//! The plugin's settings.

use std::time::Duration;

use rmqtt::types::ListenerConfig;

/// Limits of connections and sessions.
#[derive(Clone)]
pub struct ConnectionConfig {
    /// The settings that rmqtt's plugins read too: `max_packet_size`, `max_inflight`, `max_topic_aliases`,
    /// `max_clientid_len`, `max_mqueue_len`, `allow_anonymous` and the expiry intervals.
    pub listener: ListenerConfig,
    /// Bytes up to which the queue of an online session may grow beyond `max_mqueue_len` messages.
    pub queue_bytes_max: usize,
    /// Connected clients. 0 means no limit.
    pub connections_max: usize,
    /// Sessions of one user name, online or offline. 0 means no limit. Superusers have none.
    pub sessions_per_user: usize,
    /// How long a client may leave its socket full without reading from it. Zero means no limit.
    pub stall_timeout: Duration,
    /// Whether users other than superusers may publish strings with control characters (MQTT 5.0 §5.4.9).
    pub allow_control_characters: bool,
    /// Whether overlapping MQTT 3 subscriptions share one copy of a message, as MQTT 5 ones do.
    pub one_copy_per_session: bool,
    /// Whether another person may log in with the Client Identifier of an offline session. Such a login ends that
    /// session.
    pub reuse_offline_client_ids: bool,
    /// Whether OfflineMessage fires. Building its session object costs several times as much as queueing the message.
    pub fires_offline_message: bool,
}

/// Further settings, for [`crate::Connections::set_options`]. Each is off by default.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ConnectionOptions {
    /// The longest delay of the delayed messages of users other than superusers, in seconds. 0 means no limit.
    pub delay_secs_max: u32,
    /// The longest Keep Alive in seconds. 0 means no limit. See [`ciqadamq_protocol::Connection::limit_keep_alive`].
    pub keep_alive_secs_max: u16,
    /// The most Topic Aliases that the broker sends to one client.
    pub server_topic_aliases: u16,
}

/// The hooks that no plugin of this process handles, for [`crate::Connections::skip_hooks`]. rmqtt does not tell which
/// hooks have handlers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnusedHooks {
    /// ClientKeepalive, MessageExpiryCheck, MessageDelivered, MessageAcked, and rmqtt's storage of sessions and messages.
    pub delivery: bool,
    /// MessagePublish for a client's PUBLISH.
    pub publish: bool,
    /// OfflineInflightMessages, and the message in MessageDropped. That hook still fires, but may get an empty message.
    pub undelivered: bool,
}
