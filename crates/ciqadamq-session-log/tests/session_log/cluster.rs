//! Nodes on an in-process network, with a user directory whose voters the test sets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::*;
use ciqadamq_session_log::{Availability, ClusterDeps, Durability, LogConfig};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::Handle;

use crate::directory::Directory;
use crate::node::{Hook, Node, config, eventually, files};

/// The variant numbers of calls between members, and of the steps of a snapshot. They are part of the format.
const APPEND: u32 = 0;
const PROPOSE: u32 = 2;
const SNAPSHOT: u32 = 4;
pub const FETCH: u32 = 8;
pub const SIZE: u32 = 9;
pub const FINISH: u32 = 2;
pub const ORIGIN: u32 = 6;

/// Sees each call, and may change it, shorten its time limit or fail it.
pub type Filter = Box<dyn FnMut(&mut Vec<u8>, &mut Duration) -> Result<(), PeerError> + Send>;

#[derive(Default)]
pub struct World {
    pub services: BTreeMap<NodeId, (Arc<InternalServices>, Handle)>,
    pub partitioned: BTreeSet<NodeId>,
    /// The node to which proposals get lost. All other calls reach it.
    pub loses_proposals: Option<NodeId>,
    pub voters: Vec<NodeId>,
    /// The outdated voters that some nodes see instead.
    pub stale: BTreeMap<NodeId, Vec<NodeId>>,
    pub calls: usize,
    /// The size of the entries and snapshots that each node has accepted.
    pub received: BTreeMap<NodeId, usize>,
    pub filter: Option<Filter>,
}

pub struct Cluster {
    pub nodes: BTreeMap<NodeId, Node>,
    pub world: Arc<Mutex<World>>,
    /// Changes the settings of the nodes that start.
    pub configure: Box<dyn Fn(&mut LogConfig) + Send + Sync>,
    durability: Durability,
    root: TempDir,
}

impl Cluster {
    pub fn stopped(size: u64, durability: Durability) -> Self {
        let world = Arc::new(Mutex::new(World { voters: (1..=size).collect(), ..World::default() }));
        Self { nodes: BTreeMap::new(), world, configure: Box::new(|_| ()), durability, root: TempDir::new().unwrap() }
    }

    /// A running cluster in which every node has the message `first`.
    pub fn new(size: u64, durability: Durability) -> Self {
        Self::configured(size, durability, |_| ())
    }

    /// Like [`Self::new`], with other settings.
    pub fn configured(size: u64, durability: Durability, configure: fn(&mut LogConfig)) -> Self {
        let mut cluster = Self { configure: Box::new(configure), ..Self::stopped(size, durability) };
        (1..=size).for_each(|id| cluster.start(id));
        cluster[1].put("first", b"first content");
        cluster.check();
        cluster
    }

    pub fn dir(&self, id: NodeId) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub fn start(&mut self, id: NodeId) {
        self.start_on(id, Arc::default());
    }

    pub fn start_on(&mut self, id: NodeId, hook: Arc<Hook>) {
        let world = self.world.clone();
        let directory = Arc::new(Directory(Box::new(move || {
            let world = world.lock();
            let is_current = world.voters.contains(&id) && !world.stale.contains_key(&id);
            (world.stale.get(&id).unwrap_or(&world.voters).clone(), is_current)
        })));
        let services = Arc::new(InternalServices::new());
        let peers = Arc::new(View(id, self.world.clone()));
        let deps = ClusterDeps { peers, services: services.clone(), users: directory.clone(), directory };
        let mut config = LogConfig { durability: self.durability, ..config(id, &self.dir(id)) };
        (self.configure)(&mut config);
        let node = Node::start_on(hook, config, Some(deps));
        self.world.lock().services.insert(id, (services, node.runtime.handle().clone()));
        self.nodes.insert(id, node);
    }

    pub fn kill(&mut self, id: NodeId) {
        self.world.lock().services.remove(&id);
        self.nodes.remove(&id);
    }

    pub fn payload_dir(&self, id: NodeId) -> PathBuf {
        self.dir(id).join("raft/payloads")
    }

    /// Stores these messages as their own topics, and returns when every running node has them in a checkpoint.
    pub fn store(&self, topics: &[&str]) {
        let writer = self.nodes.values().next().unwrap();
        topics.iter().for_each(|topic| assert!(writer.put(topic, topic.as_bytes())));
        for (id, node) in &self.nodes {
            let is_stored = |file: &[u8], topic: &str| file.windows(topic.len()).any(|text| text == topic.as_bytes());
            let checkpoint = || std::fs::read(self.dir(*id).join("raft/checkpoint")).unwrap_or_default();
            while !topics.iter().all(|topic| is_stored(&checkpoint(), topic)) {
                node.checkpoint();
            }
        }
    }

    /// Writes until this node has purged its present log, so that an absent node needs a snapshot.
    pub fn purge_log(&self, id: NodeId) {
        // The present files then have an entry that the absent node lacks.
        self[id].put("before the purge", b"1");
        let log_files = files(&self.dir(id).join("raft/log"));
        eventually(|| {
            self[id].checkpoint();
            log_files.iter().all(|file| !file.exists())
        });
    }

    /// The running nodes, the leader first.
    pub fn roles<const N: usize>(&self) -> [NodeId; N] {
        let mut ids: Vec<_> = self.nodes.keys().copied().collect();
        ids.sort_by_key(|id| self[*id].log.raft().role != RaftRole::Leader);
        ids.try_into().unwrap()
    }

    /// Checks that every running voter becomes ready, takes a write, and has the others' writes and the message
    /// `first`.
    #[track_caller]
    pub fn check(&self) {
        let (voters, content) = (self.world.lock().voters.clone(), rand::random::<[u8; 8]>());
        let nodes = || self.nodes.iter().filter(|(id, _)| voters.contains(id));
        for (id, node) in nodes() {
            eventually(|| {
                node.health.is_ready()
                    && node.log.availability() == Availability::Leased
                    && node.log.raft().voters == voters
            });
            assert!(node.put(&id.to_string(), &content));
        }
        for (_, node) in nodes() {
            eventually(|| nodes().all(|(id, _)| node.has(&id.to_string(), &content)));
            assert!(node.has("first", b"first content"));
        }
    }
}

impl std::ops::Index<NodeId> for Cluster {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[&id]
    }
}

struct View(NodeId, Arc<Mutex<World>>);

#[async_trait]
impl Peers for View {
    fn others(&self) -> Vec<NodeId> {
        (1..=5).filter(|id| *id != self.0).collect()
    }

    fn url(&self, node: NodeId) -> Option<String> {
        self.others().contains(&node).then(|| format!("node-{node}"))
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn reachability(&self, _: NodeId) -> Reachability {
        Reachability::Unknown
    }

    async fn call(
        &self,
        node: NodeId,
        name: &str,
        _: Lane,
        mut body: Vec<u8>,
        mut limit: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        assert!(body.len() <= INTERNAL_BODY_BYTES_MAX);
        let (target, is_cut) = {
            let mut world = self.1.lock();
            world.calls += 1;
            world.filter.as_mut().map_or(Ok(()), |filter| filter(&mut body, &mut limit))?;
            let is_partitioned = world.partitioned.contains(&node) != world.partitioned.contains(&self.0);
            let is_lost =
                world.loses_proposals == Some(node) && member_call(&body).is_some_and(|(call, _)| call == PROPOSE);
            (world.services.get(&node).cloned(), is_partitioned || is_lost)
        };
        if is_cut {
            tokio::time::sleep(limit).await;
            return Err(PeerError::NoAnswer("timeout".into()));
        }
        let (services, runtime) = target.ok_or(PeerError::Unreachable("connection refused".into()))?;
        let service = services.get(name).ok_or(PeerError::Refused("this node has no such service".into()))?;
        let is_data = member_call(&body).is_some_and(|(call, _)| call == APPEND || call == SNAPSHOT);
        let data_bytes = if is_data { body.len() } else { 0 };
        let mut task = tokio::task::JoinSet::new();
        task.spawn_on(async move { service.call(body).await }, &runtime);
        match tokio::time::timeout(limit, task.join_next()).await {
            Ok(Some(Ok(Ok(response)))) => {
                *self.1.lock().received.entry(node).or_default() += data_bytes;
                Ok(response)
            }
            Ok(Some(Ok(Err(ServiceError::BadRequest(text))))) => Err(PeerError::Refused(text)),
            Ok(Some(Ok(Err(ServiceError::Unavailable(text))))) => Err(PeerError::Unavailable(text)),
            _ => Err(PeerError::NoAnswer("timeout".into())),
        }
    }

    async fn call_at(&self, _: &str, _: &str, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, PeerError> {
        unreachable!()
    }
}

/// The variant number of a call between members, and its fields.
pub fn member_call(body: &[u8]) -> Option<(u32, &[u8])> {
    const MEMBER: u32 = 3;
    let (envelope, fields) =
        postcard::take_from_bytes::<ciqadamq_consensus::Envelope<(u32, u64, u32)>>(&body[1..]).ok()?;
    let (kind, _lineage, call) = envelope.call;
    (kind == MEMBER).then_some((call, fields))
}

/// The variant number of a snapshot's step, and its fields.
pub fn snapshot_step(body: &[u8]) -> Option<(u32, &[u8])> {
    let (_, fields) = member_call(body).filter(|(call, _)| *call == SNAPSHOT)?;
    postcard::take_from_bytes::<(u64, u32)>(fields).ok().map(|((_transfer, step), fields)| (step, fields))
}
