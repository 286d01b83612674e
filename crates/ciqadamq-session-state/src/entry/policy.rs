//! The parts of [`ClusterSettings`], as the versions encode them.

use serde::{Deserialize, Serialize};

#[cfg(doc)]
use crate::ClusterSettings;

/// The settings of cluster version 3. The order of the fields is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// See [`ClusterSettings::overflow`].
    pub overflow: Overflow,
    /// See [`ClusterSettings::stream_subscribers`].
    pub stream_subscribers: u32,
    /// See [`ClusterSettings::work_per_entry`].
    pub work_per_entry: u32,
    /// See [`ClusterSettings::presence_grace_secs`].
    pub presence_grace_secs: u32,
    /// See [`ClusterSettings::message_expiry_secs`].
    pub message_expiry_secs: u32,
    /// See [`ClusterSettings::fanout_prefixes`].
    pub fanout_prefixes: Vec<Box<str>>,
}

/// The action of a full store when a new message arrives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    /// Refuses the message, unless all its recipients are online.
    #[default]
    Refuse,
    /// Drops waiting messages to make room.
    DropOldest,
}

/// The settings of cluster version 4. The order of the fields is part of the format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryPolicy {
    /// See [`ClusterSettings::affinity`].
    pub affinity: Option<Affinity>,
    /// See [`ClusterSettings::delayed_per_user`].
    pub delayed_per_user: u32,
    /// See [`ClusterSettings::push_wait_secs`].
    pub push_wait_secs: u32,
    /// See [`ClusterSettings::push_per_device`].
    pub push_per_device: bool,
    /// See [`ClusterSettings::event_bytes`].
    pub event_bytes: u32,
}

/// The settings of cluster version 5. The order of the fields is part of the format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountPolicy {
    /// See [`ClusterSettings::account_bytes`].
    pub account_bytes: u64,
    /// See [`ClusterSettings::input_messages`].
    pub input_messages: u64,
    /// See [`ClusterSettings::input_bytes`].
    pub input_bytes: u64,
    /// See [`ClusterSettings::quorum_delivery_limit`].
    pub quorum_delivery_limit: Option<u64>,
}

/// The settings of cluster version 6. The order of the fields is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendPolicy {
    /// See [`ClusterSettings::abandoned_after_secs`].
    pub abandoned_after_secs: u32,
}

/// These values apply until the first [`crate::Change::ConfigureBackend`].
impl Default for BackendPolicy {
    fn default() -> Self {
        Self { abandoned_after_secs: 3600 }
    }
}

/// The key by which a group keeps messages with one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Affinity {
    /// The Topic Name of the messages.
    Topic,
    /// The Client Identifier of their publisher.
    Publisher,
}

/// These values are part of the format too: they apply until the first [`crate::Change::Configure`].
impl Default for Policy {
    fn default() -> Self {
        Self {
            overflow: Overflow::Refuse,
            stream_subscribers: 256,
            work_per_entry: 2000,
            presence_grace_secs: 0,
            message_expiry_secs: u32::MAX,
            fanout_prefixes: Vec::new(),
        }
    }
}
