//! Communication with the other nodes: our links for direct messages, and rmqtt's calls between its plugins.

pub(crate) mod lags;
pub(crate) mod remote;
pub(crate) mod surveys;

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::Forwarding;
use ciqadamq_session_state::NodeId;
use rmqtt::grpc::GrpcClients;
use rmqtt::shared::{DefaultShared, Shared};
use rmqtt::types::{ForwardedRecipients, HealthInfo, MsgID, NodeHealthStatus};
use tracing::warn;

use crate::base::env::Env;
use crate::base::send_sync::impl_send_sync;

/// The longest wait for the response of another node.
pub(crate) const CALL_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    env: Arc<Env>,
    forwarding: Option<Arc<dyn Forwarding>>,
    engine_table: Box<dyn Shared>,
    /// Set in a cluster without rmqtt-cluster-raft, whose session table otherwise has them.
    own_clients: Option<GrpcClients>,
}

impl_send_sync!(Cluster: env, forwarding, engine_table, own_clients);

impl Cluster {
    /// The cluster of a single node.
    pub(crate) fn single(env: Arc<Env>) -> Self {
        let engine_table = Box::new(DefaultShared::new(Some(env.scx().clone())));
        Self { env, forwarding: None, engine_table, own_clients: None }
    }

    /// A cluster of several nodes. `engine_table` is rmqtt-cluster-raft's session table.
    pub(crate) fn joined(env: Arc<Env>, forwarding: Arc<dyn Forwarding>, engine_table: Box<dyn Shared>) -> Self {
        Self { env, forwarding: Some(forwarding), engine_table, own_clients: None }
    }

    /// A cluster of several nodes, without rmqtt-cluster-raft on this one.
    pub(crate) fn joined_without_raft(env: Arc<Env>, forwarding: Arc<dyn Forwarding>, clients: GrpcClients) -> Self {
        Self { forwarding: Some(forwarding), own_clients: Some(clients), ..Self::single(env) }
    }

    /// The clients with which rmqtt's plugins call the other nodes.
    pub(crate) fn grpc_clients(&self) -> GrpcClients {
        self.own_clients.clone().unwrap_or_else(|| self.engine_table.get_grpc_clients())
    }

    /// The health of all nodes, for rmqtt-http-api.
    pub(crate) async fn health(&self) -> rmqtt::Result<HealthInfo> {
        let Some(clients) = &self.own_clients else { return self.engine_table.check_health().await };
        let live = self.live_nodes();
        let mut nodes = vec![self.own_health().await?];
        nodes.extend(clients.keys().map(|node| health_of(*node, live.contains(node))));
        nodes.sort_by_key(|node| node.node_id);
        let running = 2 * (live.len() + 1) > nodes.len();
        Ok(HealthInfo { running, descr: None, nodes })
    }

    /// The health of this node, for rmqtt-http-api and the supervision of rmqtt-cluster-raft.
    pub(crate) async fn own_health(&self) -> rmqtt::Result<NodeHealthStatus> {
        match self.own_clients {
            Some(_) => Ok(health_of(self.env.scx().node.id(), true)),
            None => self.engine_table.health_status().await,
        }
    }

    /// `None` on a single node.
    pub(crate) fn forwarding(&self) -> Option<&dyn Forwarding> {
        self.forwarding.as_deref()
    }

    /// The other live nodes.
    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        self.forwarding().map(Forwarding::live_nodes).unwrap_or_default()
    }

    /// The rmqtt session table that ours has replaced. It holds no sessions, but reaches the storage plugins of all
    /// nodes.
    pub(crate) fn engine_table(&self) -> &dyn Shared {
        &*self.engine_table
    }

    /// Tells rmqtt-message-storage on the publisher's node not to replay a message to these clients.
    pub(crate) async fn mark_forwarded(&self, node: NodeId, msg_id: MsgID, recipients: ForwardedRecipients) {
        if !recipients.is_empty()
            && let Err(error) = self.engine_table().message_mark_forwarded(node, msg_id, recipients).await
            && let Some(suppressed) = self.env.log_budget().spend()
        {
            warn!(%error, suppressed, "message storage did not record the recipients of a message");
        }
    }
}

fn health_of(node_id: NodeId, running: bool) -> NodeHealthStatus {
    NodeHealthStatus { node_id, running, leader_id: None, descr: None }
}
