//! The keys that a running node reads again at SIGHUP.

use crate::quotas;

/// The TLS files of the MQTT and AMQP listeners. Each list of files is loaded as a whole, and only while it is in use.
pub const MQTT_TLS: &[&str] = &["mqtt.tls_cert", "mqtt.tls_key", "mqtt.tls_client_ca"];
/// The TLS files of the API.
pub const API_TLS: &[&str] = &["api.tls_cert", "api.tls_key"];
/// The TLS files of RabbitMQ's management API.
pub const MANAGEMENT_TLS: &[&str] = &["rabbitmq.management_tls_cert", "rabbitmq.management_tls_key"];
/// The authorities of the other nodes.
pub const PEER_TLS: &[&str] = &["cluster.peer_ca"];

/// Whether a reload applies every change of this key.
pub fn always_applies(key: &str) -> bool {
    let is_acl_rule = key.starts_with("acl.") && key != "acl.enabled";
    key == "log" || is_acl_rule || quotas::KEYS.contains(&key)
}
