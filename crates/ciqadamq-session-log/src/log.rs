//! The public interface.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_consensus::RaftGauges;
use ciqadamq_core::{ClusterPart, ClusterVersion, Health, MembersError, NodeId, RaftView};
use ciqadamq_session_state::{ClusterSettings, Estimate, Limits, Millis, PayloadId, Process, SessionId, State};
use parking_lot::{Mutex, RwLockReadGuard};
use prometheus::Registry;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::copies::{CLUSTER_WAIT_MAX, WAIT_MAX};
use crate::group::Group;
use crate::group::flush::Level;
use crate::rewinds::Rewind;
use crate::stops::LongStop;
use crate::{Availability, ClusterDeps, Driver, Durability, Fault, LogConfig, OpenError, Payload};

/// The time limit of [`SessionLog::settled`]. It is longer than it takes to detect the loss of the quorum.
const SETTLE_WITHIN: Duration = Duration::from_secs(7);
const FOLLOWS_USERS: &str = "the members of the session log follow those of the user directory";

/// Figures for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The size of all files, measured twice a second.
    pub disk_bytes: u64,
    /// Entries that this process has applied.
    pub commits: u64,
    /// Checkpoints that this process has taken.
    pub checkpoints: u64,
}

/// One node's part of the raft group `sessions`.
pub struct SessionLog {
    pub(crate) group: Arc<Group>,
    tasks: Mutex<JoinSet<()>>,
}

impl SessionLog {
    /// Locks the directory, and loads the checkpoint and the log. Large payload files are verified later, in the
    /// background. Blocks for the disk.
    ///
    /// In a cluster, a store with a damaged log or checkpoint is renamed to `NAME.corrupt-TIME`, reported as
    /// `session-store-damage` and replaced by an empty one. On a single node it is an error; see [`crate::inspect`].
    pub fn open(config: LogConfig, health: Arc<Health>) -> Result<Arc<Self>, OpenError> {
        if config.checkpoint_bytes < 65_536 {
            return Err(OpenError::Config("checkpoint_bytes must be at least 65536"));
        }
        if config.flush_every.is_zero() {
            return Err(OpenError::Config("flush_every is 0; use durability fsync"));
        }
        let group = Group::open(config.clone(), health).map_err(|error| OpenError::new(&config.path, error))?;
        Ok(Arc::new(Self { group: Arc::new(group), tasks: Mutex::default() }))
    }

    /// Offers the service `sessions` and starts the tasks. The driver then gets the entries after the checkpoint.
    ///
    /// Without a cluster, this node becomes the log's only member. Start the user directory first: it refuses to run
    /// alone while it has other members.
    pub async fn start(
        self: &Arc<Self>,
        driver: Arc<dyn Driver>,
        cluster: Option<ClusterDeps>,
    ) -> Result<(), OpenError> {
        let (config, mut tasks) = (self.config(), self.tasks.lock());
        if cluster.is_some() != config.is_clustered {
            return Err(OpenError::Config("is_clustered does not match the arguments of start"));
        }
        if !tasks.is_empty() || self.group.is_closed.load(SeqCst) {
            return Err(OpenError::Config("it can be started only once"));
        }
        if config.is_clustered && config.durability == Durability::Interval {
            tracing::info!("a cluster syncs the session log at every commit, also with durability = \"interval\"");
        }
        *tasks = self.group.start(driver, cluster);
        Ok(())
    }

    /// Waits until this node is a voter, has caught up, has applied its `Join` and holds a lease. The wait has no limit;
    /// the health condition `sessions` names the obstacle.
    pub async fn joined(&self) {
        // The wait cannot fail, because `self` owns the sender.
        drop(self.group.problem.subscribe().wait_for(Option::is_none).await);
    }

    /// Lets this node write `Record::Expire` when it leads. Call it again when the driver is no longer busy.
    pub fn enable_expiry(&self) {
        self.group.is_expiry_enabled.store(true, SeqCst);
        self.group.duties.notify_one();
    }

    /// Whether this node is the leader, as far as it knows.
    pub fn leads(&self) -> bool {
        self.group.leader.borrow().is_some_and(|leader| leader.vote.node == self.config().node)
    }

    /// This run of this node.
    pub fn process(&self) -> Process {
        self.group.replica.process
    }

    /// The settings.
    pub fn config(&self) -> &LogConfig {
        &self.group.config
    }

    /// The settings that this node writes into the log while it leads. The state has those in force, which are the
    /// leader's.
    pub fn settings(&self) -> Arc<ClusterSettings> {
        self.group.settings()
    }

    /// Changes those settings. A leader puts the change in force with its next entry.
    pub fn change_settings(&self, change: impl FnOnce(&mut ClusterSettings)) {
        self.group.change_settings(change);
    }

    /// The user directory's voters, or only this node if there are none.
    pub fn members(&self) -> Vec<NodeId> {
        let voters = self.group.directory_voters();
        if voters.is_empty() { vec![self.config().node] } else { voters.into_iter().collect() }
    }

    /// The replica. No entry is applied while the guard is held, and a thread must not take it twice.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.group.replica.state.read()
    }

    /// See [`ciqadamq_session_state::Estimator::estimate`]. Does not lock the state.
    pub fn estimate(&self, topic: &str) -> Option<Estimate> {
        self.group.replica.estimator.read().estimate(topic)
    }

    /// [`State::version`]. Takes no lock.
    pub fn version(&self) -> u16 {
        self.group.replica.version()
    }

    /// The bytes of [`State::charged`]. Takes no lock.
    pub fn stored_bytes(&self) -> u64 {
        self.group.replica.stored_bytes.load(SeqCst)
    }

    /// The limits in force in a state of this log. They can differ from the configured ones.
    pub fn limits_in(&self, state: &State) -> Limits {
        state.limits().unwrap_or(self.config().limits)
    }

    /// [`State::is_full`] under the limits in force. Takes no lock.
    pub fn is_full(&self) -> bool {
        self.group.replica.is_full()
    }

    /// Content that the state refers to. Does not lock the state.
    pub fn payload(&self, id: PayloadId) -> Option<Payload> {
        self.group.replica.payloads.read().get(id)
    }

    /// Whether the settings in force turn idempotency keys on. This does not lock the state.
    #[inline]
    pub fn has_idempotency_keys(&self) -> bool {
        self.group.replica.has_idempotency_keys.load(SeqCst)
    }

    /// Rises whenever a snapshot replaces the state. A [`PayloadId`] may then name other content.
    pub fn generation(&self) -> u64 {
        self.group.replica.generation.load(SeqCst)
    }

    /// The log time: Unix time in milliseconds that no single wall clock can change. Use it for all expiry.
    pub fn now(&self) -> Millis {
        self.group.now()
    }

    /// The time since 1970, to compare with a time that another system has written, such as the expiry of a token.
    ///
    /// It is this node's wall clock, unless the other nodes show that clock to be wrong. Unlike [`Self::now`], it can go back.
    pub fn calendar_time(&self) -> Duration {
        Duration::from_millis(self.group.clock.calendar().try_into().unwrap_or(0))
    }

    /// How far this node's wall clock is ahead of [`Self::now`], in milliseconds.
    pub fn clock_skew(&self) -> Millis {
        self.group.clock.skew()
    }

    /// Whether a member's `version_max` or release keeps the cluster below this version. A silent member does not count.
    pub fn is_held_below(&self, version: u16) -> bool {
        self.group.is_held_below(version)
    }

    /// Whether no other node has the payloads, so that a message whose payload cannot be read is dropped.
    pub fn has_only_copy(&self) -> bool {
        self.group.has_only_copy()
    }

    /// Counts and logs that a node has named a session with another identity than it has here.
    pub fn report_mismatch(&self, node: NodeId) {
        self.group.replica.report_mismatch(node);
    }

    /// Asks for a call to [`Driver::poll_changes`].
    pub fn wake(&self) {
        self.group.replica.poll.notify_one();
    }

    /// Keeps the driver's present changes from waiting for more to share their commit. Call it after [`Self::wake`].
    pub fn skip_pause(&self) {
        self.group.replica.skip_pause.notify_one();
    }

    /// [`State::applied`], updated after the driver was told.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.group.replica.applied.subscribe()
    }

    /// Reports the room below the memory limit, and whether it is short. Entries then wait for a checkpoint or
    /// a snapshot during which that room has shrunk by a quarter, because each would copy the sessions that it changes.
    /// They wait up to 10 s, and up to 3 s in a cluster.
    pub fn note_free_memory(&self, free_bytes: u64, is_short: bool) {
        let wait_max = if self.group.cluster.get().is_some() { CLUSTER_WAIT_MAX } else { WAIT_MAX };
        self.group.replica.copies.note_free_memory(free_bytes, is_short.then_some(wait_max));
    }

    /// Waits while too many payloads are in memory because they are not flushed yet, and starts their flush. Call it before
    /// proposing a large message. Returns `false` if there is still no room after `limit`.
    pub async fn wait_for_flush(&self, limit: Duration) -> bool {
        self.group.wait_for_flush(Level::LargeMessages, limit).await
    }

    /// Whether this node can serve clients now. Takes no lock. A single node is `Leased` until it is closed.
    pub fn availability(&self) -> Availability {
        self.group.availability()
    }

    /// Waits while the availability is `Waiting`, for at most 7 s. A node that is still catching up then returns `Waiting`.
    pub async fn settled(&self) -> Availability {
        let settled = async {
            loop {
                let changed = self.group.replica.lease.changed.notified();
                match self.availability() {
                    Availability::Waiting => changed.await,
                    settled => return settled,
                }
            }
        };
        tokio::time::timeout(SETTLE_WITHIN, settled).await.unwrap_or(Availability::Waiting)
    }

    /// The other nodes that lack an entry which this node had applied `lag_max` before it asked them. A silent node is not
    /// listed. `lag_max` must be below the length of a lease.
    pub fn lagging_nodes(&self, lag_max: Duration) -> Vec<NodeId> {
        self.group.lagging_nodes(lag_max)
    }

    /// Waits until every node has applied this index or lost its lease: at most 1.55 s after this node has applied it.
    pub async fn applied_everywhere(&self, index: u64) {
        self.group.applied_everywhere(index).await;
    }

    /// The index for [`Self::applied_everywhere`] after which every node routes a session's messages as this replica does.
    /// `None` if the session's subscriptions and its last takeover are too old to need that wait.
    pub fn recent_reroute(&self, session: SessionId) -> Option<u64> {
        self.group.replica.reroutes.lock().recent(session, Instant::now())
    }

    /// Why new messages must be refused, if they must. Does not lock the state.
    pub fn fault(&self) -> Option<Fault> {
        self.group.refusing_fault()
    }

    /// `false` while a single node cannot write, so that a restart would undo the entries that it applies.
    pub fn is_durable(&self) -> bool {
        self.group.store().is_durable(u64::MAX)
    }

    /// Figures for metrics.
    pub fn status(&self) -> LogStatus {
        LogStatus {
            disk_bytes: self.group.store().disk_bytes.load(Relaxed),
            commits: self.group.replica.commits.load(Relaxed),
            checkpoints: self.group.replica.checkpoints.load(Relaxed),
        }
    }

    /// Registers `ciqadamq_sessions_raft_*` and the metrics that show a faulty node.
    pub fn register_metrics(self: &Arc<Self>, registry: &Registry) -> prometheus::Result<()> {
        crate::metrics::register(&self.group, registry)?;
        registry.register(Box::new(RaftGauges::new("sessions", self.clone())?))
    }

    /// `Some` if the log may have lost entries that this node had applied, as after a salvage, a divergence or a
    /// stop that exceeds [`LogConfig::long_stop`].
    ///
    /// It stays so across restarts, until the driver has dealt with it and calls [`Self::forget_rewind`].
    pub fn rewind(&self) -> Option<Rewind> {
        self.group.rewinds.pending()
    }

    /// See [`Self::rewind`].
    pub async fn forget_rewind(&self, rewind: Rewind) {
        let rewinds = self.group.rewinds.clone();
        if let Err(error) = ciqadamq_consensus::runtime::blocking(move || rewinds.forget(rewind)).await {
            tracing::warn!(%error, "the mark of a rewound session log stays, so the next start renews the epochs again");
        }
    }

    /// The last stop of the whole site that has caused a [`Self::rewind`], once the driver has dealt with that.
    pub fn long_stop(&self) -> Option<LongStop> {
        self.group.stops.standing().long_stop()
    }

    /// Prepares a stop: this node no longer stands for election, and hands over the leadership if it leads. Takes at
    /// most 5 s.
    pub async fn hand_over(&self) {
        ciqadamq_consensus::tasks::retire(&*self.group).await;
    }

    /// Stops the tasks, syncs the log, unlocks the directory and drops the driver. Pending proposals are not waited for.
    pub async fn close(&self) {
        if self.stop_tasks().await {
            self.group.close().await;
        }
    }

    /// Like [`Self::close`], but gives up this node's lease, so that [`Self::applied_everywhere`] on the other nodes does
    /// not wait for its end. The node must serve no client any more. This takes at most 3 s longer.
    pub async fn leave(&self) {
        if !self.stop_tasks().await {
            return;
        }
        if self.config().is_clustered && self.group.mark_self_down().await.is_none() {
            tracing::info!("no other node has confirmed that this one leaves; its lease ends by itself");
        }
        self.group.close().await;
    }

    /// Returns `false` if the log was closed before.
    async fn stop_tasks(&self) -> bool {
        if self.group.is_closed.swap(true, SeqCst) {
            return false;
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.group.replica.driver().inspect(|driver| driver.closed());
        self.group.replica.lease.changed.notify_waiters();
        true
    }
}

#[async_trait]
impl ClusterPart for SessionLog {
    fn raft(&self) -> RaftView {
        let group = &self.group;
        let (applied, problem) = (*group.replica.applied.borrow(), group.problem.borrow().clone());
        let peers = group.cluster.get().map(|cluster| &*cluster.peers);
        let view = ciqadamq_consensus::view(group.metrics().as_ref(), peers, Some(applied), problem);
        // openraft names a dead leader until the next election.
        RaftView { leader: group.leader.borrow().map(|leader| leader.vote.node), ..view }
    }

    fn log_bytes(&self) -> Option<u64> {
        Some(self.status().disk_bytes)
    }

    fn cluster_version(&self) -> Option<ClusterVersion> {
        Some(ClusterVersion::new(self.group.replica.version(), self.group.upgrade_obstacles()))
    }

    async fn add_member(&self, _: NodeId, _: &str) -> Result<(), MembersError> {
        Err(MembersError::Refused(FOLLOWS_USERS.into()))
    }

    async fn remove_member(&self, _: NodeId) -> Result<(), MembersError> {
        Err(MembersError::Refused(FOLLOWS_USERS.into()))
    }
}
