//! The keys of the official plugins, version 0.24. The plugins keep their configuration types private and ignore
//! unknown keys, so the keys are listed here. Review this file when rmqtt is upgraded.

mod bridges;

use super::validate::Kind::{self, *};

const COUNT: Kind = Int(0, i64::MAX);
const PRIORITY: Kind = Int(0, u32::MAX as i64);
const QOS: Kind = Int(0, 2);

/// rmqtt-web-hook panics on any other name.
const EVENTS: &str = "before_startup session_created session_terminated session_subscribed session_unsubscribed
    client_authenticate client_connect client_connack client_connected client_disconnected client_subscribe
    client_unsubscribe client_subscribe_check_acl client_keepalive message_publish_check_acl message_publish
    message_delivered message_acked message_dropped message_expiry_check message_nonsubscribed offline_message
    offline_inflight_messages grpc_message_received";

pub(super) fn of(plugin: &str) -> Kind {
    Table(match plugin.trim_start_matches("rmqtt-") {
        "acl" => {
            let who = vec![("user password clientid ipaddr", Text), ("superuser", Bool), ("protocol", Int(3, 5))];
            vec![("disconnect_if_pub_rejected", Bool), ("priority", PRIORITY), ("rules", list(list(IfTable(who))))]
        }
        "auth-http" => {
            let request = vec![("url!", Link("http https")), ("method!", Text), ("headers params!", Pairs)];
            vec![
                ("disconnect_if_pub_rejected disconnect_if_expiry deny_if_error", Bool),
                ("priority", PRIORITY),
                ("http_timeout", Time),
                ("http_headers", Pairs),
                ("http_retry", Table(vec![("times", COUNT), ("interval", Time), ("backoff", Float)])),
                ("http_auth_req http_acl_req", Table(request)),
            ]
        }
        "auth-jwt" => vec![
            ("disconnect_if_pub_rejected disconnect_if_expiry hmac_base64!", Bool),
            ("priority", PRIORITY),
            ("from", Word("username password")),
            ("encrypt", Word("hmac-based public-key")),
            ("hmac_secret public_key", Text),
            ("validate_claims", Any),
        ],
        "auto-subscription" => {
            let entry =
                vec![("topic_filter!", Text), ("qos! retain_handling", QOS), ("no_local retain_as_published", Bool)];
            vec![("subscribes", list(Table(entry)))]
        }
        "delayed" => vec![("publish_max", COUNT), ("publish_immediate", Bool)],
        "http-api" => vec![
            ("http_laddr", Address),
            ("http_bearer_token dashboard_static_dir", Text),
            ("max_row_limit message_type", COUNT),
            ("http_reuseaddr http_reuseport http_request_log", Bool),
            ("metrics_sample_interval prometheus_metrics_cache_interval", Time),
            ("message_expiry_interval flush_interval history_retention", Time),
            ("storage", Any),
        ],
        "message-storage" => {
            let ram = vec![("cache_capacity!", Size), ("cache_max_count! queue_max", COUNT), ("encode!", Bool)];
            vec![("storage", storage("ram redis", Table(ram))), ("cleanup_count", COUNT), ("backend_timeout", Time)]
        }
        "p2p-messaging" => vec![("mode", Word("prefix suffix both"))],
        "retainer" => vec![
            ("storage", storage("ram sled redis", Any)),
            ("max_retained_messages", Int(-1, i64::MAX)),
            ("batch_messages_limit", COUNT),
            ("max_payload_size", Size),
            ("retained_message_ttl backend_timeout", Time),
        ],
        "session-storage" => vec![("storage!", storage("sled redis", Any)), ("backend_timeout", Time)],
        "shared-subscription" => {
            let names = "random round_robin round_robin_per_group sticky local hash_clientid hash_client_id hash_topic";
            vec![("strategy", Word(names)), ("sticky_cache_size", Int(1, i64::MAX))]
        }
        "sys-topic" => vec![
            ("publish_qos", QOS),
            ("publish_interval", Period),
            ("message_retain_available", Bool),
            ("message_expiry_interval", Time),
        ],
        "topic-rewrite" => {
            let rule = vec![("action! source_topic_filter! dest_topic! regex", Text)];
            vec![("priority", PRIORITY), ("rules", list(Table(rule)))]
        }
        "web-hook" => {
            let urls = || list(Link("http https file"));
            let rule = vec![("action!", Text), ("urls", urls()), ("topics", list(Text))];
            vec![
                ("queue_capacity concurrency_limit", COUNT),
                ("urls http_urls", urls()),
                ("http_timeout retry_max_elapsed_time", Time),
                ("retry_multiplier", Float),
                ("rule", Closed(vec![(EVENTS, list(Table(rule)))])),
            ]
        }
        other => other.strip_prefix("bridge-").map(bridges::of).unwrap_or_default(),
    })
}

fn list(item: Kind) -> Kind {
    List(Box::new(item))
}

fn storage(types: &'static str, ram: Kind) -> Kind {
    Table(vec![
        ("type!", Word(types)),
        ("ram", ram),
        ("sled", Table(vec![("path!", Text), ("cache_capacity!", Size)])),
        ("redis", Table(vec![("url! prefix!", Text)])),
    ])
}
