//! From the driver to the log: each node sends one batch at a time, and the leader merges batches into entries.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::runtime::blocking;
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_session_state::{Blob, Change, Feature, PreparedEntry, VersionedEntry};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::pacing::{self, Pacing, STEP};
use super::{Group, Leader, TICK};
use crate::lease::LEASE;
use crate::protocol::{MemberCall, Reply};
use crate::types::{Data, GROUP, Vote, transfer_time};
use crate::{Changes, Driver, Policies};

const BATCH_BYTES_MAX: usize = 256 << 10;
/// No further batch is merged into an entry that has reached this size.
const ENTRY_BYTES: usize = 1 << 20;
/// One entry is written by the leader while the previous one is replicated.
const OUTSTANDING_MAX: usize = 2;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A batch, and a channel for the index of its entry.
pub(super) type Queued = (SizedChanges, oneshot::Sender<u64>);
pub(super) type Queue = mpsc::Sender<Queued>;

/// Changes with their encoded size, which takes a pass over them to find.
#[derive(Default)]
pub(super) struct SizedChanges {
    pub(super) content: Changes,
    pub(super) bytes: usize,
}

impl SizedChanges {
    fn new(content: Changes) -> Self {
        Self { bytes: content.changes.iter().map(Change::encoded_len).sum(), content }
    }

    fn append(&mut self, mut other: Self) {
        self.content.changes.append(&mut other.content.changes);
        self.content.needs_sync |= other.content.needs_sync;
        self.bytes += other.bytes;
    }

    fn len(&self) -> usize {
        self.content.changes.len()
    }

    fn is_empty(&self) -> bool {
        self.content.changes.is_empty()
    }
}

impl Group {
    /// Sends the driver's records to the leader, and the watchdog's canaries.
    pub(super) async fn propose(self: Arc<Self>, queue: Queue) {
        let mut pacing = Pacing::default();
        loop {
            self.replica.poll.notified().await;
            let Some(leader) = *self.leader.borrow() else { continue };
            let driver = self.replica.driver().filter(|_| self.current_leader() == Some(leader));
            let batch = match &driver {
                Some(driver) => self.next_batch(&**driver, &mut pacing).await,
                None => SizedChanges::default(),
            };
            if !self.note_proposal(&batch) {
                continue;
            }
            tokio::select! {
                biased;
                is_applied = self.send(&queue, leader, batch) => if is_applied {
                    pacing.committed(Instant::now());
                    continue;
                },
                () = self.wait_for_leader(|current| current != leader) => {}
            }
            driver.inspect(|driver| driver.retry());
            self.replica.poll.notify_one();
        }
    }

    /// Asks the other voters to test whether the leader commits their proposals.
    pub(super) async fn request_canaries(&self) {
        let members = self.members();
        let leader = self.leader.borrow().map(|leader| leader.vote.node);
        let followers = members.voter_ids().filter(|node| *node != self.config.node && Some(*node) != leader);
        let links = followers.filter_map(|node| Some(self.link(node, members.get_node(&node)?.incarnation)));
        // A node that misses the call, or is too old for it, still times its own proposals.
        join_all(links.map(|link| async move { link.call(MemberCall::Canary, LEASE).await })).await;
    }

    /// Polls the driver for the next batch, which may be empty.
    async fn next_batch(&self, driver: &dyn Driver, pacing: &mut Pacing) -> SizedChanges {
        let changes = driver.poll_changes(&self.replica.state.read(), BATCH_BYTES_MAX);
        let mut batch = SizedChanges::new(changes);
        if !batch.is_empty()
            && pacing.should_pause(Instant::now(), batch.len())
            && batch.content.changes.iter().all(pacing::can_wait)
            && batch.bytes < BATCH_BYTES_MAX / 2
        {
            let was_useful = self.gather(driver, &mut batch).await;
            pacing.paused(Instant::now(), was_useful);
        }
        batch
    }

    /// Starts the watchdog's wait. Returns `false` for an empty batch that is not needed as a canary.
    fn note_proposal(&self, batch: &SizedChanges) -> bool {
        let allowance = (!batch.is_empty()).then(|| transfer_time(batch.bytes));
        let mut contacts = self.contacts.lock();
        let is_needed = allowance.is_some() || contacts.watchdog.needs_canary();
        if is_needed {
            let now = contacts.leadership.now();
            contacts.watchdog.proposed(now, allowance);
        }
        is_needed
    }

    fn note_commit(&self) {
        let mut contacts = self.contacts.lock();
        let now = contacts.leadership.now();
        contacts.watchdog.committed(now);
    }

    /// Pauses, and adds the proposals that arrive meanwhile. Returns whether that was useful.
    async fn gather(&self, driver: &dyn Driver, batch: &mut SizedChanges) -> bool {
        let steps_max = pacing::steps_max(self.config.is_clustered);
        for step in 1..=steps_max {
            sleep(STEP).await;
            let more = driver.poll_changes(&self.replica.state.read(), BATCH_BYTES_MAX / 2);
            let arrived = more.changes.len();
            let can_wait = more.changes.iter().all(pacing::can_wait);
            batch.append(SizedChanges::new(more));
            if let Some(was_useful) = pacing::verdict(step, steps_max, arrived, batch.len()) {
                return was_useful;
            }
            if !can_wait || batch.bytes >= BATCH_BYTES_MAX / 2 {
                return step > 1;
            }
        }
        true
    }

    /// The leader, once this node has applied an entry of its term. Until then the replica may be from another history,
    /// and a leader may not know the log time or the cluster version.
    fn current_leader(&self) -> Option<Leader> {
        let leader = (*self.leader.borrow())?;
        (Vote::from(self.replica.lease.applied()?.leader_id) >= leader.vote).then_some(leader)
    }

    /// Returns whether the batch was committed and applied here.
    async fn send(&self, queue: &Queue, leader: Leader, batch: SizedChanges) -> bool {
        let is_local = leader.vote.node == self.config.node;
        let is_canary = batch.is_empty();
        let committed = if is_local { self.submit(queue, batch).await } else { self.forward(leader, batch).await };
        let Some(index) = committed else {
            sleep(TICK).await;
            return false;
        };
        self.note_commit();
        is_local || is_canary || timeout(PROPOSE_TIMEOUT, self.replica.reach(index)).await.is_ok()
    }

    async fn forward(&self, leader: Leader, batch: SizedChanges) -> Option<u64> {
        let encoded = Change::encode_all(GROUP, self.replica.version(), &batch.content.changes).ok()?;
        let call = MemberCall::Propose(Blob(encoded.into()));
        match self.link(leader.vote.node, leader.incarnation).call(call, PROPOSE_TIMEOUT).await {
            Ok(Reply::Index(index)) => index,
            // The monitor reports an unreachable leader.
            _ => None,
        }
    }

    /// Commits a batch as the leader. `None` means that the result is unknown.
    pub(super) async fn submit(&self, queue: &Queue, batch: SizedChanges) -> Option<u64> {
        let (done, index) = oneshot::channel();
        queue.try_send((batch, done)).ok()?;
        index.await.ok()
    }

    /// Writes entries while this node leads.
    pub(super) async fn sequence(self: Arc<Self>, mut queue: mpsc::Receiver<Queued>) {
        let (mut batches, mut duties) = (FuturesUnordered::new(), FuturesUnordered::new());
        loop {
            let has_room = batches.len() + duties.len() < OUTSTANDING_MAX;
            tokio::select! {
                biased;
                Some(()) = batches.next() => {}
                Some(()) = duties.next() => {}
                () = self.duties.notified(), if has_room && duties.is_empty() => duties.push(self.write_duties()),
                Some(first) = queue.recv(), if has_room => batches.push(self.write_batches(take_batches(first, &mut queue))),
                else => return,
            }
        }
    }

    async fn write_batches(&self, (merged, waiting): (SizedChanges, Vec<oneshot::Sender<u64>>)) {
        let Some(index) = self.write(merged.content, merged.bytes).await else { return };
        for done in waiting {
            // A proposer that has given up sends its records again.
            let _ = done.send(index);
        }
    }

    /// The changes that put this node's policies in force.
    fn policy_changes(&self, version: u16) -> Vec<Change> {
        let wanted = self.policies();
        let state = self.replica.state.read();
        let mut changes = Vec::new();
        if Feature::Policy.is_in(version) && *state.policy() != wanted.policy {
            changes.push(Change::Configure(Box::new(wanted.policy.clone())));
        }
        if Feature::DeliveryPolicy.is_in(version) && *state.delivery_policy() != wanted.delivery {
            changes.push(Change::ConfigureDelivery(wanted.delivery));
        }
        if Feature::AccountPolicy.is_in(version) && *state.account_policy() != wanted.accounts {
            changes.push(Change::ConfigureAccounts(wanted.accounts));
        }
        if Feature::BackendPolicy.is_in(version) && *state.backend_policy() != wanted.backend {
            changes.push(Change::ConfigureBackend(wanted.backend));
        }
        changes
    }

    pub(crate) fn policies(&self) -> Arc<Policies> {
        self.policies.lock().clone()
    }

    pub(crate) fn change_policies(&self, change: impl FnOnce(&mut Policies)) {
        change(Arc::make_mut(&mut self.policies.lock()));
    }

    /// Commits one entry as the leader, and returns its index once it is applied.
    pub(super) async fn write(&self, Changes { mut changes, needs_sync }: Changes, bytes: usize) -> Option<u64> {
        let leads = self.current_leader().is_some_and(|leader| leader.vote.node == self.config.node);
        let raft = self.raft().filter(|_| leads && self.has_room() && !self.leadership().is_handing_over())?;
        let _lap = self.writes.start(bytes);
        let version = self.entry_version().await;
        let needs_sync = needs_sync || self.replica.state.read().may_publish_events(&changes);
        changes.splice(..0, self.policy_changes(version));
        let entry = VersionedEntry {
            version,
            leader: self.replica.process,
            time: self.now(),
            limits: self.config.limits,
            changes,
        };
        let encode = move || PreparedEntry::encode(entry, GROUP, bytes).map(Arc::new).map_err(io::Error::other);
        let proposed = if bytes > ENTRY_BYTES { blocking(encode).await } else { encode() }.ok()?;
        self.replica.note_proposed(&proposed);
        // This ends when the entry is applied or overwritten, or when the raft stops.
        let written = raft.client_write_ff(Data { bytes: proposed.1.clone(), needs_sync }).await.ok()?;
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
) -> (SizedChanges, Vec<oneshot::Sender<u64>>) {
    let mut waiting = vec![done];
    while merged.bytes < ENTRY_BYTES
        && let Ok((next, done)) = queue.try_recv()
    {
        merged.append(next);
        waiting.push(done);
    }
    (merged, waiting)
}
