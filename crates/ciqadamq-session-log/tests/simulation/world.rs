//! The nodes, their links, disks and wall clocks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16};
use std::time::Duration;

use ciqadamq_core::{ClusterPart as _, InternalServices, NodeId, RaftRole};
use ciqadamq_session_log::simulation::{Network, Process, number};
use ciqadamq_session_log::{Availability, ClusterDeps, LogConfig};
use ciqadamq_session_state::{LATEST_VERSION, Limits};
use parking_lot::Mutex;
use prometheus::Registry;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::checker::Ledger;
use crate::directory::Directory;
use crate::disk::{Access, NORMAL_SYNC};
use crate::faults::Fault;
use crate::run::Plan;

const START_OF_TIME: i64 = 1_800_000_000_000;
const POLL: Duration = Duration::from_millis(50);
const LIMITS: Limits = Limits {
    queue_messages: 100_000,
    queue_bytes: 0,
    store_messages: 0,
    store_bytes: 0,
    retained_per_user: 0,
    store_memory: ciqadamq_session_state::MemoryLimit::None,
};

/// The parts of a node that outlive its process.
pub struct Machine {
    pub store: PathBuf,
    pub sync_time: Arc<Mutex<Duration>>,
    pub clock_offset: Arc<AtomicI64>,
    pub version_max: AtomicU16,
    pub has_users: Arc<AtomicBool>,
}

pub struct World {
    pub machines: BTreeMap<NodeId, Machine>,
    pub network: Arc<Network>,
    pub ledger: Mutex<Ledger>,
    brokers: Mutex<BTreeMap<NodeId, Arc<Broker>>>,
    /// The metrics of all processes, including dead ones.
    registries: Mutex<Vec<Registry>>,
    checks_identities: bool,
    checkpoint_bytes: u64,
    started: Instant,
    _root: TempDir,
}

impl World {
    pub fn new(plan: &Plan) -> Arc<Self> {
        let root = TempDir::new_in(Path::new("/dev/shm")).or_else(|_| TempDir::new()).unwrap();
        let machine = |id: NodeId| Machine {
            store: root.path().join(format!("{id}/raft")),
            sync_time: Arc::new(Mutex::new(NORMAL_SYNC)),
            clock_offset: Arc::default(),
            version_max: AtomicU16::new(if plan.fault == Fault::RollingUpgrade { 1 } else { LATEST_VERSION }),
            has_users: Arc::new(AtomicBool::new(true)),
        };
        Arc::new(Self {
            machines: (1..=plan.nodes).map(|id| (id, machine(id))).collect(),
            network: Network::new(plan.nodes),
            ledger: Mutex::default(),
            brokers: Mutex::default(),
            registries: Mutex::default(),
            checks_identities: plan.checks_identities,
            checkpoint_bytes: plan.checkpoint_bytes,
            started: Instant::now(),
            _root: root,
        })
    }

    pub fn ids(&self) -> RangeInclusive<NodeId> {
        1..=self.machines.len() as NodeId
    }

    /// The running process of a node.
    pub fn broker(&self, id: NodeId) -> Option<Arc<Broker>> {
        self.brokers.lock().get(&id).cloned()
    }

    /// The leader first, then the others in a random order.
    pub fn roles(&self) -> Vec<NodeId> {
        let leads = |id: &NodeId| self.broker(*id).is_some_and(|broker| broker.log.raft().role == RaftRole::Leader);
        let mut ids: Vec<_> = self.ids().collect();
        ids.sort_by_cached_key(|id| (!leads(id), number(0..1000)));
        ids
    }

    pub fn start(self: &Arc<Self>, id: NodeId) {
        let machine = &self.machines[&id];
        let disk = Arc::new(Access { sync_time: machine.sync_time.clone(), is_dead: AtomicBool::new(false) });
        let (started, offset) = (self.started, machine.clock_offset.clone());
        let config = LogConfig {
            is_clustered: true,
            checkpoint_bytes: self.checkpoint_bytes,
            reserve_bytes: 0,
            version_max: machine.version_max.load(SeqCst),
            wall_clock: Arc::new(move || START_OF_TIME + started.elapsed().as_millis() as i64 + offset.load(SeqCst)),
            scrub_every: Duration::from_secs(5),
            disk_hook: Some(disk.clone()),
            ..LogConfig::new(id, machine.store.clone(), LIMITS)
        };
        let voters: Vec<_> = self.ids().collect();
        let has_users = machine.has_users.clone();
        let view = move || if has_users.load(SeqCst) { (voters.clone(), true) } else { (Vec::new(), false) };
        let directory = Arc::new(Directory(Box::new(view)));
        let process = Process::default();
        let services = Arc::new(InternalServices::new());
        let peers = self.network.attach(id, services.clone(), process.clone());
        let deps = ClusterDeps { peers, services, users: directory.clone(), directory };
        let broker = Broker::start(process, config, deps, disk, self.checks_identities);
        let registry = Registry::new();
        broker.log.register_metrics(&registry).unwrap();
        self.registries.lock().push(registry);
        self.brokers.lock().insert(id, broker);
    }

    /// Kills a node's process at once. The returned future ends when its store is unlocked.
    pub fn kill(&self, id: NodeId) -> impl Future<Output = ()> + use<> {
        self.network.detach(id);
        let closing = self.brokers.lock().remove(&id).map(|broker| tokio::spawn(broker.kill()));
        async move {
            if let Some(closing) = closing {
                closing.await.unwrap();
            }
        }
    }

    /// Ends all faults.
    pub fn repair(self: &Arc<Self>) {
        self.network.heal();
        for (id, machine) in &self.machines {
            *machine.sync_time.lock() = NORMAL_SYNC;
            machine.clock_offset.store(0, SeqCst);
            machine.has_users.store(true, SeqCst);
            match self.broker(*id) {
                Some(broker) => broker.process.resume(),
                None => self.start(*id),
            }
        }
    }

    pub async fn shut_down(&self) {
        for id in self.ids() {
            self.kill(id).await;
        }
    }

    pub async fn all_ready(&self) {
        let is_ready = |id| {
            self.broker(id).is_some_and(|broker| {
                broker.health.is_ready()
                    && broker.log.availability() == Availability::Leased
                    && broker.log.raft().voters.len() == self.machines.len()
            })
        };
        until(|| self.ids().all(is_ready)).await;
    }

    /// Waits until all nodes are ready with one state of the latest version, and can read all its payloads.
    pub async fn all_equal(&self) {
        let is_sound = |broker: &Broker| {
            let state = broker.log.state();
            let is_readable = |id| broker.log.payload(id).is_some_and(|payload| payload.read().is_ok());
            state.version() == LATEST_VERSION && state.payloads().all(is_readable)
        };
        loop {
            self.all_ready().await;
            let brokers: Vec<_> = self.brokers.lock().values().cloned().collect();
            if brokers[1..].iter().all(|other| *other.log.state() == *brokers[0].log.state())
                && brokers.iter().all(|broker| is_sound(broker))
            {
                return;
            }
            sleep(POLL).await;
        }
    }

    /// Whether a node has the Retained Message whose content is its topic.
    pub fn has_lasting(&self, id: NodeId, topic: &str) -> bool {
        let content = self.broker(id).and_then(|broker| {
            let payload = broker.log.state().retained_at(topic)?.delivery.payload;
            broker.log.payload(payload)?.read().ok()
        });
        content.is_some_and(|content| *content.0 == *topic.as_bytes())
    }

    pub fn has_set_a_store_aside(&self) -> bool {
        self.machines.values().any(|machine| std::fs::read_dir(machine.store.parent().unwrap()).unwrap().count() > 1)
    }

    /// The sum of a counter over all processes.
    pub fn count(&self, name: &str) -> u64 {
        let families: Vec<_> = self.registries.lock().iter().flat_map(Registry::gather).collect();
        let metrics = families.iter().filter(|family| family.name() == name).flat_map(|family| family.get_metric());
        metrics.map(|metric| metric.get_counter().get_value() as u64).sum()
    }

    pub fn describe(&self) -> String {
        let describe = |(id, broker): (&NodeId, &Arc<Broker>)| {
            let (view, conditions) = (broker.log.raft(), broker.health.conditions());
            let (role, term, applied, voters) = (view.role, view.term, view.applied_index, view.voters);
            format!("node {id}: {role:?} in term {term:?} of {voters:?}, applied {applied:?}, {conditions:?}; ")
        };
        self.brokers.lock().iter().map(describe).collect()
    }
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        sleep(POLL).await;
    }
}
