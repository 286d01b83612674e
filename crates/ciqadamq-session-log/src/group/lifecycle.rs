//! Starts and stops the raft, and makes the changes to the store that need it stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::runtime::{Safeguard, blocking, next_tick, random};
use ciqadamq_consensus::tasks::openraft_config;
use ciqadamq_consensus::{Incarnation, Member, Membership, Metrics};
use ciqadamq_core::{Condition, NodeId};
use openraft::{CommittedLeaderId, EntryPayload, LogIdOptionExt, SnapshotPolicy};
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout_at};

use super::machine::Machine;
use super::network::Network;
use super::{DAMAGE, Group, TICK, opening, report_damage};
use crate::Fault;
use crate::store::checkpoint::Image;
use crate::store::{CORRUPT, Cause, DIVERGED, Divergence, Store, set_aside};
use crate::types::{Entry, Lineage, LogId, Raft};

const RETRY_EVERY: Duration = Duration::from_secs(1);
/// openraft's time limit for an append. It is only a last resort, because each append has a limit of its own.
const APPEND_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Keeps the raft stopped.
pub(super) type Stopped<'a> = MutexGuard<'a, ()>;

/// Why a store is replaced by an empty one.
#[derive(Clone)]
pub(super) enum Discard {
    Damaged(String),
    Diverged(Divergence),
    /// The store belongs to another group.
    Foreign,
    /// The group has newer data, and has removed the store or can do without it.
    Outdated,
}

impl Group {
    /// Keeps the raft running, except on a cluster node with a fault.
    pub(super) async fn supervise(self: Arc<Self>) {
        let mut reported = None;
        loop {
            let store = self.store();
            let damage = store.faults.damage();
            if let Some(damage) = damage.as_ref().filter(|_| damage != reported) {
                tracing::error!(%damage, "the session store is damaged");
                self.counters.damage.inc();
                self.health.set(DAMAGE, Condition::Degraded(damage.clone()));
            }
            reported = damage;
            if let Err(error) = self.supervise_once().await {
                drop(self.stop_raft().await);
                store.faults.set(Cause::Raft, Some(Fault::from(&error)));
                sleep(RETRY_EVERY).await;
                store.faults.set(Cause::Raft, None);
            }
        }
    }

    async fn supervise_once(self: &Arc<Self>) -> io::Result<()> {
        if !self.is_active() {
            drop(self.stop_raft().await);
            sleep(TICK).await;
            return Ok(());
        }
        self.replay().await?;
        let control = self.control.lock().await;
        let Some(raft) = self.raft() else {
            if !self.config.is_clustered {
                self.take_over(&control, self.store().identity().lineage, BTreeMap::new(), 0).await?;
            }
            return self.start_raft(&control).await;
        };
        let mut changes = raft.server_metrics();
        // openraft notices a panic of its state machine task only at the next commit.
        if changes.has_changed().is_err() || self.machine.try_lock().is_ok() {
            return Err(io::Error::other("its raft has stopped"));
        }
        drop(control);
        changes.mark_unchanged();
        if must_stop_leading(&raft.metrics().borrow()) {
            drop(self.stop_raft().await);
        }
        if timeout_at(next_tick(TICK), changes.changed()).await.is_ok() {
            self.signals.request_review();
        }
        Ok(())
    }

    /// Whether this node takes part in the group.
    pub(super) fn is_active(&self) -> bool {
        let is_sound = || {
            let faults = &self.store().faults;
            self.excluding_fault().is_none() && faults.divergence.get().is_none() && !faults.is_renounced.load(SeqCst)
        };
        !self.is_closed.load(SeqCst) && (!self.config.is_clustered || is_sound())
    }

    pub(super) async fn start_raft(self: &Arc<Self>, _: &Stopped<'_>) -> io::Result<()> {
        if !self.is_active() {
            return Ok(());
        }
        // The monitor triggers heartbeats, so their interval acts only as a time limit.
        let config = openraft::Config {
            enable_tick: false,
            heartbeat_interval: APPEND_TIMEOUT_MAX.as_millis() as u64,
            max_payload_entries: 4096,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            ..openraft_config("sessions")
        };
        let (store, _running) = (self.store(), self.machine.clone().lock_owned().await);
        let announced = store.checkpoint.lock().clone();
        let machine = Machine { replica: self.replica.clone(), store: store.clone(), announced, _running };
        let network = Network(Arc::downgrade(self));
        let raft =
            Raft::new(self.config.node, Arc::new(config), network, store, machine).await.map_err(io::Error::other)?;
        // The metrics are empty until the raft has handled a request.
        raft.is_initialized().await.map_err(io::Error::other)?;
        *self.raft.write() = Some(raft);
        self.signals.request_review();
        Ok(())
    }

    /// The supervisor starts the raft again when the guard is dropped.
    pub(super) async fn stop_raft(&self) -> Stopped<'_> {
        let control = self.control.lock().await;
        let raft = self.raft.write().take();
        if let Some(raft) = raft
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(%error, "the raft of the sessions did not stop cleanly");
        }
        drop(self.machine.lock().await);
        control
    }

    /// Makes this node the only voter without asking a quorum, in a term above `term`. An empty store founds a group.
    ///
    /// `expected` is the lineage on which the caller based this decision.
    pub(super) async fn take_over(
        &self,
        _: &Stopped<'_>,
        expected: Option<Lineage>,
        mut learners: BTreeMap<NodeId, Member>,
        term: u64,
    ) -> io::Result<()> {
        let (store, node) = (self.store(), self.config.node);
        blocking(move || {
            let lineage = expected.or(Some(Lineage(random())));
            if expected.is_none() {
                store.change_identity(|identity| identity.lineage = identity.lineage.or(lineage))?;
            }
            if store.identity().lineage != lineage {
                return Err(io::Error::other("another node has formed the group"));
            }
            learners.insert(node, member(store.identity().incarnation));
            let members = Membership::new(vec![BTreeSet::from([node])], learners);
            let leader = CommittedLeaderId::new(term.max(store.vote().term) + 1, node);
            let log_id = LogId::new(leader, store.entries.lock().last().next_index());
            store.write(vec![Entry { log_id, payload: EntryPayload::Membership(members) }])
        })
        .await
    }

    /// Stops taking part, and gives the store a new incarnation, so that the leader removes the old one. The data stays.
    pub(super) async fn renounce(&self) -> io::Result<()> {
        let _stopped = self.stop_raft().await;
        let store = self.store();
        blocking(move || {
            store.change_identity(|identity| identity.incarnation = Incarnation(random()))?;
            store.faults.is_renounced.store(true, SeqCst);
            Ok(())
        })
        .await
    }

    /// Replaces the store by an empty one with a new incarnation, which the leader then adds as a learner.
    pub(super) async fn discard(self: &Arc<Self>, reason: Discard) {
        let (mut incoming, _checkpointing) = (self.incoming.lock().await, self.checkpointing.lock().await);
        let _stopped = self.stop_raft().await;
        *incoming = None;
        self.replica.is_muted.store(true, SeqCst);
        self.replica.lease.exclude();
        self.repeat(move |group| group.move_store(&reason)).await;
        self.repeat(|group| {
            let (store, image) = Store::open(&group.config, opening(&group.config))?;
            *group.store.write() = store;
            group.replica.install(image);
            let mut contacts = group.contacts.lock();
            contacts.leadership.forget_comparisons(|_| true);
            contacts.leadership.forget_conflicts();
            contacts.digests_ahead.clear();
            Ok(())
        })
        .await;
    }

    fn move_store(&self, reason: &Discard) -> io::Result<()> {
        let store = self.store();
        let label = match reason {
            Discard::Damaged(_) => CORRUPT,
            Discard::Diverged(_) => DIVERGED,
            Discard::Foreign | Discard::Outdated => "replaced",
        };
        if matches!(reason, Discard::Diverged(_)) {
            self.rewinds.note()?;
        }
        let moved = store.disk.as_ref().map(|disk| {
            disk.close();
            set_aside(&disk.path, label)
        });
        let path = moved.transpose()?;
        if let Discard::Diverged(divergence) = reason {
            self.report_divergence(&store, *divergence, path.as_deref());
        }
        let Some(path) = path else { return Ok(()) };
        match reason {
            Discard::Diverged(_) => {}
            Discard::Damaged(reason) => report_damage(&self.health, &path, reason),
            Discard::Foreign => tracing::warn!(?path, "the session store belongs to another cluster and was set aside"),
            Discard::Outdated => {
                if let Err(error) = std::fs::remove_dir_all(&path) {
                    tracing::warn!(?path, %error, "an outdated session store could not be deleted");
                }
                // This closes the deleted payload files, whose space the new store may need.
                self.replica.install(Image::default());
            }
        }
        Ok(())
    }

    /// Repeats blocking work until it succeeds or the log is closed, and reports a fault meanwhile.
    pub(super) async fn repeat(self: &Arc<Self>, work: impl Fn(&Self) -> io::Result<()> + Clone + Send + 'static) {
        while !self.is_closed.load(SeqCst) {
            let (group, work) = (self.clone(), work.clone());
            let result = blocking(move || work(&group)).await;
            self.store().faults.record(Cause::Raft, &result);
            if result.is_ok() {
                return;
            }
            sleep(RETRY_EVERY).await;
        }
    }
}

/// Whether openraft goes on leading although it should not. A restart makes it a follower.
fn must_stop_leading(metrics: &Metrics) -> bool {
    let members = &metrics.membership_config;
    // Only openraft's timer makes a removed leader step down.
    let is_removed = members.membership().get_node(&metrics.id).is_none() && *members.log_id() <= metrics.last_applied;
    // A node that wins one campaign while it collects votes for the next learns of its own later vote from a voter.
    // openraft adopts that vote and stays the leader of the earlier term, which can commit nothing.
    let is_stale = !metrics.vote.is_committed() && Safeguard::StaleLeaderRestart.is_on();
    metrics.replication.is_some() && (is_removed || is_stale)
}

/// A member without a URL, because the user directory keeps the addresses.
pub(super) fn member(incarnation: Incarnation) -> Member {
    Member { url: String::new(), incarnation }
}
