//! The nodes, their links and their files.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::simulation::{Network, Process, number};
use ciqadamq_core::{
    ClusterPart as _, Health, InternalServices, NodeId, RaftRole, User, UserDirectory as _, UserQuery,
};
use ciqadamq_user_store::{RaftConfig, ReplicatedUsers, StoreConfig, UserStore, register_metrics};
use parking_lot::Mutex;
use prometheus::Registry;
use tempfile::TempDir;
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(50);
/// openraft's tasks release the log within this time after it has stopped.
const UNLOCKED_AFTER: Duration = Duration::from_millis(300);

/// One process.
pub struct Node {
    pub users: Arc<ReplicatedUsers>,
    pub process: Process,
    health: Arc<Health>,
}

pub struct World {
    pub network: Arc<Network>,
    size: NodeId,
    snapshot_every: u64,
    nodes: Mutex<BTreeMap<NodeId, Arc<Node>>>,
    /// The divergences of the processes that have ended.
    divergences: Mutex<u64>,
    root: TempDir,
}

impl World {
    pub fn new(size: NodeId, snapshot_every: u64) -> Arc<Self> {
        let root = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        Arc::new(Self {
            network: Network::new(size),
            size,
            snapshot_every,
            nodes: Mutex::default(),
            divergences: Mutex::new(0),
            root,
        })
    }

    pub fn ids(&self) -> RangeInclusive<NodeId> {
        1..=self.size
    }

    pub fn path(&self, id: NodeId) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.nodes.lock().get(&id).cloned()
    }

    /// The leader first, then the others in a random order.
    pub fn roles(&self) -> Vec<NodeId> {
        let leads = |id: &NodeId| self.node(*id).is_some_and(|node| node.users.raft().role == RaftRole::Leader);
        let mut ids: Vec<_> = self.ids().collect();
        ids.sort_by_cached_key(|id| (!leads(id), number(0..1000)));
        ids
    }

    pub async fn start(&self, id: NodeId) {
        let store = UserStore::open(StoreConfig::at(self.path(id))).unwrap();
        let urls = self.ids().map(|id| (id, id.to_string())).collect();
        let config = RaftConfig { snapshot_every: self.snapshot_every, ..RaftConfig::clustered(id, urls, 1) };
        let process = Process::default();
        let services = Arc::new(InternalServices::new());
        let health = Arc::new(Health::new());
        let peers = self.network.attach(id, services.clone(), process.clone());
        let started = ReplicatedUsers::start(store, config, peers, &services, health.clone());
        let users = process.clone().run(started).await.unwrap();
        self.nodes.lock().insert(id, Arc::new(Node { users, process, health }));
    }

    /// The others hear no more of the process. Returns when its files are unlocked.
    pub async fn kill(&self, id: NodeId) {
        self.network.detach(id);
        let Some(node) = self.nodes.lock().remove(&id) else { return };
        node.process.resume();
        node.users.close().await;
        *self.divergences.lock() += node.divergences();
        sleep(UNLOCKED_AFTER).await;
    }

    /// Ends all faults.
    pub async fn repair(&self) {
        self.network.heal();
        for id in self.ids() {
            match self.node(id) {
                Some(node) => {
                    node.process.resume();
                    node.users.delay_writes(Duration::ZERO);
                }
                None => self.start(id).await,
            }
        }
    }

    pub async fn all_ready(&self) {
        until(|| self.ids().all(|id| self.node(id).is_some_and(|node| node.health.is_ready()))).await;
    }

    /// Waits until all nodes are ready with the same users, and returns those.
    pub async fn all_equal(&self) -> Vec<Arc<User>> {
        let users = |id| {
            let query = UserQuery { limit: usize::MAX, ..UserQuery::default() };
            Some(self.node(id)?.users.list(&query).ok()?.users)
        };
        until(|| users(1).is_some() && self.ids().all(|id| users(id) == users(1))).await;
        users(1).unwrap()
    }

    pub fn divergences(&self) -> u64 {
        *self.divergences.lock() + self.nodes.lock().values().map(|node| node.divergences()).sum::<u64>()
    }

    pub fn describe(&self) -> String {
        let describe = |(id, node): (&NodeId, &Arc<Node>)| {
            let view = node.users.raft();
            let conditions = node.health.conditions();
            format!("node {id}: {:?} in term {:?} at {:?}, {conditions:?}; ", view.role, view.term, view.applied_index)
        };
        self.nodes.lock().iter().map(describe).collect()
    }
}

impl Node {
    fn divergences(&self) -> u64 {
        let registry = Registry::new();
        register_metrics(&self.users, &registry).unwrap();
        let family = registry.gather().into_iter().find(|family| family.name() == "ciqadamq_users_divergences_total");
        family.unwrap().get_metric()[0].get_counter().get_value() as u64
    }
}

/// The contents of a directory. No write is in progress between two steps of the simulation.
pub struct Image(Vec<(PathBuf, Option<Vec<u8>>)>);

impl Image {
    pub fn take(directory: &Path) -> Self {
        let mut all = vec![(directory.to_owned(), None)];
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            match path.is_dir() {
                true => all.extend(Self::take(&path).0),
                false => all.push((path.clone(), Some(fs::read(path).unwrap()))),
            }
        }
        Self(all)
    }

    pub fn restore(self) {
        fs::remove_dir_all(&self.0[0].0).unwrap();
        for (path, bytes) in self.0 {
            bytes.map_or_else(|| fs::create_dir(&path), |bytes| fs::write(&path, bytes)).unwrap();
        }
    }
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        sleep(POLL).await;
    }
}
