//! The cluster as one node sees it, for operators: each replicated part describes its raft, and takes members in or out.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::RwLock;
use thiserror::Error;

use crate::{DirectoryError, NodeId};

/// What a node is in a raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftRole {
    /// it orders the changes
    Leader,
    /// it follows, and votes
    Follower,
    /// it asks for votes
    Candidate,
    /// it follows without a vote
    Learner,
    /// it does not take part: not a member yet, or broken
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

/// One raft as this node sees it. What a part cannot know is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftView {
    /// what this node is in it
    pub role: RaftRole,
    /// who leads
    pub leader: Option<NodeId>,
    /// the term
    pub term: Option<u64>,
    /// index of the last entry in this node's log
    pub last_log_index: Option<u64>,
    /// last entry known to be on a quorum
    pub committed_index: Option<u64>,
    /// last entry that took effect here
    pub applied_index: Option<u64>,
    /// who votes, sorted
    pub voters: Vec<NodeId>,
    /// who follows without a vote, sorted
    pub learners: Vec<NodeId>,
    /// why it does not work here, if it does not
    pub problem: Option<String>,
    /// the other members
    pub peers: Vec<RaftPeer>,
}

/// Another member of a raft as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftPeer {
    /// which
    pub node: NodeId,
    /// where, if the part knows
    pub url: Option<String>,
    /// whether the last call was answered; `None` if there was none
    pub reachable: Option<bool>,
    /// last entry known to be in its log; only the leader knows
    pub matched_index: Option<u64>,
    /// entries it is behind this node; only the leader knows
    pub lag: Option<u64>,
}

/// The version of a replicated log's format.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterVersion {
    /// The version in force.
    pub current: u16,
    /// The nodes that do not accept the next version or do not respond. Empty at the latest version.
    pub waiting_for: Vec<NodeId>,
}

impl ClusterVersion {
    /// See the fields.
    pub fn new(current: u16, waiting_for: Vec<NodeId>) -> Self {
        Self { current, waiting_for }
    }
}

/// Why the members were not changed, or perhaps were.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MembersError {
    /// It must not be done; the text says why and what to do.
    #[error("{0}")]
    Refused(String),
    /// It cannot be done now, or was not finished in time.
    #[error("{0}")]
    Unavailable(String),
}

/// A replicated part of this node.
#[async_trait]
pub trait ClusterPart: Send + Sync {
    /// Its raft.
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

    /// Takes a node in and gives it a vote, once it has caught up. `url` is its API, where the configuration has it too:
    /// the nodes' credential goes nowhere else. Any member takes the call.
    async fn add_member(&self, node: NodeId, url: &str) -> Result<(), MembersError>;

    /// Takes a node out.
    async fn remove_member(&self, node: NodeId) -> Result<(), MembersError>;
}

/// The replicated parts by name (`users`, `routes`).
#[derive(Default)]
pub struct ClusterParts(RwLock<BTreeMap<&'static str, Arc<dyn ClusterPart>>>);

impl ClusterParts {
    /// None yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Enters a part.
    pub fn enter(&self, name: &'static str, part: Arc<dyn ClusterPart>) {
        self.0.write().insert(name, part);
    }

    /// Whether the cluster has left cluster version 1. No node of version 2.1 can then be a member, so user records may hold
    /// what that version cannot read. A node that has not caught up returns `false`; [`Self::has_version`] fails there.
    pub fn is_past_version_1(&self) -> bool {
        self.all().iter().filter_map(|(_, part)| part.cluster_version()).any(|version| version.current > 1)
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
