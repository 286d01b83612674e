//! Derives a node's limits from its memory and its disk. The preset, `init` and the Helm chart all use this formula.
//!
//! The store's bytes follow the disk. The store's memory and the connections share the memory. A release may change the
//! formula, because a lower limit waits until the store fits it.

#[cfg(test)]
mod tests;

use ciqadamq_os::resources::memory::CONNECTION_BYTES;
use ciqadamq_session_state::{KEY_MEMORY, MESSAGE_MEMORY, new_sessions_max};

use super::model::{Config, Durability};
use super::read::Reading;

const MB: u64 = 1 << 20;

/// The least memory. Below it, a limit could become 0, which means no limit.
pub const MEMORY_MIN: u64 = 256 * MB;
/// The least disk space.
pub const DISK_MIN: u64 = 1024 * MB;

/// The node sheds slow clients above this part of its memory. The rest is for the memory pool and the store's reserve.
pub(crate) const USABLE_MEMORY: f64 = 0.75;
/// The memory of a node without sessions, with its queues and caches.
pub(crate) const NODE_MEMORY: f64 = 100e6;
/// The memory that a store takes during a checkpoint, a backup or a catch-up, for each byte that it is charged.
pub(crate) const STORE_PEAK: f64 = 4.0 / 3.0;
/// The memory of an idle WebSocket connection with TLS, with its socket.
const TLS_CONNECTION_BYTES: u64 = 15_000;

/// The charge of a session with UUIDs and two subscriptions.
pub(crate) const SESSION_MEMORY: u64 = 2200;

/// The store's part of the memory that is left. With its peak, it leaves a third to the connections.
const STORE_SHARE: f64 = 0.5;
/// The part of a store whose disk is small. It still has room for the session of each connection.
const SMALL_STORE_SHARE: f64 = 0.3;
/// The memory that a full store needs for each of its bytes, if these are events that wait for the backend.
const MEMORY_PER_BYTE: f64 = 2.0;
/// The part that the payloads take if they are not on the disk.
const PAYLOAD_SHARE: f64 = 0.35;
/// The idempotency keys' part. Their number should follow the rate of messages, which is high on small nodes too.
const KEY_SHARE: f64 = 1.0 / 15.0;
/// The store cannot drop idempotency keys to make room, so its memory is at least this many times theirs.
pub(super) const MEMORY_PER_KEY_BYTE: u64 = 4;

/// The rest of the disk is for the users, the sessions and the reserve.
const USABLE_DISK: f64 = 0.8;
/// The part of the disk that the store's bytes keep, however large the log is.
const DISK_SHARE_MIN: f64 = 0.01;
/// The log and the snapshots take this many times `mqtt.checkpoint_bytes`, however small the store is.
pub(crate) const CHECKPOINTS: f64 = 4.0;
/// The disk space for each byte of the store, on a node of a cluster. A single node gets no more, so that it can grow.
const DISK_PER_BYTE: f64 = 3.7;
/// The store holds one message for this many of its bytes. With smaller ones, a byte would take more of the disk.
const BYTES_PER_MESSAGE: u64 = 220;

/// The charge of the store of `configs/chat.toml`, if it is full of events that wait for the backend.
const STORE_MEMORY_MAX: f64 = (13 * 1024 * MB) as f64;

// The largest sizes that we have run on one node.
const STORE_MESSAGES_MAX: u64 = 50_000_000;
const KEYS_MAX: u64 = 2_000_000;
const CONNECTIONS_MAX: u64 = 1_000_000;

/// The store holds at least this many senders' quotas, so that a few users cannot crowd it.
const QUOTAS_MIN: u64 = 25;
/// A quota also follows the memory. It applies at once, while a larger store may still have to wait for its limits.
const MEMORY_PER_INPUT_BYTE: u64 = 40;
const INPUT_MESSAGES_MAX: u64 = 10_000;
const INPUT_BYTES_MAX: u64 = 64 * MB;

/// The limits that depend on the size of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizing {
    /// `mqtt.msg_max_msgs`
    pub store_messages: u64,
    /// `mqtt.msg_max_bytes`
    pub store_bytes: u64,
    /// `mqtt.msg_max_memory_bytes`
    pub store_memory: u64,
    /// `mqtt.idempotency_keys`
    pub idempotency_keys: u64,
    /// `mqtt.max_connections`
    pub connections: u64,
    /// `limits.input_messages_per_user`
    pub input_messages: u64,
    /// `limits.input_bytes_per_user`
    pub input_bytes: u64,
}

impl Sizing {
    /// The limits of a node of this size. They allow for the site's `own` listeners, durability, checkpoints, connections
    /// and idempotency keys.
    pub fn new(memory_bytes: u64, disk_bytes: u64, own: &Config) -> Self {
        let room = memory_bytes as f64 * USABLE_MEMORY - NODE_MEMORY;
        let (store_bytes, payloads) = match own.mqtt.durability {
            Durability::Memory => (room * PAYLOAD_SHARE, room * PAYLOAD_SHARE),
            Durability::Fsync | Durability::Interval => (bytes_on_disk(disk_bytes, own), 0.0),
        };
        let idempotency_keys = KEYS_MAX.min(thousands((room * KEY_SHARE) as u64 / KEY_MEMORY));

        let rest = room - payloads;
        let useful_memory = (store_bytes * MEMORY_PER_BYTE).clamp(rest * SMALL_STORE_SHARE, rest * STORE_SHARE);
        let usual_memory = useful_memory.min(STORE_MEMORY_MAX);
        let connection_bytes = connection_bytes(own) as f64;
        let connections = (rest - usual_memory * STORE_PEAK) / connection_bytes;

        let own_connections = own.mqtt.max_connections as f64;
        let beside_own_connections = (rest - own_connections * connection_bytes) / STORE_PEAK;
        let for_their_sessions = usual_memory * own_connections / sessions_max(usual_memory as u64) as f64;
        let store_memory = usual_memory.min(beside_own_connections.max(for_their_sessions));
        let keys = idempotency_keys.max(own.mqtt.idempotency_keys.unwrap_or(0).into());
        let for_keys = (keys * KEY_MEMORY * MEMORY_PER_KEY_BYTE).next_multiple_of(MB);
        let store_memory = megabytes(store_memory as u64).max(for_keys);

        let store_bytes = megabytes(store_bytes as u64);
        let fitting_messages = (store_bytes / BYTES_PER_MESSAGE).min(store_memory / MESSAGE_MEMORY);
        let store_messages = STORE_MESSAGES_MAX.min(thousands(fitting_messages));
        let input_bytes = (store_bytes / QUOTAS_MIN).min(store_memory / MEMORY_PER_INPUT_BYTE);
        Self {
            store_messages,
            store_bytes,
            store_memory,
            idempotency_keys,
            connections: CONNECTIONS_MAX.min(connections as u64 / 100 * 100),
            input_messages: INPUT_MESSAGES_MAX.min(store_messages / QUOTAS_MIN),
            input_bytes: INPUT_BYTES_MAX.min(input_bytes).next_multiple_of(MB),
        }
    }

    /// The limits of a site that states its size, with or without a preset.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let (memory, disk) = match config.preset.name {
            Some(_) => (config.preset.memory?, config.preset.disk?),
            None => (config.limits.memory_bytes, config.limits.disk_bytes?),
        };
        (memory >= MEMORY_MIN).then(|| Self::new(memory, disk, config))
    }

    /// The store's three limits as TOML.
    pub(super) fn store_layer(&self) -> String {
        let Self { store_messages, store_bytes, store_memory, .. } = self;
        format!(
            "[mqtt]\nmsg_max_msgs = {store_messages}\nmsg_max_bytes = {store_bytes}\n\
             msg_max_memory_bytes = {store_memory}"
        )
    }
}

/// The ordinary sessions that the store admits under this limit of its memory.
pub(crate) fn sessions_max(store_memory: u64) -> u64 {
    new_sessions_max(store_memory) / SESSION_MEMORY
}

/// The memory of one of this node's connections, without its session.
pub(crate) fn connection_bytes(config: &Config) -> u64 {
    if config.mqtt.tls_addr.or(config.mqtt.wss_addr).is_some() { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES }
}

/// Without a preset, the formula takes the memory from `limits.memory_bytes`.
pub(super) fn check(reading: &mut Reading) {
    let Config { preset, limits, .. } = &reading.config;
    if limits.disk_bytes.is_none() {
        return;
    }
    if preset.name.is_some() {
        reading.complain("limits.disk_bytes", "has no effect with a preset; set preset.disk instead");
    } else if limits.memory_bytes < MEMORY_MIN {
        reading.complain("limits.disk_bytes", "needs the node's memory; set limits.memory_bytes to at least \"256MB\"");
    }
}

fn bytes_on_disk(disk_bytes: u64, own: &Config) -> f64 {
    let disk = disk_bytes as f64;
    let room = disk * USABLE_DISK - own.mqtt.checkpoint_bytes as f64 * CHECKPOINTS;
    (room / DISK_PER_BYTE).max(disk * DISK_SHARE_MIN)
}

fn thousands(number: u64) -> u64 {
    number / 1000 * 1000
}

fn megabytes(bytes: u64) -> u64 {
    bytes / MB * MB
}
