//! The state that this node reports to operators and to other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use ciqadamq_api::{NodeState, RaftState, UsersState};
use ciqadamq_core::{
    ClusterParts, Condition, Health, InternalService, NodeId, Peers, RaftRole, ServiceError, UserDirectory,
};
use parking_lot::RwLock;
use salvo::oapi::ToSchema;
use serde::{Deserialize, Serialize};

/// The internal service that responds to any call with a [`Said`] as JSON.
pub(crate) const SERVICE: &str = "node";
/// The part whose role is the node's.
pub(crate) const USERS: &str = "users";

/// The facts that the API gets from rmqtt.
#[async_trait]
pub trait NodeView: Send + Sync {
    /// This node's id.
    fn node_id(&self) -> u64;

    /// The plugins, sorted by name. `None` while one is being started or stopped.
    async fn plugins(&self) -> Option<Vec<PluginView>>;
}

/// A plugin on this node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[salvo(schema(name = PluginView))]
pub struct PluginView {
    /// its name
    pub name: String,
    /// its version; null while it was never started
    pub version: Option<String>,
    /// whether it runs
    pub active: bool,
}

/// This node's response to another node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Said {
    /// The responding node.
    pub(crate) id: NodeId,
    #[serde(flatten)]
    pub(crate) state: NodeState,
}

/// This node.
pub(crate) struct ThisNode {
    pub(crate) view: Arc<dyn NodeView>,
    pub(crate) directory: Arc<dyn UserDirectory>,
    pub(crate) health: Arc<Health>,
    pub(crate) parts: Arc<ClusterParts>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) version: String,
    pub(crate) started: Instant,
    /// The API's address; `None` while it is stopped.
    pub(crate) local_addr: RwLock<Option<SocketAddr>>,
}

impl ThisNode {
    pub(crate) async fn say(&self) -> Said {
        let shown = |PluginView { name, version, active }| ciqadamq_api::PluginView { name, version, active };
        let plugins = self.view.plugins().await.map(|plugins| plugins.into_iter().map(shown).collect());
        let rafts = self.parts.all().into_iter().map(|(name, part)| (name.to_owned(), RaftState::of(&*part)));
        let rafts: BTreeMap<String, RaftState> = rafts.collect();
        let role = match rafts.get(USERS) {
            _ if self.peers.others().is_empty() => "single",
            Some(users) => users.role.as_str(),
            None => RaftRole::Out.as_str(),
        };
        let status = self.directory.status();
        let conditions = self.health.conditions().into_iter().map(|(name, condition)| match condition {
            Condition::Met => (name.to_owned(), "met".to_owned()),
            Condition::Degraded(reason) | Condition::Unmet(reason) => (name.to_owned(), reason),
        });
        let state = NodeState {
            role: role.into(),
            version: self.version.clone(),
            uptime_secs: self.started.elapsed().as_secs(),
            api_addr: self.local_addr.read().map(|addr| addr.to_string()),
            ready: self.health.is_ready(),
            conditions: conditions.collect(),
            plugins,
            users: UsersState {
                count: status.users,
                revision: status.revision.0,
                bytes: status.bytes,
                read_only: status.read_only,
            },
            rafts,
        };
        Said { id: self.view.node_id(), state }
    }
}

#[async_trait]
impl InternalService for ThisNode {
    async fn call(&self, _body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        serde_json::to_vec(&self.say().await).map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}
