//! Opens, checks and supervises this node's raft, and restarts it after a failure such as a full disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ciqadamq_consensus::leadership::{self, Leadership};
use ciqadamq_consensus::runtime::{sleep_to_tick, spawn};
use ciqadamq_consensus::tasks::{Signals, openraft_config};
use ciqadamq_core::{ClusterIdentity, Condition, Health, NodeId, Peers, UserDirectory, watched};
use openraft::{
    CommittedLeaderId, EntryPayload, LogId, Membership, ServerState, SnapshotPolicy, StoredMembership, Vote,
};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::directory::StartError;
use super::error::{LogError, MachineError, NotRunning};
use super::events::Events;
use super::host::Heard;
use super::log::{Extent, LogStore};
use super::machine::{Machine, Progress};
use super::network::{Lines, Network};
use super::not_ready::NotReady;
use super::probes::Probes;
use super::proposed::Proposed;
use super::rewound::Followers;
use super::rounds::Rounds;
use super::standing::Standing;
use super::types::{Applied, Entry, Incarnation, Member, Metrics, Raft, Reign};
use super::visibility::ReadBarrier;
use super::{comparison, recovery, repair};
use crate::disk::LowSpace;
use crate::{OpenError, UserStore};

/// The log's directory. It is inside that of the users, because the two are valid only together.
const LOG_DIRECTORY: &str = "raft";
/// Entries after which a snapshot is made.
const SNAPSHOT_EVERY: u64 = 5000;
/// The most entries in one call. Together with the batch limit, this keeps the call below its size limit.
const PAYLOAD_ENTRIES: u64 = 32;
pub(super) const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;
/// Time to send a piece of a snapshot, and to install it after the last.
pub(super) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay before a failed raft is restarted.
const RESTART_EVERY: Duration = Duration::from_secs(1);
/// The interval of the heartbeat that detects a pause of this process.
const PULSE: Duration = Duration::from_millis(100);
/// After a pause of this length, the others may have acknowledged a change without this process.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(1);
/// The name of the readiness condition.
const CONDITION: &str = "users";

/// The heartbeat interval and the timeouts of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The interval between the leader's heartbeats, and the time that a member has to respond to one.
    pub heartbeat: Duration,
    /// A write counts as slow after the first duration. A member replaces a leader that is silent for the second.
    pub election: (Duration, Duration),
}

impl Default for Timing {
    /// A leader that dies is replaced within about two seconds; one that is slow for a second is not.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election: (Duration::from_millis(600), Duration::from_millis(1200)),
        }
    }
}

impl Timing {
    /// How often a wait for an entry checks whether this node still serves.
    pub(crate) fn tick(&self) -> Duration {
        self.heartbeat / 5
    }

    fn leadership(&self) -> leadership::Timing {
        leadership::Timing { probe: self.heartbeat, silence: self.election.1, slow: self.election.0 }
    }
}

/// This node's raft configuration.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// This node's id; 0 outside a cluster.
    pub node: NodeId,
    /// The API address of each configured node, including this one. Empty outside a cluster.
    pub nodes: BTreeMap<NodeId, String>,
    /// The node that forms the cluster at the first start.
    pub founder: NodeId,
    /// Heartbeats and timeouts.
    pub timing: Timing,
    /// The number of entries between snapshots. After a snapshot, the log keeps a fifth of that number. An entry holds
    /// up to 256 changes.
    pub snapshot_every: u64,
    /// How long a deleted user or a replaced record may stay in this node's files. With zero, it stays until sled reuses
    /// its space.
    pub erase_within: Duration,
}

impl RaftConfig {
    /// The configuration of a single node.
    pub fn alone(node: NodeId) -> Self {
        Self {
            node,
            nodes: BTreeMap::new(),
            founder: node,
            timing: Timing::default(),
            snapshot_every: SNAPSHOT_EVERY,
            erase_within: Duration::ZERO,
        }
    }

    /// The configuration of a cluster node. `nodes` includes this node, and `founder` forms the cluster.
    pub fn clustered(node: NodeId, nodes: BTreeMap<NodeId, String>, founder: NodeId) -> Self {
        Self { nodes, founder, ..Self::alone(node) }
    }

    pub(crate) fn is_clustered(&self) -> bool {
        !self.nodes.is_empty()
    }
}

/// A running raft and its log.
struct Running {
    raft: Raft,
    log: LogStore,
}

/// The raft of this node.
pub(crate) struct Node {
    pub(crate) config: RaftConfig,
    pub(crate) store: Arc<UserStore>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) network: Network,
    pub(crate) identity: Arc<ClusterIdentity>,
    health: Arc<Health>,
    path: PathBuf,
    running: RwLock<Option<Running>>,
    problem: RwLock<Option<Arc<NotRunning>>>,
    caught_up: AtomicBool,
    pub(crate) read_barrier: ReadBarrier,
    pub(crate) read_rounds: Rounds<Result<(), NotReady>>,
    /// Why this node may have missed a change since it caught up.
    missed: parking_lot::Mutex<Option<NotReady>>,
    /// When this process was last seen running, in milliseconds since `begun`.
    pulse: AtomicU64,
    begun: Instant,
    /// Held during a membership change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) proposed: parking_lot::Mutex<Proposed>,
    pub(crate) probes: Probes,
    pub(crate) leadership: Arc<parking_lot::Mutex<Leadership<()>>>,
    pub(crate) signals: Signals,
    pub(crate) heard: parking_lot::Mutex<Option<Heard>>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) standing: Arc<Standing>,
    /// Signals that [`Self::diverge`] has set its mark.
    pub(crate) diverged: Notify,
    /// The store has been copied since it diverged.
    pub(crate) has_kept_copy: AtomicBool,
    pub(crate) events: Events,
    /// The leader has said that this node is no member. Its own log never gets the entry that removes it.
    pub(crate) is_removed: AtomicBool,
    watch: RwLock<Option<JoinHandle<()>>>,
}

impl Node {
    /// Opens the log and starts the raft. Blocks for the disk.
    pub(crate) async fn start(
        config: RaftConfig,
        store: Arc<UserStore>,
        peers: Arc<dyn Peers>,
        identity: Arc<ClusterIdentity>,
        health: Arc<Health>,
    ) -> Result<Arc<Self>, StartError> {
        let path = store.config().path.join(LOG_DIRECTORY);
        let corrupt = |error: MachineError| OpenError::corrupt(&store.config().path, error);
        let progress = Progress::new(store.clone()).map_err(corrupt)?;
        let standing = Arc::new(Standing::open(&path));
        let members = progress.state().map_err(corrupt)?.membership;
        let has_peers = members.nodes().count() > 1 && members.voter_ids().any(|id| id != config.node);
        if !has_peers {
            // Without peers, there is no other history to rejoin.
            standing.change(|marks| marks.is_diverged = false);
        }
        let log = LogStore::open(&path, &progress, has_peers.then_some(&*standing))?;
        let marks = standing.marks();
        let network = Network { peers, me: (config.node, log.incarnation()) };
        let reign = log.vote().map(|vote| Reign::by(&vote));
        health.set(CONDITION, Condition::Unmet("not caught up yet".into()));
        let leadership = Leadership::new(config.timing.leadership());
        let node = Arc::new(Self {
            config,
            store,
            progress,
            network,
            identity,
            health,
            path,
            running: RwLock::new(None),
            problem: RwLock::new(None),
            caught_up: AtomicBool::new(false),
            read_barrier: ReadBarrier::default(),
            read_rounds: Rounds::new(),
            missed: parking_lot::Mutex::default(),
            pulse: AtomicU64::new(0),
            begun: Instant::now(),
            changing: tokio::sync::Mutex::default(),
            proposed: parking_lot::Mutex::new(Proposed::since(reign)),
            probes: Probes::new(log.extent().writes),
            leadership: Arc::new(leadership.into()),
            signals: Signals::default(),
            heard: parking_lot::Mutex::default(),
            followers: Arc::default(),
            standing,
            diverged: Notify::new(),
            // The revision is noted after the copy.
            has_kept_copy: AtomicBool::new(marks.is_diverged && marks.discarded_until.0 > 0),
            events: Events::default(),
            is_removed: AtomicBool::new(false),
            watch: RwLock::new(None),
        });
        node.prepare(&log).await?;
        if has_peers && !marks.is_diverged {
            recovery::check_log(&node, &log).map_err(StartError::raft)?;
        }
        let watch = if marks.is_diverged || log.begins_after_applied() {
            let repairing = NotRunning::Repairing { failures: Vec::new() };
            node.set_problem(if marks.is_diverged { NotRunning::Diverged } else { repairing });
            drop(log);
            let node = node.clone();
            spawn(watched("the user log's raft", async move {
                node.restart().await;
                node.watch().await;
            }))
        } else {
            node.run(log).await.map_err(StartError::raft)?;
            spawn(watched("the user log's raft", node.clone().watch()))
        };
        *node.watch.write() = Some(watch);
        Ok(node)
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.node
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.network.me.1
    }

    /// The raft, or why there is none now.
    pub(crate) fn raft(&self) -> Result<Raft, Arc<NotRunning>> {
        let problem_or = |default| self.problem.read().clone().unwrap_or_else(|| Arc::new(default));
        if self.standing.marks().is_diverged {
            return Err(problem_or(NotRunning::Diverged));
        }
        match &*self.running.read() {
            Some(running) => Ok(running.raft.clone()),
            None => Err(problem_or(NotRunning::Closed)),
        }
    }

    pub(crate) fn metrics(&self) -> Option<Metrics> {
        self.running.read().as_ref().map(|running| running.raft.metrics().borrow().clone())
    }

    /// The log, while the raft runs. A restart of the raft waits for it to be dropped.
    pub(crate) fn log(&self) -> Option<LogStore> {
        self.running.read().as_ref().map(|running| running.log.clone())
    }

    pub(crate) fn extent(&self) -> Option<Extent> {
        self.running.read().as_ref().map(|running| running.log.extent())
    }

    /// All members, as far as this node knows.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, Member> {
        let running = self.running.read();
        let Some(running) = &*running else { return BTreeMap::new() };
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow();
        metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// All members but this node.
    pub(crate) fn other_members(&self) -> BTreeMap<NodeId, Member> {
        let mut members = self.members();
        members.remove(&self.id());
        members
    }

    pub(crate) fn member(&self, id: NodeId) -> Option<Member> {
        self.members().remove(&id)
    }

    /// Why the users here take no changes, if they do not.
    pub(crate) fn store_problem(&self) -> Option<String> {
        self.store.status().read_only
    }

    /// Why the raft does not run, as a text for the operator.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.read().as_ref().map(ToString::to_string)
    }

    fn set_problem(&self, problem: NotRunning) {
        *self.problem.write() = Some(Arc::new(problem));
    }

    /// Why nothing may be added to the log here.
    pub(crate) fn space_problem(&self) -> Option<LowSpace> {
        self.running.read().as_ref().and_then(|running| running.log.space_problem())
    }

    /// Whether this node may serve logins: it has applied all changes from before its start, and cannot have missed one
    /// since.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Acquire) && (!self.config.is_clustered() || self.paused_for() < LONG_PAUSE)
    }

    /// Records that this node may have missed a change. It refuses logins until it has caught up again.
    pub(crate) fn miss(&self, reason: NotReady) {
        if !self.config.is_clustered() {
            return;
        }
        *self.missed.lock() = Some(reason.clone());
        if self.caught_up.load(Ordering::Acquire) {
            self.set_caught_up(Err(reason));
        }
    }

    /// Returns and clears the reason that [`Self::miss`] has recorded.
    pub(crate) fn take_missed(&self) -> Option<NotReady> {
        self.missed.lock().take()
    }

    fn paused_for(&self) -> Duration {
        self.begun.elapsed().saturating_sub(Duration::from_millis(self.pulse.load(Ordering::Acquire)))
    }

    /// Notes that this process runs, and never returns. While a process or its machine is paused, the other members
    /// acknowledge changes without it.
    pub(crate) async fn beat(self: Arc<Self>) {
        loop {
            let pause = self.paused_for();
            if pause >= LONG_PAUSE {
                self.miss(NotReady::Paused(pause));
            }
            self.pulse.store(self.begun.elapsed().as_millis() as u64, Ordering::Release);
            sleep_to_tick(PULSE).await;
        }
    }

    /// Records that this node has caught up, or why it has not.
    pub(crate) fn set_caught_up(&self, so_far: Result<(), NotReady>) {
        self.caught_up.store(so_far.is_ok(), Ordering::Release);
        self.health
            .set(CONDITION, so_far.map_or_else(|reason| Condition::Unmet(reason.to_string()), |()| Condition::Met));
    }

    /// Stops the raft; the store stays open.
    pub(crate) async fn stop(&self) {
        if let Some(watch) = self.watch.write().take() {
            watch.abort();
        }
        self.set_problem(NotRunning::ShuttingDown);
        let running = self.running.write().take();
        if let Some(running) = running
            && running.raft.shutdown().await.is_err()
        {
            tracing::warn!("the replicated log failed while stopping");
        }
    }

    /// Checks that the log and the users belong together, and makes a single node its own cluster.
    async fn prepare(&self, log: &LogStore) -> Result<(), StartError> {
        let path = &self.store.config().path;
        let state = self.progress.state().map_err(|error| OpenError::corrupt(path, error))?;
        let vote = log.vote();
        if state.last.is_some_and(|last| last.index > 0) && vote.is_none() {
            return Err(OpenError::corrupt(path, "its replicated log is missing").into());
        }
        if log.begins_after_applied() && !(vote.is_some() && self.can_repair(log, &state)) {
            return Err(OpenError::corrupt(path, "its replicated log begins after what was applied").into());
        }
        let applied_index = state.last.map(|last| last.index);
        let rest = log.entries_after(applied_index).map_err(|error| OpenError::corrupt(path, error))?;
        let in_log = rest.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(membership) => Some(membership.clone()),
            _ => None,
        });
        let membership = in_log.unwrap_or_else(|| state.membership.membership().clone());
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let (me, mine) = (self.id(), self.incarnation());

        if voters.is_empty() {
            let has_users = self.store.raft_state().is_none() && self.store.last_applied().0 > 0;
            // A single node, or one with users from before replication, becomes its own cluster. Empty cluster nodes
            // form one together later.
            if !self.config.is_clustered() || has_users {
                return self.found_alone().await;
            }
            return Ok(());
        }
        if voters.len() > 1 && !self.config.is_clustered() {
            return Err(StartError::Clustered(voters.into_iter().collect()));
        }
        let sole = if voters.len() == 1 { voters.first().copied() } else { None };
        let twin = membership.nodes().find(|(id, member)| **id != me && member.incarnation == mine).map(|(id, _)| *id);
        if let Some(of) = twin.filter(|_| sole != twin) {
            return Err(StartError::Copied { path: self.store.config().path.clone(), of, node: me });
        }
        if let Some(member) = membership.get_node(&me)
            && member.incarnation != mine
        {
            return Err(OpenError::corrupt(path, "its replicated log is not the one these users belong to").into());
        }
        match sole {
            Some(old) if old != me && membership.get_node(&old).is_some_and(|m| m.incarnation == mine) => {
                tracing::info!(from = old, to = me, "the only member of the user directory has a new node id");
                self.become_sole_member(log, vote, state.last).map_err(|error| OpenError::corrupt(path, error).into())
            }
            _ => Ok(()),
        }
    }

    /// Whether an interrupted snapshot install explains a log that begins too late. Only a member with peers receives
    /// snapshots, and the purge empties its log.
    fn can_repair(&self, log: &LogStore, state: &Applied) -> bool {
        let is_new = state.last.is_none() && self.store.last_applied().0 == 0;
        let has_peers = state.membership.nodes().any(|(_, member)| member.incarnation != self.incarnation());
        self.config.nodes.len() > 1 && (is_new || has_peers) && log.last() == log.purged()
    }

    /// Starts a history with this node as the only member. Existing users count as its first snapshot.
    async fn found_alone(&self) -> Result<(), StartError> {
        let origin = LogId::new(CommittedLeaderId::new(0, 0), 0);
        let membership = StoredMembership::new(Some(origin), self.only_me());
        self.progress.begin(Applied { last: Some(origin), membership }).await.map_err(StartError::raft)
    }

    /// Continues the history under this node's new id. This is safe only if there is no other member.
    fn become_sole_member(
        &self,
        log: &LogStore,
        vote: Option<Vote<NodeId>>,
        applied: Option<LogId<NodeId>>,
    ) -> Result<(), LogError> {
        let last = log.last().max(applied);
        let term = vote.map_or(0, |vote| vote.leader_id().term).max(last.map_or(0, |id| id.leader_id.term)) + 1;
        let log_id = LogId::new(CommittedLeaderId::new(term, self.id()), last.map_or(0, |id| id.index + 1));
        log.add(&[Entry { log_id, payload: EntryPayload::Membership(self.only_me()) }])?;
        log.save_vote_blocking(&Vote::new(term, self.id()))
    }

    fn only_me(&self) -> Membership<NodeId, Member> {
        let url = self.config.nodes.get(&self.id()).cloned().unwrap_or_default();
        let me = Member { url, incarnation: self.incarnation() };
        Membership::new(vec![BTreeSet::from([self.id()])], BTreeMap::from([(self.id(), me)]))
    }

    async fn run(&self, log: LogStore) -> Result<(), NotRunning> {
        if self.standing.marks().is_diverged {
            recovery::rejoin(self, &log).await?;
        }
        repair::fill_gap(self, &log).await?;
        log.finish_purge()?;
        let timing = self.config.timing;
        let millis = |duration: Duration| duration.as_millis() as u64;
        let config = openraft::Config {
            heartbeat_interval: millis(timing.heartbeat),
            install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
            max_payload_entries: PAYLOAD_ENTRIES,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.config.snapshot_every),
            replication_lag_threshold: self.config.snapshot_every + self.config.snapshot_every / 5,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
            max_in_snapshot_log_to_keep: self.config.snapshot_every / 5,
            ..openraft_config("users")
        };
        let machine = Machine::new(self.progress.clone(), log.clone());
        let lines = Lines {
            network: self.network.clone(),
            leadership: self.leadership.clone(),
            followers: self.followers.clone(),
        };
        let raft = Raft::new(self.id(), Arc::new(config), lines, log.clone(), machine).await;
        let raft = raft.map_err(Box::new)?;
        // The metrics are empty until the raft has begun to work.
        raft.with_raft_state(|_| ()).await.map_err(Box::new)?;
        let only_voter = raft.metrics().borrow().membership_config.voter_ids().eq([self.id()]);
        if only_voter {
            // The only voter need not wait for an election timeout.
            raft.trigger().elect().await.map_err(Box::new)?;
        }
        *self.running.write() = Some(Running { raft, log });
        *self.problem.write() = None;
        Ok(())
    }

    /// Restarts the raft whenever it stops, unless its log cannot be reopened.
    async fn watch(self: Arc<Self>) {
        loop {
            let Some(mut metrics) = self.running.read().as_ref().map(|running| running.raft.metrics()) else { return };
            let failed = async {
                let stopped = metrics.wait_for(|metrics| metrics.running_state.is_err()).await;
                let fatal = stopped.ok().and_then(|metrics| metrics.running_state.clone().err());
                fatal.map_or(NotRunning::TaskEnded, |fatal| NotRunning::Raft(Box::new(fatal)))
            };
            let diverged = async {
                while !self.standing.marks().is_diverged {
                    self.diverged.notified().await;
                }
            };
            let reason = tokio::select! {
                biased;
                reason = failed => {
                    tracing::error!(%reason, "the replicated log of users has stopped; users are read-only");
                    reason
                }
                () = diverged => NotRunning::Diverged,
            };
            self.set_problem(reason);
            let ended = self.running.write().take();
            let is_lost = ended.as_ref().is_some_and(|ended| ended.log.is_lost());
            if let Some(ended) = ended {
                // Its failure has been reported. This waits for its tasks, which hold the log.
                let _ = ended.raft.shutdown().await;
            }
            if is_lost {
                return;
            }
            self.restart().await;
        }
    }

    /// Reopens the log and starts the raft, retrying until that succeeds.
    async fn restart(&self) {
        loop {
            tokio::time::sleep(RESTART_EVERY).await;
            let started = match LogStore::open(&self.path, &self.progress, None) {
                Ok(log) => {
                    comparison::note_refused_snapshot(self, &log);
                    self.run(log).await
                }
                Err(error) => Err(error.into()),
            };
            match started {
                Ok(()) => break,
                Err(reason) => self.set_problem(reason),
            }
        }
        tracing::info!("the replicated log of users is running again");
    }
}

pub(crate) fn is_leader(metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader
}
