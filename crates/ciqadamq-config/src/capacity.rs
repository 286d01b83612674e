//! The memory and the disk space that a full session store takes. `docs/operating/sizing.md` explains the figures.

mod users;

use ciqadamq_os::resources::memory::CONNECTION_BYTES;
use ciqadamq_session_log::{Durability, LogConfig};
use ciqadamq_session_state::EVENT_PREFIX;

pub use self::users::describe_users;
use crate::{Config, settings};

/// The memory of a node without sessions.
const NODE_MEMORY: f64 = 100e6;
/// The memory of a stored message, and of each queue's entry for it. Both allow for messages that wait far apart.
const MESSAGE_MEMORY: f64 = 35.0;
const ENTRY_MEMORY: f64 = 15.0;
/// The most memory of a message, with its pending receipt or its place in its sender's quota.
const MESSAGE_MEMORY_MAX: f64 = 75.0;
/// The most memory of an entry: a copy with its pending receipt, or an event. The tests of rooms in
/// `ciqadamq-session-state` hold the state to this.
const ENTRY_MEMORY_MAX: f64 = 24.0;
/// The disk space of a message apart from its content, and of a queue's entry in a snapshot.
const MESSAGE_DISK: f64 = 28.0;
const ENTRY_DISK: f64 = 16.0;
/// The most disk space of an entry in a snapshot: a copy with its pending receipt, or an event. The same tests check it.
const ENTRY_DISK_MAX: f64 = 26.0;
/// About the least that a message counts against `mqtt.msg_max_bytes` if it has a sender.
const MESSAGE_CHARGE: f64 = 100.0;
/// The bytes that each further queue of a message counts against `mqtt.msg_max_bytes`. Every message counts at least
/// this much.
const ENTRY_CHARGE: f64 = 48.0;
/// The peak during a snapshot, a backup or a restore, relative to the memory at rest.
const PEAK: f64 = 1.5;
const DEVICES: f64 = 3.0;
/// The further memory of an entry in a work queue, of a lane, and of an idempotency key. The tests of version 8 in
/// `ciqadamq-session-state` check all three.
const WORK_MEMORY: f64 = 50.0;
const LANE_MEMORY: f64 = 200.0;
const KEY_MEMORY: f64 = 48.0;
/// The part of the store that the backend's queues can fill.
const BACKEND_SHARE: f64 = 0.75;
/// The reader of an HTTP group's filter holds up to this many bytes of messages, and needs some more for each.
const READER_BYTES_MAX: f64 = (16 << 20) as f64;
const HELD_MESSAGE_MEMORY: f64 = 1000.0;

/// Describes the memory and the disk space of a full store in a few lines. `None` if the node keeps no sessions.
pub fn describe(log: &LogConfig, keeps_sessions: bool) -> Option<String> {
    if !keeps_sessions {
        return None;
    }
    if log.limits.store_bytes == 0 {
        return Some("store: mqtt.msg_max_bytes is 0, so its size has no limit".into());
    }
    let store = FullStore::new(log);
    let messages = store.messages;
    let cause =
        if messages == log.limits.store_messages as f64 { "" } else { ", which is all that mqtt.msg_max_bytes allows" };
    let mut text = format!(
        "store: up to {messages:.0} messages{cause}\n  \
         size: up to {}MB, whichever limit comes first\n  \
         peak memory: {} if each message waits for three devices, and up to {} with rooms, push events and receipts\n  \
         add 100 MB for the node, 3 kB for each session, and {} kB for each connection",
        log.limits.store_bytes >> 20,
        show_bytes(store.usual_memory()),
        show_bytes(store.most_memory()),
        CONNECTION_BYTES / 1000,
    );
    if log.durability != Durability::Memory {
        let place = if log.is_clustered { "on each node of the cluster" } else { "on a single node" };
        text += &format!("\n  disk: {} {place}, and 2 kB for each session", show_bytes(store.disk(log)));
    }
    Some(text)
}

/// Describes the memory that work queues, idempotency keys and HTTP groups add to that of [`describe`].
pub fn describe_additions(config: &Config) -> String {
    let idempotency_keys = config.mqtt.idempotency_keys;
    let mut text = format!(
        "  add {} of memory for each million messages or events that wait in work queues",
        show_bytes(PEAK * WORK_MEMORY * 1e6)
    );
    if idempotency_keys > 0 {
        text += &format!(", and {} for idempotency keys", show_bytes(key_memory(idempotency_keys)));
    }
    text += &format!(
        "\n  add {} in each work queue for each 100,000 users whose messages or events wait there",
        show_bytes(PEAK * LANE_MEMORY * 1e5)
    );
    if !config.http_groups.is_empty() {
        text += &format!(
            "\n  add up to {} for the messages that HTTP groups are sending",
            show_bytes(reader_memory(config))
        );
    }
    text
}

/// The most memory of the messages that the readers of HTTP groups hold. One node may read all their queues.
fn reader_memory(config: &Config) -> f64 {
    let mut memory = 0.0;
    for group in config.http_groups.values() {
        let messages = f64::from(ciqadamq_http_groups::Settings::messages_held_max(group.max_requests));
        for filter in &group.filters {
            let is_shortened = filter.starts_with(EVENT_PREFIX) && config.events.max_bytes > 0;
            let message_bytes = if is_shortened { config.events.max_bytes } else { config.mqtt.max_packet_size };
            memory += READER_BYTES_MAX.min(messages * f64::from(message_bytes)) + messages * HELD_MESSAGE_MEMORY;
        }
    }
    memory
}

fn key_memory(idempotency_keys: u32) -> f64 {
    f64::from(idempotency_keys) * KEY_MEMORY
}

/// The peak memory of a node with all its connections, and a full store in which each message waits for three devices.
/// A store without a limit counts as empty.
pub(crate) fn usual_node_memory(config: &Config) -> f64 {
    memory_beside_store(config) + FullStore::new(&settings::session_log(config)).usual_memory()
}

/// Like [`usual_node_memory`], for a store that is full of rooms.
pub(crate) fn most_node_memory(config: &Config) -> f64 {
    let store = FullStore::new(&settings::session_log(config));
    let in_work_queues = if config.http_groups.is_empty() { 0.0 } else { store.work_memory() };
    memory_beside_store(config) + store.most_memory() + in_work_queues
}

/// The most disk space of a full store.
pub(crate) fn most_disk(config: &Config) -> f64 {
    let log = settings::session_log(config);
    if log.durability == Durability::Memory { 0.0 } else { FullStore::new(&log).disk(&log) }
}

fn memory_beside_store(config: &Config) -> f64 {
    let connections = config.mqtt.max_connections as f64 * CONNECTION_BYTES as f64;
    NODE_MEMORY + connections + key_memory(config.mqtt.idempotency_keys)
}

struct FullStore {
    bytes: f64,
    messages: f64,
    usual_entries: f64,
    most_entries: f64,
    content_in_memory: f64,
}

impl FullStore {
    fn new(log: &LogConfig) -> Self {
        let bytes = log.limits.store_bytes as f64;
        let messages_max = Some(log.limits.store_messages as f64).filter(|max| *max > 0.0);
        let messages = messages_max.unwrap_or(f64::MAX).min(bytes / ENTRY_CHARGE);
        let most_entries = bytes / ENTRY_CHARGE;
        let usual_entries = most_entries.min(messages * DEVICES);
        let content_in_memory = if log.durability == Durability::Memory { bytes } else { 0.0 };
        Self { bytes, messages, usual_entries, most_entries, content_in_memory }
    }

    fn usual_memory(&self) -> f64 {
        self.content_in_memory + PEAK * (self.messages * MESSAGE_MEMORY + self.usual_entries * ENTRY_MEMORY)
    }

    fn disk(&self, log: &LogConfig) -> f64 {
        let Self { bytes, messages, usual_entries, most_entries, .. } = *self;
        // Files may be half garbage, and a node that catches up receives all messages beside its own.
        let copies = if log.is_clustered { 3.0 } else { 2.0 };
        // Two snapshots, a third that is being sent, and the log.
        let snapshots = |bytes: f64| 4.0 * bytes.max(log.checkpoint_bytes as f64);
        // Each entry beyond a message's first takes the place of content.
        let content = |entries: f64| bytes - (entries - messages) * ENTRY_CHARGE + messages * MESSAGE_DISK;
        let usual = copies * content(messages) + snapshots(usual_entries * ENTRY_DISK);
        let with_rooms = copies * content(most_entries) + snapshots(most_entries * ENTRY_DISK_MAX);
        usual.max(with_rooms)
    }

    /// The further memory if work queues hold all that the backend's queues may.
    fn work_memory(&self) -> f64 {
        PEAK * WORK_MEMORY * BACKEND_SHARE * self.most_entries
    }

    /// The store holds as many small messages as it may, each with one entry, and further entries in the rest.
    fn most_memory(&self) -> f64 {
        let messages = self.messages.min(self.bytes / MESSAGE_CHARGE);
        let entries = messages + (self.bytes - messages * MESSAGE_CHARGE) / ENTRY_CHARGE;
        let most = self.content_in_memory + PEAK * (messages * MESSAGE_MEMORY_MAX + entries * ENTRY_MEMORY_MAX);
        most.max(self.usual_memory())
    }
}

/// Formats a size in MB or GB, rounded up.
pub(crate) fn show_bytes(bytes: f64) -> String {
    if bytes < 1e9 { format!("{} MB", (bytes / 1e6).ceil()) } else { format!("{:.1} GB", (bytes / 1e8).ceil() / 10.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If this fails, the code needs more than the frozen preset allows for. Do not change the preset.
    #[test]
    fn the_preset_fits_the_memory_and_the_disk_that_it_is_given() {
        let cluster = "cluster = { enabled = true, node_id = 1, leader_id = 1, node_grpc_addrs = ['1@a:1', '2@b:1'] }";
        for memory in [256_u64, 300, 512, 1024, 1536, 4096, 12_288, 44_000, 49_152, 1 << 20].map(|size| size << 20) {
            for disk in [1_u64, 2, 5, 20, 47, 50, 1024].map(|size| size << 30) {
                let preset = format!("name = 'chat', memory = {memory}, disk = {disk}, backend_url = 'https://a'");
                let text = format!("preset = {{ {preset} }}\n{cluster}\napi.token = 'a-token-for-this-test'");
                let config = crate::from_text(&text).unwrap();
                assert!(most_node_memory(&config) <= 0.75 * memory as f64, "{preset}");
                assert!(most_disk(&config) <= 0.8 * disk as f64, "{preset}");
                let limits = &config.limits;
                assert!(limits.input_messages_per_user > 0 && limits.input_bytes_per_user > 0, "{preset}");
            }
        }
    }

    #[test]
    fn the_estimate_follows_the_limits_and_the_durability() {
        let mut log = settings::session_log(&Config::default());
        log.limits.store_messages = 10_000_000;
        log.limits.store_bytes = 4_800_000_000;
        let text = describe(&log, true).unwrap();
        assert!(text.starts_with("store: up to 10000000 messages\n  size: up to 4577MB,"), "{text}");
        assert!(text.contains(": 1.2 GB if each message waits for three devices, and up to 4.4 GB with"), "{text}");
        assert!(text.contains("and 12 kB for each connection"), "{text}");
        assert!(text.contains("disk: 12.1 GB on a single node, and"), "{text}");

        let mut chat = log.clone();
        chat.limits.store_messages = 30_000_000;
        chat.limits.store_bytes = 10 << 30;
        let text = describe(&chat, true).unwrap();
        assert!(text.contains("up to 10.3 GB with rooms") && text.contains("disk: 29.0 GB on"), "{text}");

        log.durability = Durability::Memory;
        let text = describe(&log, true).unwrap();
        assert!(text.contains("peak memory: 6.0 GB if") && !text.contains("disk"), "{text}");

        log.limits.store_bytes = 3 << 20;
        let text = describe(&log, true).unwrap();
        assert!(text.starts_with("store: up to 65536 messages, which is all that"), "{text}");
        assert!(text.contains("peak memory: 9 MB if"), "{text}");

        log.limits.store_bytes = 0;
        assert!(describe(&log, true).unwrap().ends_with("has no limit"));
        assert_eq!(describe(&log, false), None);
    }
}
