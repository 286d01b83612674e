//! Background work on the store: syncing, rotation, checkpoints, purging and verification.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, spawn_blocking};
use ciqadamq_consensus::{Metrics, matched_index};
use tokio::time::{Instant, sleep};

use super::{Group, TICK};
use crate::store::{Cause, SEGMENT_BYTES, Store};

/// The period of the free-space check and of attempts to recover from a fault.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A log that grows by less than this in `idle_after` is idle, and less garbage is not worth a checkpoint.
const IDLE_BYTES: u64 = 128 << 10;
/// Memory mode writes no checkpoint, so it can afford to purge early.
const MEMORY_LOG_BYTES: u64 = 4 << 20;
/// The log may always grow this far while a checkpoint or a follower is behind.
const BACKLOG_BYTES_MIN: u64 = 64 << 20;
/// A follower may be the next leader. It would have to send a snapshot to a node that is a few entries behind.
const FOLLOWER_PURGE_DELAY: Duration = Duration::from_secs(3);

impl Group {
    pub(super) async fn maintain_log(self: Arc<Self>) {
        let (mut flushed, mut checked) = (Instant::now(), Instant::now());
        loop {
            sleep(TICK.min(self.config.flush_every)).await;
            let (group, store) = (self.clone(), self.store());
            let check = is_due(&mut checked, CHECK_EVERY);
            let flush = is_due(&mut flushed, self.config.flush_every) || (check && store.faults.has(Cause::Write));
            let rotate = if store.faults.has(Cause::Rotation) { check } else { store.needs_rotation() };
            if !(check || flush || rotate) {
                continue;
            }
            let work = blocking(move || {
                let mut result = if flush { store.flush() } else { Ok(()) };
                if rotate {
                    store.rotate();
                }
                if check {
                    group.parts.lock().drop_abandoned();
                    result = result.and(store.trim()).and(group.drop_abandoned_transfer(&store));
                    store.measure();
                }
                result
            });
            if let Err(error) = work.await {
                // A failed write is already reported as a fault.
                tracing::debug!(%error, "maintenance of the session log failed");
            }
        }
    }

    pub(super) async fn take_checkpoints(self: Arc<Self>) {
        let (mut sampled, mut sample, mut held) = (Instant::now(), 0, None);
        loop {
            sleep(if self.fault().is_some() { CHECK_EVERY } else { TICK }).await;
            let _checkpointing = self.checkpointing.lock().await;
            let (store, garbage) = (self.store(), self.replica.garbage_bytes.load(Relaxed));
            let is_idle = is_due(&mut sampled, self.config.idle_after)
                && garbage.abs_diff(std::mem::replace(&mut sample, garbage)) < IDLE_BYTES;
            let is_worthwhile = garbage >= IDLE_BYTES.max(self.replica.state_bytes.load(Relaxed) / 4);
            let is_needed = self.needs_checkpoint.swap(false, Relaxed) || store.faults.has(Cause::Checkpoint);
            if garbage >= self.threshold(&store) || (is_idle && is_worthwhile) || is_needed {
                store.faults.record(Cause::Checkpoint, &self.checkpoint(store.clone()).await);
            } else if self.needs_flush(&store) {
                let (replica, flushed) = (self.replica.clone(), store.clone());
                store.faults.record(Cause::Checkpoint, &blocking(move || replica.flush_payloads(&flushed)).await);
            }
            self.purge(&store, &mut held).await;
            self.verify_segment().await;
        }
    }

    /// Whether the disk keeps up with the log. Proposals wait otherwise.
    pub(super) fn has_room(&self) -> bool {
        let store = self.store();
        let is_behind = self.replica.garbage_bytes.load(Relaxed) > self.backlog_bytes_max(&store);
        store.has_room() && (!is_behind || store.faults.has(Cause::Checkpoint))
    }

    /// Payloads leave the memory long before a checkpoint is due.
    fn needs_flush(&self, store: &Store) -> bool {
        let bytes_max = SEGMENT_BYTES.min(self.threshold(store) / 4);
        store.disk.is_some() && self.replica.payloads.read().bytes_in_memory() >= bytes_max
    }

    /// Verifies one of the segments that were opened by their table of contents.
    async fn verify_segment(&self) {
        let Some(segment) = self.replica.payloads.write().take_unverified() else { return };
        if let Err(error) = spawn_blocking(move || segment.verify()).await {
            tracing::warn!(%error, "a payload file could not be verified");
        }
    }

    async fn checkpoint(&self, store: Arc<Store>) -> std::io::Result<()> {
        let rotating = store.clone();
        blocking(move || {
            rotating.rotate();
            Ok(())
        })
        .await?;
        // The sealed file can be removed only if the checkpoint covers its last entries, which are being committed.
        sleep(TICK / 4).await;
        let replica = self.replica.clone();
        blocking(move || replica.checkpoint(&store)).await
    }

    /// Grows with the state, which keeps the total cost of checkpoints linear.
    fn threshold(&self, store: &Store) -> u64 {
        match store.disk {
            Some(_) => self.config.checkpoint_bytes.max(self.replica.state_bytes.load(Relaxed)),
            None => self.config.checkpoint_bytes.min(MEMORY_LOG_BYTES),
        }
    }

    fn backlog_bytes_max(&self, store: &Store) -> u64 {
        self.threshold(store).saturating_mul(4).max(BACKLOG_BYTES_MIN)
    }

    /// Drops the entries that the checkpoint covers. `held` is the index that a follower purges next, and since when.
    async fn purge(&self, store: &Store, held: &mut Option<(u64, Instant)>) {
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
            self.replicated_index(store, &metrics)
        } else {
            held.get_or_insert((covered.index, Instant::now()));
            held.take_if(|(_, since)| since.elapsed() > FOLLOWER_PURGE_DELAY).map(|(index, _)| index)
        };
        if let Some(index) = index {
            let _ = raft.trigger().purge_log(index).await;
        }
    }

    /// The last entry that no responsive follower needs. A backlog larger than a snapshot is not kept for one.
    fn replicated_index(&self, store: &Store, metrics: &Metrics) -> Option<u64> {
        let limit = self.backlog_bytes_max(store).max(self.replica.state.read().usage().bytes);
        if store.entries.lock().bytes as u64 > limit {
            return metrics.last_log_index;
        }
        let contacts = self.contacts.lock();
        let followers = metrics
            .membership_config
            .nodes()
            .filter(|(id, _)| contacts.leadership.recent(**id).is_some_and(|status| status.is_active));
        followers.map(|(id, _)| matched_index(metrics, *id)).min().unwrap_or(metrics.last_log_index)
    }
}

fn is_due(last: &mut Instant, period: Duration) -> bool {
    let is_due = last.elapsed() >= period;
    if is_due {
        *last = Instant::now();
    }
    is_due
}
