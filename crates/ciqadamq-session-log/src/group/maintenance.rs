//! Background work on the store: syncing, rotation, checkpoints and compaction.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, sleep_to_tick};
use ciqadamq_core::scaled_limit;
use tokio::time::{Instant, sleep};

use super::erasure::Erasure;
use super::retention::Retention;
use super::{Group, TICK};
use crate::Durability;
use crate::error::is_damage;
use crate::store::payloads::{Space, compact};
use crate::store::{Allocation, Cause, Store};

/// The period of the free-space check and of attempts to recover from a fault.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A node that crashes can recognise the loss of the changes that it had committed this long before.
const RECORD_COMMIT_EVERY: Duration = Duration::from_secs(5);
/// A log that grows by less than this in `idle_after` is idle, and less garbage is not worth a checkpoint.
const IDLE_BYTES: u64 = 128 << 10;
/// The size at which the log is purged in memory mode. It can be small, because that mode writes no checkpoint.
const MEMORY_LOG_BYTES: u64 = 4 << 20;
const BACKLOG_BYTES_MIN: usize = 64 << 20;
const COMPACTION_RETRY: Duration = Duration::from_secs(2);
/// The pause after a checkpoint that could write no repaired payload.
const REPAIR_RETRY: Duration = Duration::from_secs(10);

impl Group {
    pub(super) async fn maintain_log(self: Arc<Self>) {
        let [mut flushed, mut checked, mut recorded] = [Instant::now(); 3];
        loop {
            sleep_to_tick(TICK.min(self.config.flush_every)).await;
            let (group, store) = (self.clone(), self.store());
            let check = is_due(&mut checked, CHECK_EVERY);
            let flush = is_due(&mut flushed, self.config.flush_every) || (check && store.faults.has(Cause::Write));
            let rotate = if store.faults.has(Cause::Rotation) { check } else { store.needs_rotation() };
            let needed =
                if is_due(&mut recorded, RECORD_COMMIT_EVERY) { Some(u64::MAX) } else { self.history_known_at() };
            let record = store.should_record_commit(needed);
            if !(check || flush || rotate || record) {
                continue;
            }
            let work = blocking(move || {
                let mut result = if flush { store.flush() } else { Ok(()) };
                if rotate {
                    store.rotate(Allocation::ByDemand);
                }
                if record {
                    result = result.and(store.record_commit());
                }
                if check {
                    group.parts.lock().drop_abandoned();
                    result = result.and(store.trim()).and(group.drop_abandoned_transfer(&store));
                    store.measure();
                    group.note_unsynced(&store);
                }
                result
            });
            if let Err(error) = work.await {
                // A failed write is already reported as a fault.
                tracing::debug!(%error, "maintenance of the session log failed");
            }
        }
    }

    /// Records whether a crash could now lose entries that a client has been told about. Blocks for the disk.
    pub(super) fn note_unsynced(&self, store: &Store) {
        let is_behind = self.config.durability == Durability::Interval || store.faults.has(Cause::Write);
        let is_unsynced = is_behind && !self.config.is_clustered;
        if !self.is_closed.load(Relaxed)
            && let Err(error) = self.rewinds.set_unsynced(is_unsynced)
        {
            // The disk's fault is reported by itself, and the next check tries again.
            tracing::debug!(%error, "the session log could not mark itself as unsynced");
        }
    }

    pub(super) async fn take_checkpoints(self: Arc<Self>) {
        let (mut sampled, mut sample) = (Instant::now(), 0);
        let mut retention = Retention::default();
        let mut erasure = Erasure::default();
        let mut compaction_due = Instant::now();
        let mut repair_due = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = sleep_to_tick(if self.fault().is_some() { CHECK_EVERY } else { TICK }) => {}
                () = self.flushes.requested() => {}
            }
            let _checkpointing = self.checkpointing.lock().await;
            let (store, garbage) = (self.store(), self.replica.garbage_bytes.load(Relaxed));
            let is_idle = is_due(&mut sampled, self.config.idle_after)
                && garbage.abs_diff(std::mem::replace(&mut sample, garbage)) < IDLE_BYTES;
            // The last checkpoint of a burst leaves little garbage, but can leave large log files.
            let may_shrink_log = is_idle && !retention.is_for_member;
            let gain = if may_shrink_log { garbage.max(self.reclaimable_log_bytes(&store).await) } else { garbage };
            let is_worthwhile = gain >= IDLE_BYTES.max(self.replica.state_bytes.load(Relaxed) / 4);
            // A checkpoint writes the repaired payloads of one segment.
            let repaired_bytes = self.replica.payloads.read().repaired_bytes();
            let continues_repair = repaired_bytes > 0 && store.disk.is_some() && Instant::now() >= repair_due;
            let demands = self.erase(&store, &mut erasure).await;
            let is_needed = self.needs_checkpoint.swap(false, Relaxed)
                || store.faults.has(Cause::Checkpoint)
                || continues_repair
                || demands.checkpoint;
            // The log must not use up the reserve, and a purge must free its space soon.
            let is_urgent = store.faults.has(Cause::Space) && garbage >= self.config.reserve_bytes / 16;
            if garbage >= self.threshold(&store) || ((is_idle || is_urgent) && is_worthwhile) || is_needed {
                let allocation = if is_idle || is_urgent { Allocation::Smallest } else { Allocation::ByDemand };
                // A rotation only serves to make the current log file deletable. While the log is kept for a member, a
                // rotation would just add an open file.
                let rotation = (is_urgent || !retention.is_for_member).then_some(allocation);
                store.faults.record(Cause::Checkpoint, &self.checkpoint(store.clone(), rotation).await);
                let is_stuck = repaired_bytes > 0 && self.replica.payloads.read().repaired_bytes() == repaired_bytes;
                repair_due = Instant::now() + if is_stuck { REPAIR_RETRY } else { Duration::ZERO };
            } else if self.needs_flush(&store) {
                let (replica, flushed) = (self.replica.clone(), store.clone());
                store.faults.record(Cause::Checkpoint, &blocking(move || replica.flush_payloads(&flushed)).await);
            }
            self.flushes.announce_end();
            self.purge(&store, &mut retention, demands.purge_through).await;
            if Instant::now() >= compaction_due
                && let Err(error) = self.compact(&store, demands.rewrite).await
            {
                tracing::warn!(%error, "a payload file could not be compacted; trying again");
                compaction_due = Instant::now() + COMPACTION_RETRY;
            }
        }
    }

    /// Whether the disk keeps up with the log. Proposals wait otherwise.
    pub(super) fn has_room(&self) -> bool {
        let store = self.store();
        let backlog_bytes_max = self.threshold(&store).saturating_mul(4).max(self.backlog_bytes_min());
        let is_behind = self.replica.uncovered_bytes.load(Relaxed) > backlog_bytes_max;
        store.has_room() && (!is_behind || store.faults.has(Cause::Checkpoint))
    }

    async fn reclaimable_log_bytes(&self, store: &Arc<Store>) -> u64 {
        let store = store.clone();
        let applied = *self.replica.applied.borrow();
        // This fails only while the runtime shuts down.
        blocking(move || Ok(store.reclaimable_log_bytes(applied))).await.unwrap_or(0)
    }

    /// The size to which the log may always grow while a checkpoint or a follower is behind. In memory mode, the log takes
    /// that much memory.
    pub(super) fn backlog_bytes_min(&self) -> u64 {
        scaled_limit(BACKLOG_BYTES_MIN, self.config.memory_bytes) as u64
    }

    /// Takes one step of compaction, if any is due. A step is small, so the next checkpoint does not wait long for it.
    async fn compact(&self, store: &Store, takes_outdated: bool) -> std::io::Result<()> {
        let free_bytes = store.free_bytes();
        let is_short = free_bytes / 2 < self.config.reserve_bytes;
        let space = Space { free_bytes, is_short, may_merge: !store.faults.has(Cause::Checkpoint), takes_outdated };
        let next = self.replica.payloads.read().next_to_compact(space);
        let Some((disk, positions)) = store.disk.clone().zip(next) else { return Ok(()) };
        let replica = self.replica.clone();
        let compacted = blocking(move || compact(&replica.payloads, &disk, positions)).await;
        if compacted.as_ref().is_err_and(is_damage) {
            // Each step tries to copy the damaged record, and fails, until a new checkpoint no longer refers to it.
            self.needs_checkpoint.store(true, Relaxed);
        }
        compacted
    }

    async fn checkpoint(&self, store: Arc<Store>, rotation: Option<Allocation>) -> std::io::Result<()> {
        if let Some(allocation) = rotation {
            let rotating = store.clone();
            blocking(move || {
                rotating.rotate(allocation);
                Ok(())
            })
            .await?;
            // The sealed file can be removed only if the checkpoint covers its last entries, which are being committed.
            sleep(TICK / 4).await;
        }
        let replica = self.replica.clone();
        blocking(move || replica.checkpoint(&store)).await
    }

    /// The amount of garbage at which a checkpoint is due. It grows with the state, which keeps the total cost of
    /// checkpoints linear.
    pub(super) fn threshold(&self, store: &Store) -> u64 {
        match store.disk {
            Some(_) => self.config.checkpoint_bytes.max(self.replica.state_bytes.load(Relaxed)),
            None => self.config.checkpoint_bytes.min(MEMORY_LOG_BYTES),
        }
    }
}

/// Rounds to the nearest tick, so that a slightly late wake-up does not lengthen the next period by a whole one.
fn is_due(last: &mut Instant, period: Duration) -> bool {
    let is_due = last.elapsed() + TICK / 2 >= period;
    if is_due {
        *last = Instant::now();
    }
    is_due
}
