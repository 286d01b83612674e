//! Settings that lose acknowledged messages, or let one failure stop the site.

use super::{Risk, matching};
use crate::capacity::{most_disk, show_bytes, stated_disk};
use crate::values::early_expiry;
use crate::{Config, Durability};

pub(super) fn risks(config: &Config) -> Vec<Risk> {
    let Config { mqtt, cluster, .. } = config;
    let mut risks = matching(&[
        (
            !config.keeps_sessions(),
            "mqtt.persist_messages",
            "a restart loses all sessions, bans and logouts; set it to true, and leave ciqadamq-session-store enabled",
        ),
        (
            mqtt.durability == Durability::Memory,
            "mqtt.durability",
            "a restart loses acknowledged messages, bans and logouts; set it to \"fsync\"",
        ),
        (
            // A cluster syncs before each acknowledgement with this setting too.
            mqtt.durability == Durability::Interval && !cluster.enabled,
            "mqtt.durability",
            "a power failure loses acknowledged messages; set it to \"fsync\"",
        ),
        (
            mqtt.msg_max_bytes == 0,
            "mqtt.msg_max_bytes",
            "is 0, so the store can fill the memory and the disk; set a size",
        ),
        (
            cluster.enabled && cluster.node_ids().len() == 2,
            "cluster.node_grpc_addrs",
            "has two nodes, so the failure of either stops all logins; run one node or three",
        ),
        (
            cluster.enabled && cluster.ack_without_quorum,
            "cluster.ack_without_quorum",
            "a partitioned node acknowledges messages that persistent sessions miss; remove the key",
        ),
    ]);
    risks.extend(early_expiry(mqtt).map(|text| Risk::new("mqtt.message_expiry_secs", text)));
    risks.extend(disk(config));
    risks
}

fn disk(config: &Config) -> Option<Risk> {
    let (key, available) = stated_disk(config)?;
    let available = available as f64;
    let needed = most_disk(config);
    let text = format!(
        "is {}, but a full store takes up to {}; add disk space, or lower mqtt.msg_max_bytes",
        show_bytes(available),
        show_bytes(needed)
    );
    (needed > available).then(|| Risk::new(key, text))
}
