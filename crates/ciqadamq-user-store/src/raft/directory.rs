//! The broker's user directory. Reads are local, and changes go through the replicated log.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_consensus::runtime::{spawn, spawn_blocking};
use ciqadamq_consensus::tasks::{retire, run_campaigns, run_handovers};
use ciqadamq_core::{
    Account, Applied, ClusterPart, Command, DirectoryError, DirectoryStatus, ExecuteError, Health, InternalServices,
    MembersError, NodeId, Peers, RaftRole, RaftView, Revision, User, UserDirectory, UserObserver, UserPage, UserQuery,
    watched,
};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::JoinHandle;

use super::events::FaultMetrics;
use super::network::SERVICE;
use super::node::{Node, RaftConfig};
use super::proposer::Proposer;
use super::service::UsersService;
use super::{erasure, formation, identity, members, probes, rewound, visibility};
use crate::{OpenError, UserStore, store};

/// How long a single node may take to elect itself.
const ALONE_WITHIN: Duration = Duration::from_secs(20);

/// How often to check whether the node has caught up.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Why the directory did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The files cannot be opened or are damaged.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store is a copy of another node's.
    #[error(
        "user store {path:?}: it is a copy of node {of}'s, and this is node {node}; two nodes with the same state \
         would vote twice. If this is node {of}, correct cluster.node_id (NODE_ID). Otherwise move it aside, start \
         with an empty directory, and run on another node: ciqadamq cluster remove {node} (if it was a member), then \
         ciqadamq cluster add {node} URL"
    )]
    Copied {
        /// The database's directory.
        path: PathBuf,
        /// The node that the store belongs to.
        of: NodeId,
        /// This node.
        node: NodeId,
    },
    /// The store belongs to a cluster, but this node is configured as a single node.
    #[error(
        "the user directory belongs to a cluster of the nodes {0:?}; set cluster.enabled = true, or remove the other \
         nodes first (ciqadamq cluster remove)"
    )]
    Clustered(Vec<NodeId>),
    /// The replicated log failed to start.
    #[error("cannot start the replicated log of users: {0}")]
    Raft(String),
}

impl StartError {
    pub(super) fn raft(cause: impl std::error::Error) -> Self {
        Self::Raft(cause.to_string())
    }
}

/// The user directory, the same on all members.
///
/// Reads are local. They are refused until the node has applied all changes that were acknowledged before it started,
/// so that a deleted user cannot log in. They are refused again whenever the node may have missed a change: after a
/// pause, with a full or slow disk, or after its removal. Otherwise the node keeps serving reads, even if it reaches no
/// other member.
pub struct ReplicatedUsers {
    node: Arc<Node>,
    proposer: Proposer,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl ReplicatedUsers {
    /// Starts the replicated log and offers the service `users` to other nodes. A single node is ready when this
    /// returns. A cluster node reports its readiness in `health`, as the condition `users`.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing was emptied or replaced.
    pub async fn start(
        store: Arc<UserStore>,
        config: RaftConfig,
        peers: Arc<dyn Peers>,
        services: &InternalServices,
        health: Arc<Health>,
    ) -> Result<Arc<Self>, StartError> {
        let is_alone = !config.is_clustered();
        peers.identify(services.identity().clone());
        let node = Node::start(config, store, peers, services.identity().clone(), health.clone()).await?;
        identity::note_greeted(&node, []);
        identity::note_members(&node);
        services.offer(SERVICE, Arc::new(UsersService { node: node.clone() }));
        let proposer = Proposer::start(node.clone());
        let mut tasks = vec![
            spawn(watched("the user log's members", formation::run(node.clone(), proposer.clone()))),
            spawn(watched("the user log's heartbeats", node.clone().beat())),
        ];
        if !node.config.erase_within.is_zero() {
            tasks.push(spawn(watched("the erasure of users", erasure::run(node.clone(), health))));
        }
        if !is_alone {
            tasks.push(spawn(watched("the user log's probes", probes::run(node.clone()))));
            tasks.push(spawn(watched("the user log's elections", run_campaigns(node.clone()))));
            tasks.push(spawn(watched("the user log's handovers", run_handovers(node.clone()))));
            tasks.push(spawn(watched("the user log's history", rewound::run(node.clone()))));
        }
        if is_alone {
            let caught_up = async {
                while !node.has_caught_up() {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            if tokio::time::timeout(ALONE_WITHIN, caught_up).await.is_err() {
                let problem = node.problem().unwrap_or_else(|| "the only member did not become leader".into());
                return Err(StartError::Raft(problem));
            }
        }
        Ok(Arc::new(Self { node, proposer, tasks: Mutex::new(tasks) }))
    }

    /// Waits until this node serves reads. In a cluster without a quorum, it waits indefinitely.
    pub async fn caught_up(&self) {
        while !self.node.has_caught_up() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Prepares a stop: passes the leadership to another member if this node has it, and stands in no more elections.
    ///
    /// Call it while the other nodes can still call this one. It takes milliseconds, and a few seconds at most.
    pub async fn hand_over(&self) {
        retire(&*self.node).await;
    }

    /// Refuses all further reads and changes, and tells the other members not to wait for this node. A single node
    /// goes on as before.
    ///
    /// Call it just before the other nodes can no longer call this one. It takes half a second at most.
    pub async fn leave(&self) {
        if self.node.config.is_clustered() {
            visibility::leave(&self.node).await;
        }
    }

    /// Makes each write of this node slower, for tests.
    pub fn delay_writes(&self, delay: Duration) {
        *self.node.progress.disk.added_delay.lock() = delay;
    }

    pub(crate) fn fault_metrics(&self) -> prometheus::Result<FaultMetrics> {
        FaultMetrics::new(self.node.clone())
    }

    /// Hands over the leadership, stops the log and closes the store. Reads still work afterwards.
    pub async fn close(&self) {
        self.hand_over().await;
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
        self.node.stop().await;
        let store = self.node.store.clone();
        if spawn_blocking(move || store.close()).await.is_err() {
            tracing::error!("closing the user store panicked");
        }
    }

    /// The users of this node.
    pub fn store(&self) -> &Arc<UserStore> {
        &self.node.store
    }

    fn readable(&self) -> Result<(), DirectoryError> {
        self.serving()?;
        match self.node.lacks_acknowledged_change() {
            true => Err(DirectoryError { reason: "this node has not applied the latest user change yet".into() }),
            false => Ok(()),
        }
    }

    fn serving(&self) -> Result<(), DirectoryError> {
        if self.node.read_barrier.is_closed() {
            return Err(DirectoryError { reason: "this node is shutting down".into() });
        }
        match self.node.has_caught_up() {
            true => Ok(()),
            false => Err(DirectoryError { reason: "this node has not caught up with the cluster yet".into() }),
        }
    }
}

#[async_trait]
impl UserDirectory for ReplicatedUsers {
    fn get(&self, username: &str) -> Result<Option<Arc<User>>, DirectoryError> {
        self.readable()?;
        self.node.store.get(username)
    }

    fn account(&self, username: &str) -> Result<Option<Account>, DirectoryError> {
        self.readable()?;
        self.node.store.account(username)
    }

    fn list(&self, query: &UserQuery) -> Result<UserPage, DirectoryError> {
        if !query.as_stored {
            self.readable()?;
        }
        self.node.store.list(query)
    }

    async fn up_to_date(&self) -> Result<(), DirectoryError> {
        self.serving()?;
        formation::up_to_date(&self.node).await.map_err(|reason| DirectoryError { reason: reason.to_string() })
    }

    async fn execute(&self, command: Command) -> Result<Applied, ExecuteError> {
        store::check(&command)?;
        self.serving().map_err(|e| ExecuteError::Unavailable(e.reason))?;
        self.proposer.propose(command).await
    }

    fn revision(&self) -> Revision {
        self.node.store.revision()
    }

    fn observe(&self, observer: Arc<dyn UserObserver>) {
        self.node.store.observe(observer);
    }

    fn status(&self) -> DirectoryStatus {
        let mut status = self.node.store.status();
        let leaderless = || {
            let leader = self.node.metrics().and_then(|metrics| metrics.current_leader);
            leader.is_none().then(|| "the cluster has no leader".to_owned())
        };
        // An openraft leader does not step down when it loses its quorum.
        let no_quorum = || {
            let RaftView { voters, peers, .. } = self.raft();
            let down = peers.iter().filter(|peer| peer.reachable == Some(false) && voters.contains(&peer.node)).count();
            (2 * down >= voters.len()).then(|| format!("no quorum: {down} of {} members are unreachable", voters.len()))
        };
        status.read_only = status.read_only.or_else(|| self.node.problem()).or_else(leaderless).or_else(no_quorum);
        status
    }
}

#[async_trait]
impl ClusterPart for ReplicatedUsers {
    fn raft(&self) -> RaftView {
        let node = &self.node;
        let applied = node.progress.applied().borrow().map(|last| last.index);
        let view =
            ciqadamq_consensus::view(node.metrics().as_ref(), Some(&*node.network.peers), applied, node.problem());
        if node.is_removed.load(Ordering::Acquire) { RaftView { role: RaftRole::Out, ..view } } else { view }
    }

    async fn add_member(&self, node: NodeId, url: &str) -> Result<(), MembersError> {
        members::add(&self.node, node, url).await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), MembersError> {
        members::remove(&self.node, node).await
    }
}
