//! Frees a full disk of the messages that the cluster has dropped.
//!
//! A node below its reserve does not follow the log, so it never learns of a purge, and the entries before that purge
//! need not fit its disk. Once the cluster's data would fit, the node therefore deletes its store and joins as an empty one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ciqadamq_consensus::Membership;
use ciqadamq_core::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Group;
use super::lifecycle::Discard;
use crate::protocol::{MemberCall, Reply, Size};
use crate::store::Cause;

const SIZE_TIMEOUT: Duration = Duration::from_secs(3);
/// The node waits this many times `idle_after` for its own checkpoint and compaction to free space.
const IDLE_PERIODS: u32 = 3;

/// The smallest size of the store while its disk is full, and since when it has not become smaller.
#[derive(Default)]
pub(super) struct Shrinking(Mutex<Option<(u64, Instant)>>);

impl Shrinking {
    /// Whether the store, which has this size, has not shrunk for `period`. The next period then begins.
    fn has_stopped(&self, bytes: u64, period: Duration) -> bool {
        let mut smallest = self.0.lock();
        let waiting = smallest.filter(|(smallest, _)| bytes >= *smallest);
        let has_stopped = waiting.is_some_and(|(_, since)| since.elapsed() >= period);
        *smallest = waiting.filter(|_| !has_stopped).or(Some((bytes, Instant::now())));
        has_stopped
    }
}

impl Group {
    /// Returns whether it has replaced the store.
    pub(super) async fn replace_if_outgrown(self: &Arc<Self>, wanted: &BTreeSet<NodeId>) -> bool {
        let store = self.store();
        let is_stopped = || store.faults.has(Cause::Space) && !self.is_active();
        let own_bytes = store.disk_bytes.load(Relaxed);
        // Only readiness resets the wait. Free space does not, because a node has some again whenever it abandons a
        // snapshot that does not fit.
        if self.problem.borrow().is_none() {
            self.shrinking.0.lock().take();
        }
        if !is_stopped() || !self.shrinking.has_stopped(own_bytes, IDLE_PERIODS * self.config.idle_after) {
            return false;
        }
        let Some(members) = self.members_with_all_entries(wanted).await else { return false };
        let Some(bytes) = self.size_of_complete_copy(&members).await else { return false };
        // With less to spare, the node would soon stop again.
        let spare_bytes = self.config.reserve_bytes.saturating_add(self.config.reserve_bytes / 4);
        if store.free_bytes().saturating_add(own_bytes) < bytes.saturating_add(spare_bytes) || !is_stopped() {
            return false;
        }
        // The space of a deleted file is not freed while the store keeps it open.
        drop(store);
        tracing::warn!(
            own_bytes,
            bytes,
            "the disk is full of messages that the cluster has dropped; deleting the session store and copying it again"
        );
        self.discard(Discard::Outdated).await;
        true
    }

    pub(super) fn size(&self) -> Size {
        let payloads = self.replica.payloads.read();
        // A checkpoint stays until the next one is complete.
        let bytes = payloads.live_bytes() + 2 * self.replica.state_bytes.load(Relaxed);
        Size { bytes, is_complete: payloads.missing().len() == 0 }
    }

    /// Asks the other voters for the size of a replica that lacks no payload. Returns `None` if this node may have the
    /// last copy of a payload.
    async fn size_of_complete_copy(&self, members: &Membership) -> Option<u64> {
        for node in members.voter_ids().filter(|node| *node != self.config.node) {
            let reply =
                self.link(node, members.get_node(&node)?.incarnation).call(MemberCall::Size, SIZE_TIMEOUT).await;
            if let Ok(Reply::Size(Size { bytes, is_complete: true })) = reply {
                return Some(bytes);
            }
        }
        None
    }
}
