//! The memory and the disk space that a node takes with a full store. `docs/reference/capacity.md` has the measurements.

mod users;

use ciqadamq_session_log::derived_memory_limit;
use ciqadamq_session_state::{COPY_BYTES, MESSAGE_MEMORY};

pub use self::users::describe_users;
use crate::values::sizing::{CHECKPOINTS, NODE_MEMORY, STORE_PEAK, connection_bytes, sessions_max};
use crate::{Config, Durability, memory_limit};

/// The disk space of a message apart from its content, and of its first entry in a snapshot.
const MESSAGE_DISK: f64 = 28.0;
const ENTRY_DISK: f64 = 16.0;
/// The most disk space of a further entry in a snapshot: a copy with its pending receipt, or an event. The tests of rooms
/// in `ciqadamq-session-state` hold the state to this.
const COPY_DISK: f64 = 26.0;

/// Describes the store's limits, and what the node takes when it has reached them. `None` if it keeps no sessions.
pub fn describe(config: &Config) -> Option<String> {
    if !config.keeps_sessions() {
        return None;
    }
    let mqtt = &config.mqtt;
    let show = |limit: u64, shown: String| if limit == 0 { "no limit".into() } else { format!("up to {shown}") };
    let mut lines = vec![
        format!("store: {}", show(mqtt.msg_max_msgs, format!("{} messages", mqtt.msg_max_msgs))),
        format!("  size: {}", show(mqtt.msg_max_bytes, format!("{}MB", mqtt.msg_max_bytes >> 20))),
        format!("  memory: {}", describe_memory(config)),
    ];
    if mqtt.msg_max_memory_bytes > 0 {
        let sessions = users::two_digits(sessions_max(mqtt.msg_max_memory_bytes) as f64);
        lines.push(format!("  sessions: about {sessions}"));
    }
    if mqtt.durability != Durability::Memory && mqtt.msg_max_bytes > 0 {
        let place = if config.cluster.enabled { "on each node of the cluster" } else { "on a single node" };
        lines.push(format!("  disk: {} {place}, and 2 kB for each session", show_bytes(most_disk(config))));
    }
    let connections = mqtt.max_connections as u64;
    let kilobytes = connection_bytes(config) / 1000;
    lines.push(format!("connections: {}, at {kilobytes} kB each", show(connections, connections.to_string())));
    if mqtt.msg_max_memory_bytes > 0 {
        lines.push(format!("peak memory: {} at these limits", show_bytes(most_memory(config))));
    }
    Some(lines.join("\n"))
}

fn describe_memory(config: &Config) -> String {
    match (config.mqtt.msg_max_memory_bytes, memory_limit(config)) {
        (0, None) => "no limit".into(),
        (0, Some(bytes)) => format!("up to {}MB on this node, as a last resort", derived_memory_limit(bytes) >> 20),
        (bytes, _) => format!("up to {}MB", bytes >> 20),
    }
}

/// The peak memory of a node with all its connections and a full store. A store without `mqtt.msg_max_memory_bytes` counts
/// only with its payloads, because the derived limit keeps the rest within the node.
pub(crate) fn most_memory(config: &Config) -> f64 {
    let mqtt = &config.mqtt;
    let connections = mqtt.max_connections as f64 * connection_bytes(config) as f64;
    if !config.keeps_sessions() {
        return NODE_MEMORY + connections;
    }
    let payloads = if mqtt.durability == Durability::Memory { mqtt.msg_max_bytes } else { 0 };
    connections + payloads as f64 + memory_with_store(mqtt.msg_max_memory_bytes, 0)
}

/// The peak memory of a node without connections, whose store is charged this much and has at least these messages.
pub fn memory_with_store(charged_bytes: u64, messages: u64) -> f64 {
    NODE_MEMORY + charged_bytes.max(messages * MESSAGE_MEMORY) as f64 * STORE_PEAK
}

/// The size of the disk that the configuration states, with its key.
pub(crate) fn stated_disk(config: &Config) -> Option<(&'static str, u64)> {
    let of_preset = config.preset.disk.map(|bytes| ("preset.disk", bytes));
    of_preset.or(config.limits.disk_bytes.map(|bytes| ("limits.disk_bytes", bytes)))
}

/// The most disk space of a full store.
pub(crate) fn most_disk(config: &Config) -> f64 {
    let mqtt = &config.mqtt;
    if mqtt.durability == Durability::Memory || !config.keeps_sessions() {
        return 0.0;
    }
    let entries = mqtt.msg_max_bytes / COPY_BYTES;
    let limits = [mqtt.msg_max_msgs, mqtt.msg_max_memory_bytes / MESSAGE_MEMORY];
    let messages = limits.into_iter().filter(|limit| *limit > 0).fold(entries, u64::min) as f64;
    // Files may be half garbage, and a node that catches up receives all messages beside its own.
    let files = |content: f64| (content + messages * MESSAGE_DISK) * if config.cluster.enabled { 3.0 } else { 2.0 };
    // Two snapshots, a third that is being sent, and the log.
    let snapshots =
        |copies: f64| CHECKPOINTS * (messages * ENTRY_DISK + copies * COPY_DISK).max(mqtt.checkpoint_bytes as f64);
    let of_private_messages = files(mqtt.msg_max_bytes as f64) + snapshots(0.0);
    let of_rooms = files(messages * COPY_BYTES as f64) + snapshots(entries as f64 - messages);
    of_private_messages.max(of_rooms)
}

/// Formats a size in MB or GB, rounded up.
pub fn show_bytes(bytes: f64) -> String {
    if bytes < 1e9 { format!("{} MB", (bytes / 1e6).ceil()) } else { format!("{:.1} GB", (bytes / 1e8).ceil() / 10.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(keys: &str) -> Option<String> {
        describe(&crate::from_text(keys).unwrap())
    }

    #[test]
    fn the_description_follows_the_limits_and_the_durability() {
        let limits = "[mqtt]\nmsg_max_msgs = 10000000\nmsg_max_bytes = '4GB'\nmsg_max_memory_bytes = '600MB'\n";
        assert_eq!(
            described(&format!("{limits}max_connections = 20000")).unwrap(),
            "store: up to 10000000 messages\n  size: up to 4096MB\n  memory: up to 600MB\n  sessions: about 110000\n  \
             disk: 10.5 GB on a single node, and 2 kB for each session\n\
             connections: up to 20000, at 12 kB each\npeak memory: 1.2 GB at these limits"
        );
        let text = described(&format!("{limits}durability = 'memory'")).unwrap();
        assert!(text.ends_with("peak memory: 5.3 GB at these limits") && !text.contains("disk"), "{text}");
        assert_eq!(described("mqtt.persist_messages = false"), None);
    }

    #[test]
    fn a_store_without_the_key_has_the_derived_limit_of_memory() {
        let text = described("limits.memory_bytes = '256MB'\nmqtt.msg_max_bytes = 0").unwrap();
        assert!(text.contains("size: no limit\n  memory: up to 105MB on this node, as a last resort\n"), "{text}");
        assert!(!text.contains("disk") && !text.contains("peak"), "{text}");
    }
}
