//! Derives the limits of the preset `chat` from a node's memory and disk.
//!
//! **This formula is frozen.** A smaller store drops messages, so an upgrade must never change a site's limits. That is
//! why it shares no figure with the estimates in `capacity.rs`, which follow the code. Other limits need a new preset.

const MB: u64 = 1 << 20;

/// The least memory. Below it, a limit could become 0, which means no limit.
pub const MEMORY_MIN: u64 = 256 * MB;
/// The least disk space.
pub const DISK_MIN: u64 = 1024 * MB;

/// The largest store, which is that of `configs/chat.toml`. A smaller one keeps its proportions.
const STORE_MESSAGES_MAX: f64 = 30e6;
const STORE_BYTES_MAX: f64 = (10_240 * MB) as f64;
/// The peak memory of that store, if it is full of rooms whose events wait in work queues.
const STORE_MEMORY_MAX: f64 = 22_840_975_680.0;

/// The node sheds slow clients above this part of its memory.
const USABLE_MEMORY: f64 = 0.75;
/// The memory of a node without sessions.
const NODE_MEMORY: f64 = 100e6;
/// The part of the usable memory that the store and the idempotency keys may take.
const STORE_SHARE: f64 = 2.0 / 3.0;
/// The keys' part of that. Their number should follow the rate of messages, which is high on small nodes too.
const KEY_SHARE: f64 = 0.1;
const KEYS_MAX: f64 = 2e6;
const KEY_MEMORY: f64 = 48.0;
/// The memory of a connection and its session.
const DEVICE_MEMORY: f64 = 15_000.0;

/// The rest of the disk is for the users, the sessions and the reserve.
const USABLE_DISK: f64 = 0.8;
/// The disk space of the log and the snapshots, however small the store is.
const LOG_DISK: f64 = (256 * MB) as f64;
/// The disk space for each byte of the store, on a node of a cluster. A single node gets no more, so that it can grow.
const DISK_PER_BYTE: f64 = 3.8;

/// The store holds at least this many senders' quotas, so that a few users cannot crowd it.
const QUOTAS_MIN: u64 = 25;
const INPUT_MESSAGES_MAX: u64 = 10_000;
const INPUT_BYTES_MAX: u64 = 64 * MB;

/// The limits that depend on the size of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizing {
    /// `mqtt.msg_max_msgs`
    pub store_messages: u64,
    /// `mqtt.msg_max_bytes`
    pub store_bytes: u64,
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
    /// Shrinks the largest store until it fits both sizes, and gives the remaining memory to connections.
    pub fn new(memory_bytes: u64, disk_bytes: u64) -> Self {
        let room = memory_bytes as f64 * USABLE_MEMORY - NODE_MEMORY;
        let key_memory = (KEYS_MAX * KEY_MEMORY).min(room * STORE_SHARE * KEY_SHARE);
        let share_by_disk = (disk_bytes as f64 * USABLE_DISK - LOG_DISK) / (DISK_PER_BYTE * STORE_BYTES_MAX);
        let store_memory = (STORE_MEMORY_MAX * share_by_disk.min(1.0)).min(room * STORE_SHARE - key_memory);
        let share = store_memory / STORE_MEMORY_MAX;
        let store_messages = thousands((STORE_MESSAGES_MAX * share) as u64);
        let store_bytes = (STORE_BYTES_MAX * share) as u64;
        Self {
            store_messages,
            store_bytes: megabytes(store_bytes),
            idempotency_keys: thousands((key_memory / KEY_MEMORY) as u64),
            connections: thousands(((room - store_memory - key_memory) / DEVICE_MEMORY) as u64),
            input_messages: INPUT_MESSAGES_MAX.min(thousands(store_messages / QUOTAS_MIN)),
            input_bytes: INPUT_BYTES_MAX.min(megabytes(store_bytes / QUOTAS_MIN)),
        }
    }
}

fn thousands(number: u64) -> u64 {
    number / 1000 * 1000
}

fn megabytes(bytes: u64) -> u64 {
    bytes / MB * MB
}
