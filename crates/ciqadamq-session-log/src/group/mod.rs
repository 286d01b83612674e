//! The running raft group: the data that its tasks share.

mod appends;
mod barrier;
mod congestion;
mod contacts;
mod departure;
mod divergence;
mod duties;
mod early_commit;
mod erasure;
mod fetch;
mod flight;
pub(crate) mod flush;
mod formation;
mod host;
mod install;
mod lag;
mod lifecycle;
pub(crate) mod limits;
mod machine;
mod maintenance;
mod membership;
mod monitor;
mod network;
mod position;
mod probes;
mod proposer;
mod reclaim;
mod repair;
mod replay;
mod reserve;
mod retention;
mod sequencer;
mod service;
mod stops;
#[cfg(test)]
mod storage_suite;
mod timekeeping;
mod transfer;
mod upgrade;
mod watchdog;
mod window;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};

use ciqadamq_consensus::leadership::TICK;
use ciqadamq_consensus::runtime::{blocking, inherit, random};
use ciqadamq_consensus::tasks::{Signals, run_campaigns, run_handovers};
use ciqadamq_consensus::{Incarnation, Membership, Metrics, Request, Transport};
use ciqadamq_core::{Condition, Health, LogBudget, NodeId, scaled_limit, watched};
use ciqadamq_session_state::{ClusterSettings, Millis, Process};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Mutex as AsyncMutex, Notify, mpsc, watch};
use tokio::task::JoinSet;

use crate::clock::Clock;
use crate::error::is_damage;
use crate::metrics::Counters;
use crate::protocol::{Call, Link, WHOLE_CALL_BYTES_MAX};
use crate::replica::Replica;
use crate::rewinds::Rewinds;
use crate::stopwatch::Stopwatch;
use crate::store::{CORRUPT, Opening, Store, set_aside};
use crate::types::{Raft, Vote};
use crate::{Availability, ClusterDeps, Driver, Fault, LogConfig};

/// The limit of batches that wait at the leader. Each node's window limits its own, in number and in bytes.
const QUEUED_BATCHES_MAX: usize = 256;
const DAMAGE: &str = "session-store-damage";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) vote: Vote,
    incarnation: Incarnation,
}

pub(crate) struct Group {
    pub(crate) config: LogConfig,
    pub(crate) replica: Arc<Replica>,
    pub(crate) cluster: OnceLock<ClusterDeps>,
    pub(crate) clock: Clock,
    pub(crate) counters: Counters,
    pub(crate) rewinds: Arc<Rewinds>,
    pub(crate) stops: stops::Stops,
    /// This node's settings. They start as those of `config`, and a reload can change them.
    settings: Mutex<Arc<ClusterSettings>>,
    health: Arc<Health>,
    store: RwLock<Arc<Store>>,
    raft: RwLock<Option<Raft>>,

    /// The snapshot being received. This and the next three locks are in lock order, and are held across awaits.
    incoming: AsyncMutex<Option<install::Incoming>>,
    /// Held to replace the checkpoint or segments.
    checkpointing: AsyncMutex<()>,
    /// Held to start the raft, or to stop it and keep it stopped.
    control: AsyncMutex<()>,
    /// Held by openraft's state machine task, which outlives `Raft::shutdown`.
    machine: Arc<AsyncMutex<()>>,

    /// Held during a membership change.
    changing: AsyncMutex<()>,
    /// Held from when the leader begins an entry until the raft has it, so that a small one cannot overtake a large one.
    proposing: AsyncMutex<()>,
    flushes: flush::Flushes,
    /// Times the leader's entries from their proposal to their effect.
    writes: Stopwatch,
    contacts: Mutex<contacts::Contacts>,
    barrier: barrier::Barrier,
    parts: Mutex<service::Parts>,
    directory_voters: Mutex<BTreeSet<NodeId>>,
    /// The memory of the smallest voter, while this node leads and all voters respond.
    smallest_memory: Mutex<Option<u64>>,
    /// The leader that takes this node's proposals.
    pub(crate) leader: watch::Sender<Option<Leader>>,
    leader_changed: Notify,
    /// Why this node is not ready.
    pub(crate) problem: watch::Sender<Option<String>>,
    /// Why the group cannot be formed or joined.
    obstacle: Mutex<Option<String>>,
    /// How far this node is with a snapshot.
    progress: Mutex<Option<install::Progress>>,
    /// The next snapshot must bring all payloads, because this node's differ from a sender's.
    needs_all_payloads: AtomicBool,
    transfers: retention::Transfers,
    signals: Signals,
    needs_checkpoint: AtomicBool,
    /// Limits the log lines about payloads that cannot be read.
    read_errors: LogBudget,
    reserves: reserve::Reserves,
    shrinking: reclaim::Shrinking,
    /// Makes the leader check for deadlines and silent nodes.
    pub(crate) duties: Notify,
    pub(crate) is_expiry_enabled: AtomicBool,
    pub(crate) is_closed: AtomicBool,
}

impl Group {
    pub(crate) fn open(config: LogConfig, health: Arc<Health>) -> io::Result<Self> {
        let counters = Counters::new().map_err(io::Error::other)?;
        let started_at = (config.wall_clock)();
        let opening = opening(&config);
        let (store, image) = match Store::open(&config, opening) {
            Err(error) if is_damage(&error) && opening == Opening::Replicated => {
                counters.damage.inc();
                report_damage(&health, &set_aside(&config.path, CORRUPT)?, &error.to_string());
                Store::open(&config, opening)?
            }
            opened => opened?,
        };
        let rewinds = Arc::new(Rewinds::open(&config)?);
        let stops = stops::Stops::open(&config, started_at)?;
        let clock = Clock::new(config.wall_clock.clone());
        if !config.is_clustered {
            clock.advance_to(clock.wall());
        }
        let process = Process { node: config.node, boot: random() };
        let group = Self {
            replica: Arc::new(Replica::new(process, image, config.limits, counters.mismatches.clone())),
            settings: Mutex::new(Arc::new(config.settings.clone())),
            config,
            clock,
            counters,
            rewinds,
            stops,
            health,
            store: RwLock::new(store),
            cluster: OnceLock::new(),
            raft: RwLock::default(),
            incoming: AsyncMutex::default(),
            checkpointing: AsyncMutex::default(),
            flushes: flush::Flushes::default(),
            control: AsyncMutex::default(),
            machine: Arc::default(),
            changing: AsyncMutex::default(),
            proposing: AsyncMutex::default(),
            writes: Stopwatch::default(),
            contacts: Mutex::new(contacts::Contacts::new()),
            barrier: barrier::Barrier::default(),
            parts: Mutex::default(),
            directory_voters: Mutex::default(),
            smallest_memory: Mutex::default(),
            leader: watch::Sender::default(),
            leader_changed: Notify::new(),
            problem: watch::Sender::default(),
            obstacle: Mutex::default(),
            progress: Mutex::default(),
            needs_all_payloads: AtomicBool::new(false),
            transfers: retention::Transfers::default(),
            signals: Signals::default(),
            needs_checkpoint: AtomicBool::new(false),
            read_errors: LogBudget::default(),
            reserves: reserve::Reserves::default(),
            shrinking: reclaim::Shrinking::default(),
            duties: Notify::new(),
            is_expiry_enabled: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        };
        group.note_unsynced(&group.store());
        group.derive_idempotency_keys(group.config.memory_bytes);
        group.set_problem(Some("the session log is starting".into()));
        Ok(group)
    }

    pub(crate) fn start(self: &Arc<Self>, driver: Arc<dyn Driver>, cluster: Option<ClusterDeps>) -> JoinSet<()> {
        *self.replica.driver.write() = Some(driver);
        let (mut tasks, (queue, queued)) = (JoinSet::new(), mpsc::channel(QUEUED_BATCHES_MAX));
        if let Some(cluster) = cluster {
            let service = service::Service { group: Arc::downgrade(self), queue: queue.clone() };
            self.cluster.get_or_init(|| cluster).services.offer(Call::SERVICE, Arc::new(service));
            tasks.spawn(watched("the session log's members", inherit(self.clone().follow_directory())));
            tasks.spawn(watched("the session log's handovers", inherit(run_handovers(self.clone()))));
            if self.config.derives_memory_limit {
                tasks.spawn(watched("the session log's limit of memory", inherit(self.clone().survey_memory())));
            }
        }
        tasks.spawn(watched("the session log's raft", inherit(self.clone().supervise())));
        tasks.spawn(watched("the session log's leases", inherit(monitor::run(self.clone()))));
        tasks.spawn(watched("the session log's elections", inherit(run_campaigns(self.clone()))));
        tasks.spawn(watched("the session log's proposals", inherit(self.clone().propose(queue))));
        tasks.spawn(watched("the session log's entries", inherit(self.clone().sequence(queued))));
        tasks.spawn(watched("the session log's files", inherit(self.clone().maintain_log())));
        tasks.spawn(watched("checkpoints", inherit(self.clone().take_checkpoints())));
        tasks.spawn(watched("the checksums of messages", inherit(self.clone().scrub())));
        tasks.spawn(watched("the repair of messages", inherit(self.clone().repair_payloads())));
        if self.stops.keeps_record() {
            tasks.spawn(watched("the record of this node's run", inherit(self.clone().watch_stops())));
        }
        tasks
    }

    /// Stops the raft and closes the store. The tasks must have ended.
    pub(crate) async fn close(&self) {
        self.set_problem(Some("the session log is closed".into()));
        self.leader.send_replace(None);
        self.replica.lease.changed.notify_waiters();
        let (_stopped, store) = (self.stop_raft().await, self.store());
        self.replica.driver.write().take();
        self.record_last_run().await;
        let rewinds = self.rewinds.clone();
        if let Err(error) = blocking(move || store.close().and_then(|()| rewinds.set_unsynced(false))).await {
            tracing::error!(%error, "the session log could not be synced before it closed");
        }
    }

    pub(crate) fn store(&self) -> Arc<Store> {
        self.store.read().clone()
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        self.store.read().faults.first()
    }

    pub(crate) fn availability(&self) -> Availability {
        if self.is_closed.load(SeqCst) {
            Availability::Excluded
        } else if self.config.is_clustered {
            self.replica.lease.availability()
        } else {
            Availability::Leased
        }
    }

    /// The log time.
    pub(crate) fn now(&self) -> Millis {
        self.clock.now()
    }

    pub(crate) fn metrics(&self) -> Option<Metrics> {
        self.raft().map(|raft| raft.metrics().borrow().clone())
    }

    /// The user directory's voters, or the last known ones while its raft is stopped.
    pub(crate) fn directory_voters(&self) -> BTreeSet<NodeId> {
        let mut known = self.directory_voters.lock();
        if let Some(view) =
            self.cluster.get().map(|cluster| cluster.users.raft()).filter(|view| !view.voters.is_empty())
        {
            *known = view.voters.into_iter().collect();
        }
        known.clone()
    }

    fn raft(&self) -> Option<Raft> {
        self.raft.read().clone()
    }

    fn members(&self) -> Membership {
        let members = self.raft().map(|raft| raft.metrics().borrow().membership_config.membership().clone());
        members.unwrap_or_default()
    }

    /// Waits until this node follows a leader for which `is_wanted` holds.
    async fn wait_for_leader(&self, is_wanted: impl Fn(Leader) -> bool) {
        loop {
            let changed = self.leader_changed.notified();
            if self.leader.borrow().is_some_and(&is_wanted) {
                return;
            }
            changed.await;
        }
    }

    fn leads(&self) -> bool {
        self.leader.borrow().is_some_and(|leader| leader.vote.node == self.config.node)
    }

    fn transport(&self) -> Option<Transport> {
        let me = (self.config.node, self.store().identity().incarnation);
        self.cluster.get().map(|cluster| Transport { peers: cluster.peers.clone(), me })
    }

    fn link(&self, node: NodeId, incarnation: Incarnation) -> Link {
        let part_bytes = scaled_limit(WHOLE_CALL_BYTES_MAX, self.config.memory_bytes);
        Link { from: self.transport().zip(self.store().identity().lineage), to: (node, incarnation), part_bytes }
    }

    fn set_problem(&self, problem: Option<String>) {
        if *self.problem.borrow() != problem {
            match &problem {
                Some(reason) if self.config.is_clustered => tracing::info!(%reason, "sessions: not ready"),
                None if self.config.is_clustered => tracing::info!("sessions: caught up"),
                _ => {}
            }
            self.health.set("sessions", problem.clone().map_or(Condition::Met, Condition::Unmet));
            self.problem.send_replace(problem);
        }
    }
}

fn opening(config: &LogConfig) -> Opening {
    let has_copies = config.is_clustered && !config.is_only_member;
    if has_copies { Opening::Replicated } else { Opening::Quick }
}

fn report_damage(health: &Health, aside: &Path, reason: &str) {
    let path = aside.display();
    tracing::error!(%path, reason, "the session store was damaged: it is set aside, and a new one is in use");
    health.set(DAMAGE, Condition::Degraded(format!("a damaged store was set aside as {path}: {reason}")));
}
