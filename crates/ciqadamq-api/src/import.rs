//! The requests of `ciqadamq import rabbitmq`, which `ciqadamq-rabbitmq` both sends and handles.

mod core_schemas;
mod layout;

use ciqadamq_core::Profile;
use salvo::oapi::ToSchema;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::layout::{BindingEntry, ExchangeEntry, PolicyEntry, QueueEntry};
use crate::json::Json;

/// The most JSON values in one request. A full batch of users with one topic row each has a fifth of that.
pub const STEP_VALUES_MAX: usize = 50_000;

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[salvo(schema(name = ImportStep))]
pub enum Step {
    Status(StatusStep),
    Apply(UsersStep),
    Queue(QueueStep),
    Exchange(ExchangeStep),
    Bindings(BindingsStep),
    Policy(PolicyStep),
}

/// Returns the node's RabbitMQ settings and a page of its RabbitMQ usernames.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportStatus))]
pub struct StatusStep {
    /// the last name of the previous page
    pub after: Option<String>,
    /// the request fails unless this is the node's `rabbitmq.mqtt_exchange`
    pub mqtt_exchange: Option<String>,
}

/// Creates or replaces users, and returns an outcome for each.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportBatch))]
pub struct UsersStep {
    /// true changes nothing
    pub dry_run: bool,
    /// the virtual host of all permissions
    pub vhost: String,
    /// a regex whose one capture group finds the userid in a user's topic read regex
    pub userid_pattern: Option<String>,
    pub users: Vec<UserEntry>,
}

/// Creates a queue and the bindings that are missing, and returns the outcome. An existing queue keeps its settings.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportQueueStep))]
pub struct QueueStep {
    /// true changes nothing
    pub dry_run: bool,
    /// the queue's virtual host
    pub vhost: String,
    pub queue: QueueEntry,
}

/// Creates an exchange if it is missing, and returns the outcome. An existing exchange keeps its settings.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportExchangeStep))]
pub struct ExchangeStep {
    /// true changes nothing
    pub dry_run: bool,
    /// the exchange's virtual host
    pub vhost: String,
    pub exchange: ExchangeEntry,
}

/// Creates the bindings that are missing, and returns an outcome for each.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportBindingsStep))]
pub struct BindingsStep {
    /// true changes nothing
    pub dry_run: bool,
    /// the bindings' virtual host
    pub vhost: String,
    #[salvo(schema(max_items = 64))]
    pub bindings: Vec<BindingEntry>,
}

/// Creates or replaces a policy, and returns the outcome.
#[derive(Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportPolicyStep))]
pub struct PolicyStep {
    /// true changes nothing
    pub dry_run: bool,
    /// the policy's virtual host
    pub vhost: String,
    pub policy: PolicyEntry,
    /// another policy follows, so the response does not wait until this one applies to all queues
    #[serde(default)]
    pub has_more: bool,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ImportUser))]
pub struct UserEntry {
    /// login name
    pub name: String,
    pub password: Password,
    #[salvo(schema(value_type = core_schemas::Profile))]
    pub profile: Profile,
}

// It has no `Debug`, so that it cannot be logged.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(untagged, deny_unknown_fields)]
#[salvo(schema(name = ImportPassword))]
pub enum Password {
    Plain {
        /// the password
        plain: String,
    },
    Hash {
        /// `$rabbitmq-sha256$`, `$rabbitmq-sha512$` or `$rabbitmq-md5$`, then RabbitMQ's base64 hash
        hash: String,
    },
    Unusable {
        /// the reason why the user has no working password
        unusable: String,
    },
    Keep(Keep),
}

/// The stored password stays.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[salvo(schema(name = ImportKeepPassword))]
pub enum Keep {
    Keep,
}

impl Step {
    /// Reads a request, in which `null` stands for a field that is left out. `None` if it has more than
    /// [`STEP_VALUES_MAX`] values.
    pub fn from_json(bytes: &[u8]) -> serde_json::Result<Option<Self>> {
        let text = std::str::from_utf8(bytes).map_err(serde_json::Error::custom)?;
        let Some(mut request) = Json::parse(text)?.to_value(STEP_VALUES_MAX) else { return Ok(None) };
        remove_nulls(&mut request);
        serde_json::from_value(request).map(Some)
    }
}

impl Password {
    /// Keeps the stored password. A new user gets none.
    pub const KEEP: Self = Self::Keep(Keep::Keep);
}

fn remove_nulls(value: &mut Value) {
    /// These fields hold RabbitMQ's own JSON, where `null` is a value.
    const VERBATIM: [&str; 2] = ["arguments", "body"];
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            let nested = fields.iter_mut().filter(|(name, _)| !VERBATIM.contains(&name.as_str()));
            nested.for_each(|(_, field)| remove_nulls(field));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
