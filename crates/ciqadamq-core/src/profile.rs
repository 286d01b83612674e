//! The tags, permissions and limits of a RabbitMQ user. [`crate::credentials`] stores them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::UserId;
use crate::pattern::{ANYTHING, includes};

/// The longest profile as JSON, in bytes. Escaped once more, it still fits into a request that restores a backup.
pub const PROFILE_BYTES_MAX: usize = 24 * 1024;

/// The default name of the exchange through which MQTT messages are routed. See [`crate::mqtt_exchange`].
pub const MQTT_EXCHANGE: &str = "amq.topic";

/// A user's rights in RabbitMQ's terms. They replace the native ACL. The default allows nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// The virtual host to which the permissions apply.
    pub vhost: String,
    /// Tags give access to the management API, and no MQTT right.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The permissions for queues and exchanges. Without them the user cannot connect.
    pub resources: Option<ResourcePermissions>,
    /// One row per exchange. The MQTT exchange has the row [`MQTT_EXCHANGE`]; see [`crate::swap_mqtt_exchange`].
    pub topics: Vec<TopicPermissions>,
    /// Whether a missing topic row allows every topic, as in RabbitMQ, instead of none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unrestricted: bool,
    /// The user's limits, by RabbitMQ's names. Only `max-connections` has an effect. A negative value means no limit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, i64>,
    /// Recognises the imported hash after a login has replaced it with Argon2id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash_digest: Option<String>,
    /// Set only inside a [`crate::Command::amend`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_userid: Option<UserId>,
}

/// Regexes for the names of exchanges and queues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourcePermissions {
    /// Queues that the user may create.
    pub configure: String,
    /// Exchanges that it may publish to, and queues that it may bind.
    pub write: String,
    /// Exchanges that it may bind to, and queues that it may consume from.
    pub read: String,
}

/// Regexes for the routing keys of one exchange.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPermissions {
    /// The exchange's name.
    pub exchange: String,
    /// Topics that the user may publish to.
    pub write: String,
    /// Filters that it may subscribe to.
    pub read: String,
}

impl Profile {
    /// The topic row that applies to MQTT.
    pub fn mqtt_topics(&self) -> Option<&TopicPermissions> {
        self.topics.iter().find(|row| row.exchange == MQTT_EXCHANGE)
    }

    /// Adds or replaces the row of an exchange. A row for MQTT ends [`Self::unrestricted`].
    pub fn set_topics(&mut self, row: TopicPermissions) {
        self.unrestricted &= row.exchange != MQTT_EXCHANGE;
        match self.topics.binary_search_by(|known| known.exchange.cmp(&row.exchange)) {
            Ok(index) => self.topics[index] = row,
            Err(index) => self.topics.insert(index, row),
        }
    }

    /// The regex that filters must match.
    pub fn read_regex(&self) -> &str {
        self.mqtt_topics().map_or(if self.unrestricted { ANYTHING } else { "" }, |row| &row.read)
    }

    /// How many connections the user may have. `None` means no limit.
    pub fn connections_max(&self) -> Option<usize> {
        usize::try_from(*self.limits.get("max-connections")?).ok()
    }

    /// Whether this profile certainly allows every connection and subscription that `old` allows the same user.
    /// Every node evaluates this when it applies the log, so changing it needs a new protocol version.
    pub fn keeps_subscriptions_of(&self, old: &Self) -> bool {
        let (Some(after), Some(before)) = (&self.resources, &old.resources) else { return old.resources.is_none() };
        self.vhost == old.vhost
            && includes(self.read_regex(), old.read_regex())
            && includes(&after.configure, &before.configure)
            && includes(&after.write, &before.write)
            && includes(&after.read, &before.read)
    }

    /// Prepares a parsed profile to stay in memory.
    pub(crate) fn into_shared(mut self) -> Arc<Self> {
        self.topics.shrink_to_fit();
        Arc::new(self)
    }
}
