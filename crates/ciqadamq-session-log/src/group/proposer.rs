//! A node's side of proposals: it polls the driver for batches, and sends them to the leader.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::tasks::Host as _;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::flight::{Flight, Progress};
use super::sequencer::Queue;
use super::window::BATCH_BYTES_MAX;
use super::{Group, Leader, TICK};
use crate::lease::LEASE;
use crate::pacing::{Load, Pacing, STEP};
use crate::protocol::MemberCall;
use crate::types::{Vote, transfer_time};
use crate::{Changes, Driver};

/// The pause after the first failure under one leader. It doubles with each further one, up to a [`TICK`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);

impl Group {
    /// Sends the driver's records to the leader, and the watchdog's canaries.
    pub(super) async fn propose(self: Arc<Self>, queue: Queue) {
        let mut pacing = Pacing::new(Instant::now(), self.config.is_clustered);
        loop {
            self.wait_for_leader(|_| true).await;
            let Some(leader) = *self.leader.borrow() else { continue };

            tokio::select! {
                biased;
                () = self.wait_for_leader(|current| current != leader) => {}
                () = self.propose_with_retries(leader, &queue, &mut pacing) => {}
            }
            self.replica.driver().inspect(|driver| driver.retry());
        }
    }

    async fn propose_with_retries(&self, leader: Leader, queue: &Queue, pacing: &mut Pacing) {
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            self.replica.poll.notify_one();
            self.propose_through(leader, queue, pacing).await;
            // The leader may have stopped or stepped down.
            self.leadership().hurry_probes();
            self.signals.request_review();
            sleep(pause).await;
            pause = TICK.min(2 * pause);
            self.replica.driver().inspect(|driver| driver.retry());
            self.wait_for_leader(|current| current == leader).await;
        }
    }

    /// Keeps as many batches in flight as the window allows. Returns when one of them has failed.
    async fn propose_through(&self, leader: Leader, queue: &Queue, pacing: &mut Pacing) -> Option<()> {
        let mut flight = Flight::new(self, leader, queue);
        loop {
            let start = flight.next_start();
            let has_room = flight.room().is_some();
            let turn = async move {
                if let Some(start) = start {
                    sleep_until(start).await;
                }
                self.replica.poll.notified().await;
            };
            tokio::select! {
                biased;
                progress = flight.next() => match progress? {
                    Progress::Committed => self.note_commit(flight.oldest_uncommitted()),
                    Progress::Applied => pacing.committed(Instant::now()),
                },
                () = turn, if has_room => {
                    let is_followed = *self.leader.borrow() == Some(leader);
                    let Some(bytes_max) = flight.room().filter(|_| is_followed) else { continue };
                    let pacing = (!flight.overlaps()).then_some(&mut *pacing);
                    let batch = self.next_batch(leader, bytes_max, pacing).await;
                    if self.note_proposal(&batch, flight.is_empty()) {
                        flight.send(batch)?;
                        // The driver may have more than one batch.
                        self.replica.poll.notify_one();
                    }
                }
            }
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
    async fn next_batch(&self, leader: Leader, bytes_max: usize, pacing: Option<&mut Pacing>) -> Changes {
        let Some(driver) = self.replica.driver().filter(|_| self.current_leader() == Some(leader)) else {
            return Changes::default();
        };
        // This poll gets the changes that have asked to skip the pause so far.
        let is_urgent = self.replica.skip_pause.notified().now_or_never().is_some();
        let mut batch = driver.poll_changes(&self.replica.state.read(), bytes_max);
        batch.is_urgent |= is_urgent;
        if let Some(pacing) = pacing
            && !batch.is_empty()
        {
            self.gather(&*driver, &mut batch, pacing).await;
        }
        batch
    }

    /// Starts the watchdog's wait. Returns `false` for an empty batch that is not needed as a canary.
    fn note_proposal(&self, batch: &Changes, is_first: bool) -> bool {
        let allowance = (!batch.is_empty()).then(|| transfer_time(batch.bytes));
        let mut contacts = self.contacts.lock();
        let is_needed = allowance.is_some() || (is_first && contacts.watchdog.needs_canary());
        if is_needed {
            let now = contacts.leadership.now();
            contacts.watchdog.proposed(now, allowance);
        }
        is_needed
    }

    /// Ends the watchdog's wait, and starts one for the next batch in flight, which has this size.
    fn note_commit(&self, next_bytes: Option<usize>) {
        let mut contacts = self.contacts.lock();
        let now = contacts.leadership.now();
        contacts.watchdog.committed(now);
        if let Some(bytes) = next_bytes {
            contacts.watchdog.proposed(now, Some(transfer_time(bytes)));
        }
    }

    /// Pauses for as long as `pacing` says, and adds the proposals that arrive meanwhile.
    async fn gather(&self, driver: &dyn Driver, batch: &mut Changes, pacing: &mut Pacing) {
        let mut load = Load { is_urgent: batch.bytes >= BATCH_BYTES_MAX / 2, ..Load::default() };
        load.add_changes(batch);
        let mut next = pacing.begin(Instant::now(), load);
        while let Some(pause) = next {
            let is_cut_short = timeout(STEP, self.replica.skip_pause.notified()).await.is_ok();
            let more = driver.poll_changes(&self.replica.state.read(), BATCH_BYTES_MAX / 2);
            load.add_changes(&more);
            batch.append(more);
            load.is_urgent |= is_cut_short || batch.bytes >= BATCH_BYTES_MAX / 2;
            next = pacing.after_step(Instant::now(), pause, load);
        }
    }

    /// The leader, once this node has applied an entry of its term. Until then the replica may be from another history,
    /// and a leader may not know the log time or the cluster version.
    pub(super) fn current_leader(&self) -> Option<Leader> {
        let leader = (*self.leader.borrow())?;
        (Vote::from(self.replica.lease.applied()?.leader_id) >= leader.vote).then_some(leader)
    }
}
