//! The keys that a running node reads again at SIGHUP.

use ciqadamq_core::Secret;

use crate::quotas;
use crate::values::{Config, HTTP_GROUPS, HttpGroup};

/// The TLS files of the MQTT and AMQP listeners. Each list of files is loaded as a whole, and only while it is in use.
pub const MQTT_TLS: &[&str] = &["mqtt.tls_cert", "mqtt.tls_key", "mqtt.tls_client_ca"];
/// The TLS files of the API.
pub const API_TLS: &[&str] = &["api.tls_cert", "api.tls_key"];
/// The TLS files of RabbitMQ's management API.
pub const MANAGEMENT_TLS: &[&str] = &["rabbitmq.management_tls_cert", "rabbitmq.management_tls_key"];
/// The authorities of the other nodes.
pub const PEER_TLS: &[&str] = &["cluster.peer_ca"];

/// Whether a reload applies all that has changed in this key since the start. It leaves out the TLS files.
pub fn applies(key: &str, started: &Config, new: &Config) -> bool {
    if key == HTTP_GROUPS {
        return started.http_groups.iter().map(fixed_part).eq(new.http_groups.iter().map(fixed_part));
    }
    always_applies(key) || is_indirect(key)
}

/// The settings of a node that ran with `previous` and has reloaded `new`. It leaves out the log filter and the TLS files.
///
/// # Errors
/// See [`quotas::reloaded`].
pub fn in_force(previous: &Config, new: &Config) -> anyhow::Result<Config> {
    let mut running = quotas::reloaded(previous, new)?;
    running.backup_max_age_secs = new.backup_max_age_secs;
    running.acl.clone_from(&new.acl);
    running.acl.enabled = previous.acl.enabled;
    for (name, group) in &mut running.http_groups {
        if let Some(edited) = new.http_groups.get(name) {
            *group = HttpGroup { filters: group.filters.clone(), secret: group.secret.clone(), ..edited.clone() };
        }
    }
    Ok(running)
}

/// Whether this key only decides the values of other keys, whose own rules then apply.
pub(crate) fn is_indirect(key: &str) -> bool {
    key == "include" || key.starts_with("preset.")
}

/// Whether a reload applies every change of this key.
pub(crate) fn always_applies(key: &str) -> bool {
    let is_acl_rule = key.starts_with("acl.") && key != "acl.enabled";
    matches!(key, "log" | "backup_max_age_secs")
        || key.starts_with("production.")
        || is_acl_rule
        || quotas::KEYS.contains(&key)
}

/// The settings of an HTTP group that only a restart changes.
fn fixed_part<'a>((name, group): (&'a String, &'a HttpGroup)) -> (&'a str, &'a [String], Option<&'a [u8]>) {
    (name, &group.filters, group.secret.as_ref().map(Secret::expose))
}
