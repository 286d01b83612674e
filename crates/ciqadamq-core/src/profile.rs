//! The tags, permissions and limits of a RabbitMQ user, and how they are stored.
//!
//! A profile is stored in [`PasswordHash`], as JSON after the hash and a space. Native records therefore keep their
//! size and format, and no backup can restore a password without its restrictions. A version that does not know
//! profiles cannot verify such a hash, so it refuses the login instead of applying the native ACL.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::kept::NOTE;
use crate::pattern::{ANYTHING, includes};
use crate::{PasswordHash, UserId};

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
    /// Without these the user cannot connect.
    pub resources: Option<ResourcePermissions>,
    /// One row per exchange. The MQTT exchange has the row [`MQTT_EXCHANGE`]; see [`crate::swap_mqtt_exchange`].
    pub topics: Vec<TopicPermissions>,
    /// Whether a missing topic row allows every topic, as in RabbitMQ, instead of none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unrestricted: bool,
    /// By RabbitMQ's names. Only `max-connections` has an effect. A negative value means no limit.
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

    /// Whether RabbitMQ accepts a name from an address. It reads a colon as the end of a virtual host, and by default
    /// it accepts `guest`, whose password is well known, from loopback only.
    pub fn accepts_login(username: &str, address: Option<IpAddr>) -> bool {
        !username.contains(':') && (username != "guest" || address.is_some_and(|ip| ip.to_canonical().is_loopback()))
    }
}

impl PasswordHash {
    /// The verifier of a user without a password. Nothing matches it.
    pub const LOCKED: &str = "!";
    /// Starts a RabbitMQ verifier. `sha256`, `sha512` or `md5` follows, then `$` and RabbitMQ's base64 text.
    pub const RABBITMQ_PREFIX: &str = "$rabbitmq-";
    /// Starts a verifier from Mosquitto or EMQX. The README of `ciqadamq-auth` lists the schemes that can follow.
    pub const IMPORTED_PREFIX: &str = "$imported-";

    /// Joins a verifier and a profile.
    pub fn with_profile(verifier: &str, profile: &Profile) -> Self {
        // Strings and numbers always serialise. The fallback allows nothing.
        Self(format!("{verifier} {}", serde_json::to_string(profile).unwrap_or_else(|_| "{}".into())))
    }

    /// The hash without the profile.
    pub fn verifier(&self) -> &str {
        let head = self.head();
        head.split_once(NOTE).map_or(head, |(verifier, _)| verifier)
    }

    /// The size of the stored profile. 0 for a native user.
    pub fn profile_bytes(&self) -> usize {
        self.profile_text().len()
    }

    /// `None` for a native user. An unreadable profile allows nothing.
    pub fn profile(&self) -> Option<Profile> {
        self.try_profile().unwrap_or_else(|_| Some(Profile::default()))
    }

    /// Like [`Self::profile`], but says why a profile is unreadable.
    pub fn try_profile(&self) -> Result<Option<Profile>, String> {
        match self.profile_text() {
            "" => Ok(None),
            text if text.len() > PROFILE_BYTES_MAX => Err(format!("the permissions exceed {PROFILE_BYTES_MAX} bytes")),
            text => serde_json::from_str(text).map_err(|error| format!("invalid permissions: {error}")),
        }
    }

    /// All that precedes the profile.
    pub(crate) fn head(&self) -> &str {
        self.0.split_once(" {").map_or(self.0.as_str(), |(head, _)| head)
    }

    /// The profile with the space before it. Empty for a native user.
    pub(crate) fn profile_text(&self) -> &str {
        &self.0[self.head().len()..]
    }

    /// Another hash of the same password, with the same profile.
    pub(crate) fn rehashed(&self, new: &Self) -> Self {
        Self([new.verifier(), self.profile_text()].concat())
    }

    /// The hash of a new password, with the same rights.
    pub(crate) fn changed(&self, new: &Self) -> Self {
        match self.profile() {
            Some(profile) => Self::with_profile(new.verifier(), &Profile { hash_digest: None, ..profile }),
            None => new.clone(),
        }
    }
}
