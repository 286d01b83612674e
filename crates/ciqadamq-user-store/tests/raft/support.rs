//! Nodes, and the network between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{
    Command, Health, InternalServices, Lane, NodeId, PasswordHash, PeerError, Peers, Reachability, ServiceError, User,
    UserDirectory, UserId, UserQuery, Username,
};
use ciqadamq_user_store::{RaftConfig, ReplicatedUsers, StartError, StoreConfig, Timing, UserStore};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

/// The time limit of every wait.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Short timeouts that still tolerate a busy machine.
pub const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election: (Duration::from_millis(300), Duration::from_millis(600)),
};

/// The numbers of two calls on the wire.
const REACHED: u32 = 7;
const STATUS: u32 = 13;

/// The simulated network and its faults.
#[derive(Default)]
pub struct Net {
    /// The services refer to the network, so strong references would keep their files open after the test.
    services: Mutex<BTreeMap<NodeId, Weak<InternalServices>>>,
    /// Ordered pairs: nothing from the first node reaches the second.
    cut: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// Long calls from the first node to the second arrive, but their responses are lost.
    deaf: Mutex<Option<(NodeId, NodeId)>>,
    /// The next long call from the first node to the second is lost.
    mute: Mutex<Option<(NodeId, NodeId)>>,
    pub lost: AtomicUsize,
    /// Ordered pairs: calls from the first to the second do not arrive, but responses do.
    blocked: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// The nodes that were asked to confirm that they have applied a change.
    pub awaited: Mutex<BTreeSet<NodeId>>,
}

impl Net {
    /// Cuts a node off from all others, in both directions.
    pub fn isolate(&self, node: NodeId) {
        let mut cut = self.cut.lock();
        for other in 1..=9 {
            cut.insert((node, other));
            cut.insert((other, node));
        }
    }

    /// Cuts the link between two nodes, in both directions.
    pub fn separate(&self, a: NodeId, b: NodeId) {
        self.cut.lock().extend([(a, b), (b, a)]);
    }

    /// Drops everything that `from` sends to `to`, calls and responses.
    pub fn cut_one_way(&self, from: NodeId, to: NodeId) {
        self.cut.lock().insert((from, to));
    }

    /// Keeps `from` from calling `to`. Calls in the other direction still get their responses.
    pub fn block_calls(&self, from: NodeId, to: NodeId) {
        self.blocked.lock().insert((from, to));
    }

    pub fn heal(&self) {
        self.blocked.lock().clear();
        self.cut.lock().clear();
        *self.deaf.lock() = None;
    }

    /// The next long call of `from` to `to` does not arrive.
    pub fn lose_call(&self, from: NodeId, to: NodeId) {
        *self.mute.lock() = Some((from, to));
    }

    /// Answers of `to` to calls of `from` get lost, except small ones: heartbeats and the like go on.
    pub fn lose_answers(&self, from: NodeId, to: NodeId) {
        *self.deaf.lock() = Some((from, to));
    }
}

struct TestPeers {
    net: Arc<Net>,
    this: NodeId,
    /// When each node became unreachable; `None` if it responds.
    reach: Mutex<BTreeMap<NodeId, Option<Instant>>>,
}

impl TestPeers {
    async fn deliver(
        &self,
        node: NodeId,
        service: &str,
        body: Vec<u8>,
        patience: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        if variant_of(&body) == Some(REACHED) {
            self.net.awaited.lock().insert(node);
        }
        let is_status = variant_of(&body) == Some(STATUS);
        let is_long = body.len() > 100 && !is_status;
        let way = (self.this, node);
        if self.net.cut.lock().contains(&way) || self.net.blocked.lock().contains(&way) {
            sleep(patience).await;
            return Err(PeerError::NoAnswer("cut".into()));
        }
        if is_long && self.net.mute.lock().take_if(|way| *way == (self.this, node)).is_some() {
            self.net.lost.fetch_add(1, Ordering::Relaxed);
            return Err(PeerError::NoAnswer("lost".into()));
        }
        let service = self.net.services.lock().get(&node).and_then(|services| services.upgrade()?.get(service));
        let service = service.ok_or_else(|| PeerError::Unreachable("nobody there".into()))?;
        let is_lost = is_long && *self.net.deaf.lock() == Some((self.this, node));
        if is_lost {
            self.net.lost.fetch_add(1, Ordering::Relaxed);
        }
        let answer = timeout(patience, service.call(body)).await.map_err(|_| PeerError::NoAnswer("late".into()))?;
        if self.net.cut.lock().contains(&(node, self.this)) {
            return Err(PeerError::NoAnswer("cut".into()));
        }
        if is_lost {
            return Err(PeerError::NoAnswer("lost".into()));
        }
        answer.map_err(|error| match error {
            ServiceError::BadRequest(text) => PeerError::Refused(text),
            ServiceError::Unavailable(text) => PeerError::Unavailable(text),
        })
    }
}

#[async_trait]
impl Peers for TestPeers {
    fn others(&self) -> Vec<NodeId> {
        self.reach.lock().keys().copied().collect()
    }

    fn url(&self, node: NodeId) -> Option<String> {
        Some(url(node))
    }

    fn learn(&self, _node: NodeId, _url: &str) {}

    fn reachability(&self, node: NodeId) -> Reachability {
        match self.reach.lock().get(&node) {
            None => Reachability::Unknown,
            Some(None) => Reachability::Reachable,
            Some(Some(since)) => Reachability::Unreachable { since: since.elapsed(), reason: String::new() },
        }
    }

    async fn call(
        &self,
        node: NodeId,
        service: &str,
        _: Lane,
        body: Vec<u8>,
        patience: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let outcome = self.deliver(node, service, body, patience).await;
        let mut reach = self.reach.lock();
        let since = reach.entry(node).or_default();
        match &outcome {
            Err(PeerError::Unreachable(_) | PeerError::NoAnswer(_)) => drop(since.get_or_insert_with(Instant::now)),
            _ => *since = None,
        }
        drop(reach);
        outcome
    }

    async fn call_at(&self, url: &str, service: &str, body: Vec<u8>, patience: Duration) -> Result<Vec<u8>, PeerError> {
        self.deliver(url.rsplit('/').next().unwrap().parse().unwrap(), service, body, patience).await
    }
}

fn variant_of(body: &[u8]) -> Option<u32> {
    type Head = (u8, (u64, u64), Option<(u64, u64)>, u32);
    postcard::from_bytes::<Head>(body).ok().map(|(_version, _from, _to, call)| call)
}

pub fn url(node: NodeId) -> String {
    format!("mem://{node}")
}

pub struct TestNode {
    pub users: Arc<ReplicatedUsers>,
    pub health: Arc<Health>,
    _services: Arc<InternalServices>,
}

impl TestNode {
    pub fn reason(&self) -> String {
        format!("{:?}", self.health.conditions().get("users"))
    }

    /// The sum of the series whose name and labels start like this, without the prefix `ciqadamq_users_`.
    pub fn metric(&self, series: &str) -> f64 {
        let registry = prometheus::Registry::new();
        ciqadamq_user_store::register_metrics(&self.users, &registry).unwrap();
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let lines: Vec<_> = text.lines().filter(|line| line.starts_with(&format!("ciqadamq_users_{series}"))).collect();
        assert!(!lines.is_empty(), "no series {series}");
        lines.iter().map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }
}

/// Some nodes, each with its directory, and the network between them.
pub struct Cluster {
    pub dir: TempDir,
    pub net: Arc<Net>,
    pub nodes: BTreeMap<NodeId, TestNode>,
    /// The ids of the configured nodes.
    pub configured: Vec<NodeId>,
    pub snapshot_every: u64,
    pub timing: Timing,
}

impl Cluster {
    pub fn new(configured: &[NodeId]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            dir,
            net: Arc::default(),
            nodes: BTreeMap::new(),
            configured: configured.to_vec(),
            snapshot_every: 5000,
            timing: TIMING,
        }
    }

    /// Three nodes that are ready.
    pub async fn of_three() -> Self {
        Self::new(&[1, 2, 3]).started().await
    }

    /// Starts all configured nodes, and waits until they are ready.
    pub async fn started(mut self) -> Self {
        let nodes = self.configured.clone();
        for node in &nodes {
            self.start(*node).await;
        }
        self.ready(&nodes).await;
        self
    }

    /// The leader of three running nodes, and then its followers.
    pub async fn by_role(&self) -> [NodeId; 3] {
        let leader = self.agreed_leader(&[1, 2, 3], |_| true).await;
        [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
    }

    /// Waits until these nodes name the same leader, and that one is `wanted`.
    pub async fn agreed_leader(&self, nodes: &[NodeId], wanted: impl Fn(NodeId) -> bool) -> NodeId {
        use ciqadamq_core::ClusterPart;
        let seen = || nodes.iter().map(|node| self.users(*node).raft().leader).collect::<Vec<_>>();
        let agreed = std::cell::Cell::new(None);
        eventually(&|| format!("a leader; the nodes name {:?}", seen()), || {
            let seen = seen();
            agreed.set(seen[0].filter(|leader| wanted(*leader) && seen.iter().all(|other| *other == seen[0])));
            agreed.get().is_some()
        })
        .await;
        agreed.get().unwrap()
    }

    /// Stops a node without letting it hand over.
    pub async fn crash(&mut self, node: NodeId) {
        self.net.isolate(node);
        self.stop(node).await;
        self.net.cut.lock().retain(|(from, to)| *from != node && *to != node);
    }

    /// Copies the files of a stopped node, for [`Self::rewind`].
    pub fn back_up(&self, node: NodeId) {
        copy_directory(&self.path(node), &self.path(node).with_extension("backup"));
    }

    /// Puts the copy back in the place of a stopped node's files.
    pub fn rewind(&self, node: NodeId) {
        std::fs::remove_dir_all(self.path(node)).unwrap();
        copy_directory(&self.path(node).with_extension("backup"), &self.path(node));
    }

    /// Waits until a node's metric has a value.
    pub async fn metric_is(&self, node: NodeId, series: &str, value: f64) {
        let node = &self.nodes[&node];
        eventually(&|| format!("{series} is {value}: {}", node.reason()), || node.metric(series) == value).await;
    }

    pub fn path(&self, node: NodeId) -> std::path::PathBuf {
        self.dir.path().join(format!("node{node}/users"))
    }

    pub async fn try_start(&mut self, node: NodeId, configured: &[NodeId]) -> Result<(), StartError> {
        let store = UserStore::open(StoreConfig::at(self.path(node)))?;
        let nodes = configured.iter().map(|id| (*id, url(*id))).collect();
        let config = RaftConfig {
            timing: self.timing,
            snapshot_every: self.snapshot_every,
            ..RaftConfig::clustered(node, nodes, configured.first().copied().unwrap_or(node))
        };
        let peers = Arc::new(TestPeers { net: self.net.clone(), this: node, reach: Mutex::default() });
        let (services, health) = (Arc::new(InternalServices::new()), Arc::new(Health::new()));
        let users = ReplicatedUsers::start(store, config, peers, &services, health.clone()).await?;
        self.net.services.lock().insert(node, Arc::downgrade(&services));
        self.nodes.insert(node, TestNode { users, health, _services: services });
        Ok(())
    }

    pub async fn start(&mut self, node: NodeId) {
        let configured = self.configured.clone();
        self.try_start(node, &configured).await.unwrap();
    }

    pub async fn stop(&mut self, node: NodeId) {
        self.net.services.lock().remove(&node);
        let stopped = self.nodes.remove(&node).unwrap();
        stopped.users.close().await;
    }

    pub fn users(&self, node: NodeId) -> &Arc<ReplicatedUsers> {
        &self.nodes[&node].users
    }

    /// Waits until these nodes accept logins.
    pub async fn ready(&self, nodes: &[NodeId]) {
        for node in nodes {
            let node = &self.nodes[node];
            eventually(&|| format!("ready: {}", node.reason()), || node.health.is_ready()).await;
        }
    }

    /// The leader as a node sees it.
    pub async fn leader(&self, seen_by: NodeId) -> NodeId {
        use ciqadamq_core::ClusterPart;
        eventually(&|| "a leader".into(), || self.users(seen_by).raft().leader.is_some()).await;
        self.users(seen_by).raft().leader.unwrap()
    }

    /// Waits until all running nodes have the same users.
    pub async fn equal(&self) -> Vec<Arc<User>> {
        let first = self.nodes.keys().next().unwrap();
        let same = || {
            let expected = (listed(self.users(*first)), self.users(*first).revision());
            self.nodes.values().all(|node| (listed(&node.users), node.users.revision()) == expected)
        };
        eventually(&|| "equal nodes".into(), same).await;
        listed(self.users(*first))
    }
}

fn copy_directory(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

pub fn names(users: &[Arc<User>]) -> Vec<&str> {
    users.iter().map(|user| user.username.as_str()).collect()
}

/// All users of a node, even if it is not ready.
pub fn listed(users: &ReplicatedUsers) -> Vec<Arc<User>> {
    users.store().list(&UserQuery { limit: usize::MAX, ..UserQuery::default() }).unwrap().users
}

pub async fn eventually(what: &dyn Fn() -> String, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {}", what());
        sleep(Duration::from_millis(10)).await;
    }
}

pub fn create(username: &str) -> Command {
    Command::Create {
        username: Username::new(username).unwrap(),
        userid: UserId::new("u").unwrap(),
        password: PasswordHash(format!("$argon2id$v=19$m=9216,t=2,p=1$c2FsdHNhbHRzYWx0${:0>43}", "x")),
        superuser: false,
        admin: false,
    }
}

pub fn delete(username: &str) -> Command {
    Command::Delete { username: Username::new(username).unwrap() }
}
