//! Communication with the other nodes: our links for direct messages, and rmqtt's calls between its plugins.

pub(crate) mod remote;
pub(crate) mod surveys;

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::Forwarding;
use ciqadamq_session_state::NodeId;
use rmqtt::shared::{DefaultShared, Shared};
use rmqtt::types::{ForwardedRecipients, MsgID};
use tracing::warn;

use crate::base::env::Env;
use crate::base::send_sync::impl_send_sync;

/// The longest wait for the response of another node.
pub(crate) const CALL_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    env: Arc<Env>,
    forwarding: Option<Arc<dyn Forwarding>>,
    engine_table: Box<dyn Shared>,
}

impl_send_sync!(Cluster: env, forwarding, engine_table);

impl Cluster {
    /// The cluster of a single node.
    pub(crate) fn single(env: Arc<Env>) -> Self {
        let engine_table = Box::new(DefaultShared::new(Some(env.scx().clone())));
        Self { env, forwarding: None, engine_table }
    }

    /// A cluster of several nodes. `engine_table` is rmqtt-cluster-raft's session table.
    pub(crate) fn joined(env: Arc<Env>, forwarding: Arc<dyn Forwarding>, engine_table: Box<dyn Shared>) -> Self {
        Self { env, forwarding: Some(forwarding), engine_table }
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
