//! A node's session store as files, and a queue of numbered messages that can be found in them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use ciqadamq_tests::damage::{self, Place};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Client, Cluster, Connect, Traffic, Version, eventually_within, interface,
};

use super::site::PATIENCE;

const TOPIC: &str = "queue";
const CHECKPOINT_BYTES: i64 = 1 << 20;

/// Settings with which [`Queue::checkpoint`] needs little filler.
pub fn options() -> BrokerOptions {
    Traffic::options().set("mqtt.checkpoint_bytes", CHECKPOINT_BYTES)
}

/// A path in the node's store, such as `log`.
pub fn path(node: &Broker, name: &str) -> PathBuf {
    node.dir().join("data/sessions/raft").join(name)
}

/// The directories beside the store whose names start with `prefix`.
pub fn set_aside(node: &Broker, prefix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(node.dir().join("data/sessions")).unwrap().map(Result::unwrap);
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(|entry| entry.path()).collect()
}

/// Copies the data directory of a running node, as a snapshot of its volume would.
pub fn back_up(cluster: &Cluster, node: u8) {
    cluster.stop(node);
    copy_data(&cluster[node]);
    cluster.resume(node);
}

/// Like [`back_up`], for a node that does not run.
pub fn copy_data(node: &Broker) {
    interface::stdout(Command::new("cp").current_dir(node.dir()).args(["-a", "data", "earlier"]));
}

/// Puts the copy of [`back_up`] in the place of a stopped node's data directory.
pub fn rewind(node: &Broker) {
    std::fs::remove_dir_all(node.dir().join("data")).unwrap();
    std::fs::rename(node.dir().join("earlier"), node.dir().join("data")).unwrap();
}

/// Where a message of the queue is in the store's directory `name`.
pub fn find(node: &Broker, name: &str, number: u32) -> Option<Place> {
    find_in(&path(node, name), number)
}

pub fn find_in(dir: &Path, number: u32) -> Option<Place> {
    damage::find(dir, &payload(number))
}

fn payload(number: u32) -> String {
    format!("queued message {number:04}")
}

/// An offline persistent session.
pub struct Queue {
    pub root: Account,
    pub session: Connect,
}

impl Queue {
    pub fn create(node: &Broker) -> Self {
        let root = node.superuser("queue");
        let session = root.connect(Version::V5, "queue").persistent(600);
        let (mut device, _) = node.connect_when_available(&session);
        device.subscribe(&[TOPIC]);
        device.disconnect();
        node.rest.wait_offline("queue");
        Self { root, session }
    }

    /// Subscribes to the session's epoch, and returns its value. The queue must be empty.
    #[track_caller]
    pub fn watch_epoch(&self, node: &Broker) -> String {
        let (mut device, _) = node.connect_when_available(&self.session);
        let value = device.subscribe_to_epoch();
        device.disconnect();
        node.rest.wait_offline("queue");
        value
    }

    #[track_caller]
    pub fn expect_new_epoch(&self, node: &Broker, old: &str) {
        node.wait_for_new_epoch(&self.session, old);
    }

    #[track_caller]
    pub fn backend(&self, node: &Broker) -> Client {
        node.connect_when_available(&self.root.connect(Version::V5, "").keep_alive(600)).0
    }

    /// Publishes each message in a log entry of its own.
    #[track_caller]
    pub fn publish(backend: &mut Client, numbers: Range<u32>) {
        numbers.for_each(|number| backend.publish_ok(TOPIC, &payload(number), 1));
    }

    /// Writes filler until `node` has this message in a payload file, and no longer in its log.
    #[track_caller]
    pub fn checkpoint(&self, node: &Broker, number: u32) {
        let mut backend = self.backend(node);
        eventually_within(PATIENCE, "the node takes a checkpoint", || {
            backend.publish_burst([Publish::new("filler", vec![0; CHECKPOINT_BYTES as usize / 4], 1).retained()]);
            find(node, "payloads", number)
        });
        eventually_within(PATIENCE, "the node purges its log", || find(node, "log", number).is_none().then_some(()));
    }

    /// Resumes the session and returns the numbers in its queue. They stay unacknowledged.
    #[track_caller]
    pub fn read(&self, node: &Broker) -> Vec<u32> {
        let marker = ciqadamq_tests::random_token();
        self.backend(node).publish_ok(TOPIC, &marker, 1);
        let (mut device, connack) = node.connect_when_available(&self.session);
        assert!(connack.session_present, "the session is lost");
        device.auto_ack = false;
        let messages = device.until(TOPIC, &marker);
        device.disconnect();
        // The other messages are the markers of earlier calls.
        messages.iter().filter_map(|message| message.text().strip_prefix("queued message ")?.parse().ok()).collect()
    }
}
