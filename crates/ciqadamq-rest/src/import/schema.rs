//! Describes the request body in the OpenAPI document. `ciqadamq-rabbitmq` parses it into its own types.
#![allow(dead_code)] // only the derived schemas are used

use std::collections::BTreeMap;

use salvo::oapi::ToSchema;
use serde::Serialize;

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[salvo(schema(name = ImportStep))]
pub(super) enum Step {
    Status { status: Status },
    Apply { apply: Batch },
    Queue { queue: QueueStep },
    Exchange { exchange: ExchangeStep },
    Bindings { bindings: BindingsStep },
    Policy { policy: PolicyStep },
}

/// Returns the node's RabbitMQ settings and a page of its RabbitMQ usernames.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportStatus))]
pub(super) struct Status {
    /// the last name of the previous page
    after: Option<String>,
    /// the request fails unless this is the node's `rabbitmq.mqtt_exchange`
    mqtt_exchange: Option<String>,
}

/// Creates or replaces users, and returns an outcome for each.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportBatch))]
pub(super) struct Batch {
    /// true changes nothing
    dry_run: bool,
    /// the virtual host of all permissions
    vhost: String,
    /// a regex whose one capture group finds the userid in a user's topic read regex
    userid_pattern: Option<String>,
    users: Vec<User>,
}

/// Creates a queue and the bindings that are missing, and returns the outcome. An existing queue keeps its settings.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportQueueStep))]
pub(super) struct QueueStep {
    /// true changes nothing
    dry_run: bool,
    /// the queue's virtual host
    vhost: String,
    queue: Queue,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportQueue))]
struct Queue {
    /// 1 to 255 bytes
    name: String,
    #[salvo(schema(required = false))]
    settings: QueueSettings,
    /// `x-dead-letter-exchange`
    dead_letter_exchange: Option<String>,
    /// `x-dead-letter-routing-key`
    dead_letter_key: Option<String>,
    #[salvo(schema(required = false))]
    options: QueueOptions,
    /// binding keys for the MQTT exchange
    #[salvo(schema(max_items = 64))]
    bindings: Vec<String>,
}

/// Creates an exchange if it is missing, and returns the outcome. An existing exchange keeps its settings.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportExchangeStep))]
pub(super) struct ExchangeStep {
    /// true changes nothing
    dry_run: bool,
    /// the exchange's virtual host
    vhost: String,
    exchange: Exchange,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportExchange))]
struct Exchange {
    /// 1 to 255 bytes
    name: String,
    /// `direct`, `fanout`, `topic` or `headers`
    kind: String,
    is_durable: bool,
    is_auto_delete: bool,
    is_internal: bool,
    /// `alternate-exchange`
    alternate: Option<String>,
}

/// Creates the bindings that are missing, and returns an outcome for each.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportBindingsStep))]
pub(super) struct BindingsStep {
    /// true changes nothing
    dry_run: bool,
    /// the bindings' virtual host
    vhost: String,
    #[salvo(schema(max_items = 64))]
    bindings: Vec<Binding>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportBinding))]
struct Binding {
    /// the exchange that it leads from
    source: String,
    destination: String,
    /// the destination is an exchange and not a queue
    is_to_exchange: bool,
    key: String,
    #[salvo(schema(required = false))]
    arguments: BTreeMap<String, serde_json::Value>,
    /// a dry run takes the source to exist
    #[salvo(schema(required = false))]
    is_source_in_file: bool,
    /// the same for the destination
    #[salvo(schema(required = false))]
    is_destination_in_file: bool,
}

/// The arguments that need cluster version 5.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportQueueOptions))]
struct QueueOptions {
    /// `x-max-priority`
    priority_max: u8,
    /// whether `x-dead-letter-strategy` is `at-least-once`
    is_at_least_once: Option<bool>,
    /// `x-consumer-timeout`
    consumer_timeout_millis: Option<u64>,
    /// `x-delivery-limit` is -1
    has_no_delivery_limit: bool,
    /// `x-overflow` is given as `drop-head`
    drops_head: bool,
}

/// Creates or replaces a policy, and returns the outcome.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportPolicyStep))]
pub(super) struct PolicyStep {
    /// true changes nothing
    dry_run: bool,
    /// the policy's virtual host
    vhost: String,
    policy: Policy,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportPolicy))]
struct Policy {
    /// 1 to 255 bytes
    name: String,
    is_operator: bool,
    /// `pattern`, `apply-to`, `priority` and `definition`, as in RabbitMQ's management API
    body: serde_json::Value,
}

/// What the queue is declared with. Without this, the queue must exist.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportQueueSettings))]
struct QueueSettings {
    is_durable: bool,
    /// must be false
    is_exclusive: bool,
    is_auto_delete: bool,
    /// `x-queue-type` is `quorum`
    is_quorum: bool,
    /// `x-message-ttl`
    message_ttl_millis: Option<u64>,
    /// `x-max-length`
    messages_max: Option<u64>,
    /// `x-max-length-bytes`
    bytes_max: Option<u64>,
    /// `x-overflow` is `reject-publish`
    rejects_publish: bool,
    /// `x-expires`
    expires_millis: Option<u64>,
    /// `x-delivery-limit`
    delivery_limit: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportUser))]
struct User {
    /// login name
    name: String,
    password: Password,
    profile: Profile,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[salvo(schema(name = ImportPassword))]
enum Password {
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
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[salvo(schema(name = ImportKeepPassword))]
enum Keep {
    Keep,
}

/// The user's rights. An empty object allows nothing.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportProfile))]
struct Profile {
    /// give access to the management API
    #[salvo(schema(required = false))]
    tags: Vec<String>,
    #[salvo(schema(required = false))]
    resources: ResourcePermissions,
    /// regexes for routing keys, one row per exchange
    #[salvo(schema(required = false))]
    topics: Vec<TopicPermissions>,
    /// allows every topic if there is no row for `amq.topic`
    #[salvo(schema(required = false))]
    unrestricted: bool,
    /// only `max-connections` has an effect
    #[salvo(schema(required = false))]
    limits: BTreeMap<String, i64>,
}

/// Regexes for the names of exchanges and queues. Without them, the user cannot connect.
#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportResourcePermissions))]
struct ResourcePermissions {
    configure: String,
    write: String,
    read: String,
}

#[derive(Serialize, ToSchema)]
#[salvo(schema(name = ImportTopicPermissions))]
struct TopicPermissions {
    /// `amq.topic` stands for the MQTT exchange, whatever its name
    exchange: String,
    write: String,
    read: String,
}
