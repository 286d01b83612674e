//! The keys of the bridges.

use super::{COUNT, QOS, list};
use crate::official::validate::Fields;
use crate::official::validate::Kind::{self, *};

const PARTITION: Kind = Int(-1, i32::MAX as i64);
const U16: Kind = Int(0, u16::MAX as i64);

/// `name` is the direction and the service, as in `egress-kafka`.
pub(super) fn of(name: &str) -> Fields {
    let (direction, service) = name.split_once('-').unwrap_or_default();
    let (mut bridge, mut remote, mut local) = (connection(service), remote(name), Fields::new());
    if direction == "egress" {
        local.push(("topic_filter", Text));
        remote.push(("skip_levels", COUNT));
    } else {
        local.extend([("topic", Text), ("qos", QOS), ("retain", Bool)]);
        bridge.push(("expiry_interval", Time));
    }
    let (mut file, mut entry) = (Fields::new(), Fields::new());
    match name {
        "egress-mqtt" => bridge.push(("message_channel_capacity", COUNT)),
        "egress-kafka" => {
            file.push(("task_queue_capacity task_concurrency_limit", COUNT));
            bridge.push(("concurrent_client_limit", COUNT));
            entry.extend([("durable", Bool), ("max_messages", COUNT)]);
            remote.push(("forward_properties", Bool));
        }
        "egress-nats" | "egress-pulsar" | "egress-reductstore" => {
            bridge.push(("producer_name_prefix", Text));
            remote.push(("forward_all_from forward_all_publish", Bool));
        }
        "ingress-nats" | "ingress-pulsar" => {
            bridge.push(("consumer_name_prefix", Text));
            local.push(("allow_empty_forward", Bool));
            local.extend((service == "pulsar").then(|| ("topics", list(Text))));
        }
        _ => {}
    }
    entry.extend([("local", Table(local)), ("remote", Table(remote))]);
    bridge.extend([("enable", Bool), ("name", Text), ("entries", list(Table(entry)))]);
    file.push(("bridges", list(Table(bridge))));
    file
}

fn connection(service: &str) -> Fields {
    match service {
        "mqtt" => {
            let v5 = vec![
                ("clean_start", Bool),
                ("session_expiry_interval", Time),
                ("receive_maximum topic_alias_maximum", U16),
                ("maximum_packet_size", Size),
                ("last_will", Pairs),
            ];
            vec![
                ("server", Server),
                ("client_id_prefix root_cert client_cert client_key username password", Text),
                ("concurrent_client_limit", COUNT),
                ("connect_timeout keepalive reconnect_interval", Time),
                ("mqtt_ver", Word("v3 v4 v5 V3 V4 V5")),
                ("v4", Table(vec![("clean_session", Bool), ("last_will", Pairs)])),
                ("v5", Table(v5)),
            ]
        }
        "kafka" => vec![("servers! client_id_prefix", Text), ("properties", Pairs)],
        "nats" => vec![
            ("servers! root_certificates client_cert client_key", Text),
            ("no_echo tls_required tls_first retry_on_initial_connect", Bool),
            ("ignore_discovered_servers retain_servers_order", Bool),
            ("max_reconnects sender_capacity", COUNT),
            ("read_buffer_capacity", U16),
            ("connection_timeout ping_interval request_timeout", Time),
            ("auth", Table(vec![("jwt jwt_seed nkey username password token", Text)])),
        ],
        "pulsar" => vec![
            ("servers! cert_chain_file", Text),
            ("allow_insecure_connection tls_hostname_verification_enabled", Bool),
            ("auth", Table(vec![("name", Word("token oauth2")), ("data", Text)])),
        ],
        "reductstore" => vec![("servers! api_token", Text), ("verify_ssl", Bool), ("timeout", Time)],
        _ => Fields::new(),
    }
}

fn remote(name: &str) -> Fields {
    match name {
        "egress-mqtt" => vec![("topic", Text), ("qos", QOS), ("retain", Bool)],
        "ingress-mqtt" => vec![("topic", Text), ("qos", QOS)],
        "egress-kafka" => vec![("topic key", Text), ("queue_timeout", Time), ("partition", PARTITION)],
        "ingress-kafka" => vec![("topic! group_id! offset", Text), ("start_partition stop_partition", PARTITION)],
        "egress-nats" => vec![("topic!", Text)],
        "ingress-nats" => vec![("topic! group", Text)],
        "egress-pulsar" => vec![
            ("topic! partition_key schema_version", Text),
            ("replicate_to", list(Text)),
            ("ordering_key options", Any),
        ],
        "ingress-pulsar" => vec![
            ("topic topic_regex subscription subscription_type lookup_namespace payload_path", Text),
            ("topics", list(Text)),
            ("topic_refresh_interval unacked_message_resend_delay", Time),
            ("consumer_id batch_size", COUNT),
            ("payload_format", Word("bytes json")),
            ("dead_letter_policy options", Any),
        ],
        "egress-reductstore" => vec![("bucket! entry!", Text), ("quota_size", COUNT), ("exist_ok", Bool)],
        _ => Fields::new(),
    }
}
