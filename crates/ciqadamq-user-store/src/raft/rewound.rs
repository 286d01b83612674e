//! The leader's handling of a follower that has forgotten entries which it acknowledged.
//!
//! openraft cannot lower what it knows of a follower's log. If it saw the conflict, it would panic or never send to that
//! follower again. The conflict is therefore hidden from it, and the leader sends a snapshot that restores those entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ciqadamq_core::NodeId;
use openraft::{LogId, Vote};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::error::TransferError;
use super::node::{Node, SNAPSHOT_TIMEOUT};
use super::repair;
use super::types::{Call, Incarnation, Reply};
use super::wire::Taken;

/// One follower's store under one leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stream {
    pub(crate) follower: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) vote: Vote<NodeId>,
}

/// What each follower has acknowledged to this node.
#[derive(Default)]
pub(crate) struct Followers {
    by_node: Mutex<BTreeMap<NodeId, Follower>>,
    found_rewound: Notify,
}

#[derive(Clone, Copy)]
struct Follower {
    stream: Stream,
    acknowledged: LogId<NodeId>,
    is_rewound: bool,
}

impl Followers {
    pub(crate) fn note_acknowledged(&self, stream: Stream, entry: LogId<NodeId>) {
        let mut by_node = self.by_node.lock();
        let is_known = |known: &Follower| known.stream == stream && known.acknowledged > entry;
        let is_late = |known: &Follower| known.stream.vote > stream.vote;
        if !by_node.get(&stream.follower).is_some_and(|known| is_known(known) || is_late(known)) {
            by_node.insert(stream.follower, Follower { stream, acknowledged: entry, is_rewound: false });
        }
    }

    /// Notes that a follower lacks an entry, and returns whether it had acknowledged that one.
    pub(crate) fn note_conflict(&self, stream: Stream, entry: LogId<NodeId>) -> bool {
        let mut by_node = self.by_node.lock();
        let Some(known) = by_node.get_mut(&stream.follower) else { return false };
        if known.stream != stream || known.acknowledged < entry {
            return false;
        }
        known.is_rewound = true;
        self.found_rewound.notify_one();
        true
    }
}

/// Restores rewound followers for as long as the process runs. After a failure, the next conflict starts another try.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        node.followers.found_rewound.notified().await;
        let followers: Vec<Follower> = node.followers.by_node.lock().values().copied().collect();
        for follower in followers.into_iter().filter(|follower| follower.is_rewound) {
            let id = follower.stream.follower;
            match send_snapshot(&node, &follower).await {
                Ok(()) => {
                    node.events.rewound_followers.fetch_add(1, Ordering::Relaxed);
                    let entry = follower.acknowledged.index;
                    tracing::warn!(node = id, entry, "users: a member forgot acknowledged entries; sent it a snapshot");
                }
                Err(reason) => tracing::debug!(node = id, %reason, "users: could not restore a member's entries yet"),
            }
            if let Some(known) = node.followers.by_node.lock().get_mut(&id) {
                known.is_rewound = false;
            }
        }
        sleep(node.config.timing.heartbeat).await;
    }
}

async fn send_snapshot(node: &Node, follower: &Follower) -> Result<(), TransferError> {
    let Stream { follower: id, incarnation, vote } = follower.stream;
    let snapshot = repair::snapshot_covering(node, follower.acknowledged).await?;
    let mut offset = 0;
    loop {
        let piece = repair::piece(&snapshot, vote, offset)?;
        let is_last = piece.done;
        offset += piece.data.len() as u64;
        let reply = node.network.call(id, Some(incarnation), Call::Snapshot(piece.into()), SNAPSHOT_TIMEOUT).await;
        match reply? {
            Reply::Snapshot(Taken::Yes(theirs)) if Vote::from(theirs) <= vote => {}
            _ => return Err(TransferError::PieceRefused),
        }
        if is_last {
            return Ok(());
        }
    }
}
