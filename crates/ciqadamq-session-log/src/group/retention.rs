//! Purges the log, and keeps the entries that other members still need.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_consensus::{Metrics, matched_index};
use ciqadamq_core::NodeId;
use openraft::LogIdOptionExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Group;
use crate::store::Store;

/// A follower delays a purge for this long, because it may become the leader. It would then have to send a snapshot to
/// a node that is only a few entries behind.
const FOLLOWER_PURGE_DELAY: Duration = Duration::from_secs(3);
/// The log that is kept for a member, in multiples of the threshold of a checkpoint.
const CHECKPOINTS_FOR_ABSENT: u64 = 4;
const CHECKPOINTS_FOR_PRESENT: u64 = 16;

/// The nodes to which a snapshot is being sent, each with the index after which it then needs the log.
#[derive(Default)]
pub(super) struct Transfers(Mutex<BTreeMap<NodeId, Weak<Option<u64>>>>);

impl Transfers {
    /// Registers a transfer until the returned value is dropped.
    pub(super) fn begin(&self, node: NodeId, index: Option<u64>) -> Arc<Option<u64>> {
        let transfer = Arc::new(index);
        self.0.lock().insert(node, Arc::downgrade(&transfer));
        transfer
    }

    fn get(&self, node: NodeId) -> Option<Option<u64>> {
        self.0.lock().get(&node)?.upgrade().map(|index| *index)
    }
}

/// Why the log still has entries that the checkpoint covers.
#[derive(Default)]
pub(super) struct Retention {
    /// The index that a follower purges next, and since when.
    held: Option<(u64, Instant)>,
    /// Whether the leader keeps the entries for a member that lacks them.
    pub(super) is_for_member: bool,
}

impl Group {
    /// Drops the entries that the checkpoint covers. Those up to the index `required` go even if a member lacks them.
    pub(super) async fn purge(
        &self,
        store: &Store,
        Retention { held, is_for_member }: &mut Retention,
        required: Option<u64>,
    ) {
        *is_for_member = false;
        let purged = store.entries.lock().purged;
        let Some(covered) = store.checkpoint.lock().last_log_id.filter(|id| Some(*id) > purged) else { return };
        let _control = self.control.lock().await;
        let Some((raft, metrics)) = self.raft().zip(self.metrics()) else { return store.entries.lock().purge(covered) };
        // The supervisor deals with a raft that has stopped.
        if metrics.snapshot < Some(covered) {
            let _ = raft.trigger().snapshot().await;
        }
        let index = if metrics.replication.is_some() {
            *held = None;
            let index = self.replicated_index(store, &metrics);
            *is_for_member = index < Some(covered.index);
            index
        } else {
            held.get_or_insert((covered.index, Instant::now()));
            held.take_if(|(_, since)| since.elapsed() > FOLLOWER_PURGE_DELAY).map(|(index, _)| index)
        };
        if let Some(index) = index.max(required) {
            let _ = raft.trigger().purge_log(index).await;
        }
    }

    /// The index up to which the leader may purge, because it keeps those entries for no member.
    fn replicated_index(&self, store: &Store, metrics: &Metrics) -> Option<u64> {
        let (purged, log_bytes) = {
            let entries = store.entries.lock();
            (entries.purged.index(), entries.bytes as u64)
        };
        let threshold = self.threshold(store);
        let snapshot_bytes = self.replica.state.read().usage().bytes + self.replica.state_bytes.load(Relaxed);
        let absent_max = threshold.saturating_mul(CHECKPOINTS_FOR_ABSENT).min(snapshot_bytes);
        let present_max =
            threshold.saturating_mul(CHECKPOINTS_FOR_PRESENT).max(snapshot_bytes).max(self.backlog_bytes_min());
        let has_space = log_bytes <= store.free_bytes().saturating_sub(self.config.reserve_bytes);

        let contacts = self.contacts.lock();
        // A new leader has sent nothing to a member that was down at its election, as the previous leader often is.
        let reported = |node: NodeId| {
            let (incarnation, index) = *contacts.last_applied.get(&node)?;
            (metrics.membership_config.membership().get_node(&node)?.incarnation == incarnation).then_some(index)
        };
        let needed_after = |node: NodeId| {
            let transfer = self.transfers.get(node);
            let index = transfer.unwrap_or_else(|| matched_index(metrics, node).or_else(|| reported(node)));
            let is_present =
                transfer.is_some() || contacts.leadership.recent(node).is_some_and(|status| status.is_active);
            let is_within_limit =
                if is_present { log_bytes <= present_max } else { index == purged && log_bytes <= absent_max };
            // The size of the log is that of the member's backlog only after the earlier entries are purged.
            (index > purged || (is_within_limit && has_space)).then_some(index)
        };
        let others = metrics.membership_config.nodes().map(|(node, _)| *node).filter(|node| *node != self.config.node);
        others.filter_map(needed_after).min().unwrap_or(metrics.last_log_index)
    }
}
