//! The nodes of a cluster, and the state that each reports to operators and to the other nodes.

use std::collections::BTreeMap;

use ciqadamq_core::ClusterPart;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

/// The cluster as seen from here.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ClusterView))]
pub struct ClusterView {
    /// id of the node that answers
    pub node: u64,
    /// all nodes that this one knows, by id
    pub nodes: Vec<ClusterNode>,
}

/// One node: whether it answers, and what it says of itself.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = ClusterNode))]
pub struct ClusterNode {
    /// its id
    pub id: u64,
    /// its API as this node reaches it; null for this node
    #[salvo(schema(required))]
    pub url: Option<String>,
    /// whether it answered just now
    pub reachable: bool,
    /// why nothing is known of it; null when it said how it is
    #[salvo(schema(required))]
    pub error: Option<String>,
    /// what it says of itself; left out where `error` says why
    #[serde(flatten)]
    #[salvo(schema(value_type = NodeState))]
    pub state: Option<NodeState>,
}

/// What a node says of itself. All of it is left out for a node that does not answer.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = NodeState))]
pub struct NodeState {
    /// `single` where no cluster is configured; else what the node is in the raft of users: `leader`, `follower`, `candidate`,
    /// `learner`, or `out` while it takes no part
    #[salvo(schema(required = false))]
    pub role: String,
    /// version of the product
    #[salvo(schema(required = false))]
    pub version: String,
    /// seconds since the API was set up
    #[salvo(schema(required = false))]
    pub uptime_secs: u64,
    /// where its REST API listens
    #[salvo(schema(required = false))]
    pub api_addr: Option<String>,
    /// whether clients may come
    #[salvo(schema(required = false))]
    pub ready: bool,
    /// the conditions of readiness: `met`, or why not
    #[salvo(schema(required = false))]
    pub conditions: BTreeMap<String, String>,
    /// what runs there; null if it cannot be told right now because a plugin is being switched
    #[salvo(schema(required = false))]
    pub plugins: Option<Vec<PluginView>>,
    /// its copy of the user directory
    #[salvo(schema(required = false))]
    pub users: UsersState,
    /// what it replicates with others, by name (`users`, `routes`)
    #[salvo(schema(required = false))]
    pub rafts: BTreeMap<String, RaftState>,
}

/// A plugin on this node.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = PluginView))]
pub struct PluginView {
    /// its name
    pub name: String,
    /// its version; null while it was never started
    #[salvo(schema(required))]
    pub version: Option<String>,
    /// whether it runs
    pub active: bool,
}

/// A replicated part as a node sees it. Terms and entries are left out where they cannot be known: always for `routes`, whose raft does not
/// tell them.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = RaftState))]
pub struct RaftState {
    /// `leader`, `follower`, `candidate`, `learner`, or `out` while it takes no part
    pub role: String,
    /// id of the node that leads
    #[salvo(schema(required))]
    pub leader: Option<u64>,
    /// the term
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub term: Option<u64>,
    /// last entry of the log here
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub last_log_index: Option<u64>,
    /// last entry known to be on a quorum
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub committed_index: Option<u64>,
    /// last entry that took effect here
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub applied_index: Option<u64>,
    /// size of the log and its snapshot on this node's disk
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub bytes: Option<u64>,
    /// the version of the log's format that is in force; only for `sessions`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub cluster_version: Option<u16>,
    /// ids of the nodes that do not accept the next cluster version or do not respond; only for `sessions`
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub upgrade_waits_for: Option<Vec<u64>>,
    /// ids of the nodes that vote, whether they answer or not
    pub voters: Vec<u64>,
    /// ids of the nodes that follow without a vote
    pub learners: Vec<u64>,
    /// why it does not work here; null when it does
    #[salvo(schema(required))]
    pub problem: Option<String>,
    /// the other members
    pub peers: Vec<PeerState>,
}

/// Another member of a replicated part.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = PeerState))]
pub struct PeerState {
    /// its id
    pub id: u64,
    /// its API
    #[salvo(schema(required))]
    pub url: Option<String>,
    /// whether it answered the last call; null if it was not called
    #[salvo(schema(required))]
    pub reachable: Option<bool>,
    /// last entry known to be in its log; only the leader knows
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub matched_index: Option<u64>,
    /// entries it is behind; only the leader knows
    #[serde(skip_serializing_if = "Option::is_none")]
    #[salvo(schema(nullable = false))]
    pub lag: Option<u64>,
}

/// The user directory of a node.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = UsersState))]
pub struct UsersState {
    /// number of users
    pub count: u64,
    /// last applied change
    pub revision: u64,
    /// bytes on disk
    pub bytes: u64,
    /// why changes are refused; null when they are taken
    #[salvo(schema(required))]
    pub read_only: Option<String>,
}

/// A node to take in.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = AddMember))]
pub struct AddMember {
    /// its `cluster.node_id`
    #[salvo(schema(minimum = 1, maximum = 65535))]
    pub id: u64,
    /// base URL of its API, such as `http://node2:8090`
    pub url: String,
}

impl RaftState {
    /// The state of a part on this node.
    pub fn of(part: &dyn ClusterPart) -> Self {
        let view = part.raft();
        let version = part.cluster_version();
        let peers = view.peers.into_iter().map(|peer| PeerState {
            id: peer.node,
            url: peer.url,
            reachable: peer.reachable,
            matched_index: peer.matched_index,
            lag: peer.lag,
        });
        Self {
            role: view.role.as_str().into(),
            leader: view.leader,
            term: view.term,
            last_log_index: view.last_log_index,
            committed_index: view.committed_index,
            applied_index: view.applied_index,
            bytes: part.log_bytes(),
            cluster_version: version.as_ref().map(|version| version.current),
            upgrade_waits_for: version.map(|version| version.waiting_for),
            voters: view.voters,
            learners: view.learners,
            problem: view.problem,
            peers: peers.collect(),
        }
    }
}
