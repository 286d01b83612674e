//! The leader's side of proposals: it merges the nodes' batches into entries.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::scaled_limit;
use ciqadamq_session_state::{ClusterSettings, PreparedEntry, VersionedEntry};
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::Group;
use super::flush::Level;
use super::window::Window;
use crate::Changes;
use crate::types::{Data, GROUP};

/// No further batch is merged into an entry that has reached this size.
const ENTRY_BYTES: usize = 1 << 20;
/// No further entry begins while the uncommitted ones have this size, because each is in memory three times. Every node
/// may propose a message of the largest size, and a small leader must write those one at a time.
const UNCOMMITTED_BYTES_MAX: usize = 32 << 20;
/// The longest wait of an entry for the flush of earlier payloads. Its proposers then send their batches again.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

/// A batch, and a channel for the index of its entry.
pub(super) type Queued = (Changes, oneshot::Sender<u64>);
pub(super) type Queue = mpsc::Sender<Queued>;

/// Queues a batch at the leader. The channel closes without an index if the result is unknown.
pub(super) fn submit(queue: &Queue, batch: Changes) -> oneshot::Receiver<u64> {
    let (done, index) = oneshot::channel();
    // A full queue drops `done`.
    let _ = queue.try_send((batch, done));
    index
}

impl Group {
    /// Writes entries while this node leads.
    pub(super) async fn sequence(self: Arc<Self>, mut queue: mpsc::Receiver<Queued>) {
        let (mut batches, mut duties) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut window = Window::default();
        let mut writing = None;
        let mut uncommitted_bytes = 0;
        let uncommitted_bytes_max = scaled_limit(UNCOMMITTED_BYTES_MAX, self.config.memory_bytes);
        loop {
            writing.take_if(|_| batches.is_empty());
            let has_room = batches.len() + duties.len() < window.entries() && writing.is_none();
            tokio::select! {
                biased;
                Some(bytes) = batches.next() => uncommitted_bytes -= bytes,
                Some(()) = duties.next() => {}
                Some(()) = OptionFuture::from(writing.as_mut()) => writing = None,
                () = self.duties.notified(), if has_room && duties.is_empty() => duties.push(self.write_duties()),
                Some(first) = queue.recv(), if has_room && uncommitted_bytes < uncommitted_bytes_max => {
                    window = self.window(self.config.node);
                    writing = self.next_entry_written(window);
                    let (merged, waiting) = take_batches(first, &mut queue);
                    let bytes = merged.bytes;
                    uncommitted_bytes += bytes;
                    batches.push(self.write_batches(merged, waiting).map(move |()| bytes));
                }
                else => return,
            }
        }
    }

    /// Waits until the next entry is on the disk. openraft syncs each entry by itself, so the batches that arrive
    /// meanwhile must share the following one. Between near nodes, the small window does that.
    fn next_entry_written(&self, window: Window) -> Option<BoxFuture<'static, ()>> {
        let mut metrics = window.overlaps().then(|| self.raft())??.data_metrics();
        let (last, earliest) = (metrics.borrow().last_log, Instant::now() + window.spacing());
        let written = async move {
            // The wait fails only if the raft has stopped, which also ends the entry.
            drop(metrics.wait_for(|metrics| metrics.last_log != last).await);
            if Instant::now() < earliest {
                sleep_until(earliest).await;
            }
        };
        Some(written.boxed())
    }

    async fn write_batches(&self, merged: Changes, waiting: Vec<oneshot::Sender<u64>>) {
        let Some(index) = self.write(merged).await else { return };
        for done in waiting {
            // A proposer that has given up sends its records again.
            let _ = done.send(index);
        }
    }

    pub(crate) fn settings(&self) -> Arc<ClusterSettings> {
        self.settings.lock().clone()
    }

    pub(crate) fn change_settings(&self, change: impl FnOnce(&mut ClusterSettings)) {
        change(Arc::make_mut(&mut self.settings.lock()));
    }

    /// Commits one entry as the leader, and returns its index once it is applied.
    pub(super) async fn write(&self, Changes { mut changes, bytes, needs_sync, .. }: Changes) -> Option<u64> {
        let leads = self.current_leader().is_some_and(|leader| leader.vote.node == self.config.node);
        let raft = self.raft().filter(|_| leads && self.has_room() && !self.leadership().is_handing_over())?;
        let _lap = self.writes.start(bytes);
        let proposing = self.proposing.lock().await;
        if !self.wait_for_flush(Level::Entries, FLUSH_WAIT).await {
            return None;
        }
        let version = self.entry_version().await;
        let needs_sync = needs_sync || self.replica.state.read().may_publish_events(&changes);
        let wanted = self.settings();
        changes.splice(..0, self.replica.state.read().changes_to(&wanted, version));
        let entry = VersionedEntry {
            version,
            leader: self.replica.process,
            time: self.now(),
            limits: self.next_limits(&self.replica.state.read(), version),
            changes,
        };
        let encode = move || PreparedEntry::encode(entry, GROUP, bytes).map(Arc::new).map_err(io::Error::other);
        let proposed = if bytes > ENTRY_BYTES { blocking(encode).await } else { encode() }.ok()?;
        self.replica.note_proposed(&proposed);
        // This ends when the entry is applied or overwritten, or when the raft stops.
        let written = raft.client_write_ff(Data { bytes: proposed.1.clone(), needs_sync }).await.ok()?;
        drop(proposing);
        let index = written.await.ok()?.ok()?.log_id.index;
        if self.replica.has_work() {
            self.duties.notify_one();
        }
        Some(index)
    }
}

/// Merges the batches of one entry, and returns the channels for its index.
fn take_batches(
    (mut merged, done): Queued,
    queue: &mut mpsc::Receiver<Queued>,
) -> (Changes, Vec<oneshot::Sender<u64>>) {
    let mut waiting = vec![done];
    while merged.bytes < ENTRY_BYTES
        && let Ok((next, done)) = queue.try_recv()
    {
        merged.append(next);
        waiting.push(done);
    }
    (merged, waiting)
}
