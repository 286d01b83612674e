//! Chooses the limits for a node's memory. They allow for a store that is full of events in work queues.

use ciqadamq_resources::memory::CONNECTION_BYTES;

use super::{FullStore, KEY_MEMORY, NODE_MEMORY, key_memory};
use crate::{Config, settings};

/// The node sheds slow clients above this part of its memory.
const USABLE: f64 = 0.75;
/// The part of the usable memory that the store and the idempotency keys may take.
const STORE_SHARE: f64 = 2.0 / 3.0;
/// The keys' part of that. Their number should follow the rate of messages, which is high on small nodes too.
const KEY_SHARE: f64 = 0.1;
const SESSION_MEMORY: f64 = 3000.0;
/// The store holds at least this many senders' quotas, so that a few users cannot crowd it.
const QUOTAS_MIN: u64 = 25;

/// The limits that depend on the memory.
#[derive(Debug, Clone, Copy)]
pub struct Fit {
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

impl Fit {
    /// Lowers the limits of `sample` in proportion until they fit, and gives the remaining memory to connections.
    ///
    /// The store never exceeds the sample's, because the disk may not hold more. `memory_bytes` must be well above the
    /// node's own 100 MB, since a limit of 0 means no limit.
    pub fn new(sample: &Config, memory_bytes: u64) -> Self {
        let room = memory_bytes as f64 * USABLE - NODE_MEMORY;
        let for_keys = key_memory(sample.mqtt.idempotency_keys).min(room * STORE_SHARE * KEY_SHARE);
        let store = FullStore::new(&settings::session_log(sample));
        let wanted = store.most_memory() + store.work_memory();
        let granted = wanted.min(room * STORE_SHARE - for_keys);
        let scale = |amount: u64| (amount as f64 * (granted / wanted)) as u64;
        let store_messages = thousands(scale(sample.mqtt.msg_max_msgs));
        let store_bytes = scale(sample.mqtt.msg_max_bytes);
        let connections = (room - granted - for_keys) / (CONNECTION_BYTES as f64 + SESSION_MEMORY);
        Self {
            store_messages,
            store_bytes,
            idempotency_keys: thousands((for_keys / KEY_MEMORY) as u64),
            connections: thousands(connections as u64),
            input_messages: sample.limits.input_messages_per_user.min(thousands(store_messages / QUOTAS_MIN)),
            input_bytes: sample.limits.input_bytes_per_user.min(store_bytes / QUOTAS_MIN),
        }
    }
}

fn thousands(number: u64) -> u64 {
    number / 1000 * 1000
}
