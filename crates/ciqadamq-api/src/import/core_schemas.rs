//! The schemas of the types of `ciqadamq-core` that an import sends as they are.
//!
//! That crate knows nothing of HTTP, so it cannot derive them. A test compares each schema with its type.
#![allow(dead_code, reason = "only the derived schemas are used")]

use std::collections::BTreeMap;

use salvo::oapi::ToSchema;

/// What the queue is declared with. Without this, the queue must exist.
#[derive(ToSchema)]
#[salvo(schema(name = ImportQueueSettings))]
pub(super) struct QueueSettings {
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

/// The arguments that need cluster version 5.
#[derive(ToSchema)]
#[salvo(schema(name = ImportQueueOptions))]
pub(super) struct QueueOptions {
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

/// The user's rights. An empty object allows nothing.
#[derive(ToSchema)]
#[salvo(schema(name = ImportProfile))]
pub(super) struct Profile {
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
#[derive(ToSchema)]
#[salvo(schema(name = ImportResourcePermissions))]
pub(super) struct ResourcePermissions {
    configure: String,
    write: String,
    read: String,
}

#[derive(ToSchema)]
#[salvo(schema(name = ImportTopicPermissions))]
pub(super) struct TopicPermissions {
    /// `amq.topic` stands for the MQTT exchange, whatever its name
    exchange: String,
    write: String,
    read: String,
}

#[cfg(test)]
mod tests {
    use ciqadamq_core as core;
    use salvo::oapi::Components;
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_schema_has_the_fields_of_its_type() {
        assert_eq!(described::<QueueSettings>(), sent(core::QueueSettings::default()));
        assert_eq!(described::<QueueOptions>(), sent(core::QueueOptions::default()));

        let text = String::new;
        let resources = core::ResourcePermissions { configure: text(), write: text(), read: text() };
        let topics = core::TopicPermissions { exchange: text(), write: text(), read: text() };
        assert_eq!(described::<ResourcePermissions>(), sent(&resources));
        assert_eq!(described::<TopicPermissions>(), sent(&topics));

        let mut fields = sent(core::Profile {
            vhost: text(),
            tags: vec![text()],
            resources: Some(resources),
            topics: vec![topics],
            unrestricted: true,
            limits: [(text(), 1)].into(),
            hash_digest: None,
            new_userid: None,
        });
        // The node takes the virtual host from the batch.
        fields.retain(|name| name != "vhost");
        assert_eq!(described::<Profile>(), fields);
    }

    fn described<T: ToSchema>() -> Vec<String> {
        let mut components = Components::new();
        let reference = json!(T::to_schema(&mut components));
        let path = reference["$ref"].as_str().unwrap().strip_prefix("#/components").unwrap();
        keys(&json!(components).pointer(path).unwrap()["properties"])
    }

    fn sent(value: impl Serialize) -> Vec<String> {
        keys(&json!(value))
    }

    fn keys(object: &Value) -> Vec<String> {
        let mut keys: Vec<_> = object.as_object().unwrap().keys().cloned().collect();
        keys.sort();
        keys
    }
}
