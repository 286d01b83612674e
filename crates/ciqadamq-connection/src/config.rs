//! The plugin's settings.

use std::collections::BTreeSet;
use std::time::Duration;

use ciqadamq_broker::Settings;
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
    /// The longest Keep Alive in seconds. 0 means no limit.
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

/// The settings for [`crate::Connections::set_account_options`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct AccountOptions {
    /// The user names that belong to the backend although they are not superusers.
    pub trusted_users: BTreeSet<String>,
    /// Whether an ACL restricts AMQP clients. Without one, each of them may delete every queue.
    pub has_acl: bool,
    /// The publish rate that the copies of a user's messages count against. 0 means no limit.
    pub messages_per_sec: u32,
    /// Whether an AMQP login that may declare durable queues is trusted. Otherwise it must be able to configure every queue.
    pub trusts_amqp_logins: bool,
}

/// The place where Retained Messages are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainedBy {
    /// Another plugin keeps them, or they are disabled.
    Plugin,
    /// The session log.
    Log,
    /// The session log, which also limits them per user and clears those of deleted users.
    LogWithOwners,
}

impl ConnectionConfig {
    /// The broker's settings before any setter is called.
    pub(crate) fn into_settings(self) -> Settings {
        Settings {
            listener: self.listener,
            queue_bytes_max: self.queue_bytes_max,
            connections_max: self.connections_max,
            sessions_per_user: self.sessions_per_user,
            stall_timeout: self.stall_timeout,
            allow_control_characters: self.allow_control_characters,
            one_copy_per_session: self.one_copy_per_session,
            reuse_offline_client_ids: self.reuse_offline_client_ids,
            fires_offline_message: self.fires_offline_message,
            malformed_reason: cfg!(feature = "compat").then_some(ciqadamq_core::MALFORMED),
            ..Settings::default()
        }
    }
}

impl RetainedBy {
    pub(crate) fn for_broker(self) -> ciqadamq_broker::RetainedBy {
        match self {
            Self::Plugin => ciqadamq_broker::RetainedBy::Plugin,
            Self::Log => ciqadamq_broker::RetainedBy::Log,
            Self::LogWithOwners => ciqadamq_broker::RetainedBy::LogWithOwners,
        }
    }
}
