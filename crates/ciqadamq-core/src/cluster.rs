//! The operator's view of the cluster. Each replicated part describes its raft, and adds and removes members.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::RwLock;
use thiserror::Error;

use crate::{DirectoryError, NodeId};

/// A node's role in a raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftRole {
    /// The node orders the changes.
    Leader,
    /// The node follows the leader, and votes.
    Follower,
    /// The node asks for votes.
    Candidate,
    /// The node follows the leader without a vote.
    Learner,
    /// The node does not take part, because it is not a member or has failed.
    Out,
}

impl RaftRole {
    /// Stable name for JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Out => "out",
        }
    }
}

/// One raft as this node sees it. A field is `None` if the part cannot know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftView {
    /// This node's role.
    pub role: RaftRole,
    /// The leader.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: Option<u64>,
    /// The index of the last entry in this node's log.
    pub last_log_index: Option<u64>,
    /// The last entry that is known to be on a quorum.
    pub committed_index: Option<u64>,
    /// The last entry that this node has applied.
    pub applied_index: Option<u64>,
    /// The voters, sorted.
    pub voters: Vec<NodeId>,
    /// The learners, sorted.
    pub learners: Vec<NodeId>,
    /// Why the raft does not work on this node, if it does not.
    pub problem: Option<String>,
    /// The other members.
    pub peers: Vec<RaftPeer>,
}

/// Another member of a raft as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftPeer {
    /// Its id.
    pub node: NodeId,
    /// Its URL, if the part knows it.
    pub url: Option<String>,
    /// Whether it responded to the last call; `None` before the first.
    pub reachable: Option<bool>,
    /// The last entry that is known to be in its log. Only the leader knows it.
    pub matched_index: Option<u64>,
    /// How many entries it is behind this node. Only the leader knows it.
    pub lag: Option<u64>,
}

/// The version of a replicated log's format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterVersion {
    /// The version in force.
    pub current: u16,
    /// The nodes that do not accept the next version or do not respond. Empty at the latest version.
    pub waiting_for: Vec<NodeId>,
}

impl ClusterVersion {
    /// Creates the value from its fields.
    pub fn new(current: u16, waiting_for: Vec<NodeId>) -> Self {
        Self { current, waiting_for }
    }
}

/// Why a membership change failed or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MembersError {
    /// The change is not allowed. The text gives the reason and the remedy.
    #[error("{0}")]
    Refused(String),
    /// The change cannot be made now, or was not finished in time.
    #[error("{0}")]
    Unavailable(String),
}

/// A replicated part of this node.
#[async_trait]
pub trait ClusterPart: Send + Sync {
    /// The state of this part's raft.
    fn raft(&self) -> RaftView;

    /// The size of its log and snapshot on this node's disk, if it reports one.
    fn log_bytes(&self) -> Option<u64> {
        None
    }

    /// The version of its log, if that can change while the cluster runs.
    fn cluster_version(&self) -> Option<ClusterVersion> {
        None
    }

    /// Whether its log has reached this version. `false` if it has no versions.
    ///
    /// # Errors
    /// If this node sees an earlier version, but has not caught up with the log.
    fn has_version(&self, wanted: u16) -> Result<bool, DirectoryError> {
        let Some(version) = self.cluster_version() else { return Ok(false) };
        if version.current >= wanted {
            return Ok(true);
        }
        let unknown = |problem| DirectoryError { reason: format!("the cluster version is not known yet: {problem}") };
        self.raft().problem.map(unknown).map_or(Ok(false), Err)
    }

    /// Adds a node, and makes it a voter once it has caught up. Any member accepts the call. `url` must be the node's
    /// configured API address, because the nodes' credential is sent nowhere else.
    async fn add_member(&self, node: NodeId, url: &str) -> Result<(), MembersError>;

    /// Removes a node.
    async fn remove_member(&self, node: NodeId) -> Result<(), MembersError>;
}

/// The replicated parts by name (`users`, `sessions`, `routes`).
#[derive(Default)]
pub struct ClusterParts(RwLock<BTreeMap<&'static str, Arc<dyn ClusterPart>>>);

impl ClusterParts {
    /// An empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a part.
    pub fn enter(&self, name: &'static str, part: Arc<dyn ClusterPart>) {
        self.0.write().insert(name, part);
    }

    /// Whether a part has reached this version.
    ///
    /// # Errors
    /// See [`ClusterPart::has_version`].
    pub fn has_version(&self, wanted: u16) -> Result<bool, DirectoryError> {
        self.all().iter().try_fold(false, |has, (_, part)| Ok(has || part.has_version(wanted)?))
    }

    /// All parts, by name.
    pub fn all(&self) -> Vec<(&'static str, Arc<dyn ClusterPart>)> {
        self.0.read().iter().map(|(name, part)| (*name, part.clone())).collect()
    }
}
