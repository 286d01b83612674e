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
use crate::node::{Node, config, eventually};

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
}

pub struct Cluster {
    pub nodes: BTreeMap<NodeId, Node>,
    pub world: Arc<Mutex<World>>,
    durability: Durability,
    root: TempDir,
}

impl Cluster {
    pub fn stopped(size: u64, durability: Durability) -> Self {
        let world = Arc::new(Mutex::new(World { voters: (1..=size).collect(), ..World::default() }));
        Self { nodes: BTreeMap::new(), world, durability, root: TempDir::new().unwrap() }
    }

    /// A running cluster in which every node has the message `first`.
    pub fn new(size: u64, durability: Durability) -> Self {
        let mut cluster = Self::stopped(size, durability);
        (1..=size).for_each(|id| cluster.start(id));
        cluster[1].put("first", b"first content");
        cluster.check();
        cluster
    }

    pub fn dir(&self, id: NodeId) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub fn start(&mut self, id: NodeId) {
        let world = self.world.clone();
        let directory = Arc::new(Directory(Box::new(move || {
            let world = world.lock();
            let is_current = world.voters.contains(&id) && !world.stale.contains_key(&id);
            (world.stale.get(&id).unwrap_or(&world.voters).clone(), is_current)
        })));
        let services = Arc::new(InternalServices::new());
        let peers = Arc::new(View(id, self.world.clone()));
        let deps = ClusterDeps { peers, services: services.clone(), users: directory.clone(), directory };
        let node = Node::start(LogConfig { durability: self.durability, ..config(id, &self.dir(id)) }, Some(deps));
        self.world.lock().services.insert(id, (services, node.runtime.handle().clone()));
        self.nodes.insert(id, node);
    }

    pub fn kill(&mut self, id: NodeId) {
        self.world.lock().services.remove(&id);
        self.nodes.remove(&id);
    }

    /// The running nodes, the leader first.
    pub fn roles<const N: usize>(&self) -> [NodeId; N] {
        let mut ids: Vec<_> = self.nodes.keys().copied().collect();
        ids.sort_by_key(|id| self[*id].log.raft().role != RaftRole::Leader);
        ids.try_into().unwrap()
    }

    /// Every running voter becomes ready, takes a write, and has the others' writes and the message `first`.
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
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        assert!(body.len() <= INTERNAL_BODY_BYTES_MAX);
        let (target, is_cut) = {
            let mut world = self.1.lock();
            world.calls += 1;
            let is_partitioned = world.partitioned.contains(&node) != world.partitioned.contains(&self.0);
            let is_lost = world.loses_proposals == Some(node) && is_proposal(&body);
            (world.services.get(&node).cloned(), is_partitioned || is_lost)
        };
        if is_cut {
            tokio::time::sleep(limit).await;
            return Err(PeerError::NoAnswer("timeout".into()));
        }
        let (services, runtime) = target.ok_or(PeerError::Unreachable("connection refused".into()))?;
        let service = services.get(name).ok_or(PeerError::Refused("this node has no such service".into()))?;
        let mut task = tokio::task::JoinSet::new();
        task.spawn_on(async move { service.call(body).await }, &runtime);
        match tokio::time::timeout(limit, task.join_next()).await {
            Ok(Some(Ok(result))) => result.map_err(|error| match error {
                ServiceError::BadRequest(text) => PeerError::Refused(text),
                ServiceError::Unavailable(text) => PeerError::Unavailable(text),
            }),
            _ => Err(PeerError::NoAnswer("timeout".into())),
        }
    }

    async fn call_at(&self, _: &str, _: &str, _: Vec<u8>, _: Duration) -> Result<Vec<u8>, PeerError> {
        unreachable!()
    }
}

/// Reads the variant numbers at the start of a call, which are part of the format.
fn is_proposal(body: &[u8]) -> bool {
    const MEMBER: u32 = 3;
    const PROPOSE: u32 = 2;
    let head = postcard::take_from_bytes::<ciqadamq_consensus::Envelope<(u32, u64, u32)>>(&body[1..]);
    head.is_ok_and(|(envelope, _)| matches!(envelope.call, (MEMBER, _, PROPOSE)))
}
