//! Lets rmqtt's session objects share one empty queue and one empty window.
//!
//! No message passes through those collections here, and they take about 500 bytes for each connection. Only
//! rmqtt-http-api reads them, through [`super::mirror`], so a node with that plugin keeps them for each session.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::inflight::OutInflight;
use rmqtt::session::{DefaultSession, SessionLike, SessionManager};
use rmqtt::types::{
    ConnectInfoType, DisconnectInfo, FitterType, Id, ListenerConfig, MessageQueue, MessageQueueType, OutInflightType,
    SessionSubs, TimestampMillis,
};
use tokio::sync::RwLock;

use crate::sessions::session::EngineSession;

static QUEUE: LazyLock<MessageQueueType> = LazyLock::new(|| Arc::new(MessageQueue::new(0)));
static WINDOW: LazyLock<OutInflightType> = LazyLock::new(|| Arc::new(RwLock::new(OutInflight::new(0, 0, 0))));

/// Call this after the official plugins have started. It changes nothing if one of them needs the collections.
pub(crate) async fn install(scx: &ServerContext) {
    let mut manager = scx.extends.session_mgr_mut().await;
    // Only the manager of rmqtt-session-storage says that it is enabled.
    if !manager.enable() && !scx.plugins.is_active("rmqtt-http-api") {
        *manager = Box::new(SharingManager);
    }
}

pub(crate) fn are_shared(engine: &EngineSession) -> bool {
    Arc::ptr_eq(engine.deliver_queue(), &QUEUE)
}

struct SharingManager;

#[async_trait]
impl SessionManager for SharingManager {
    async fn create(
        &self,
        id: Id,
        scx: ServerContext,
        listener: ListenerConfig,
        _fitter: FitterType,
        subscriptions: SessionSubs,
        _own_queue: MessageQueueType,
        _own_window: OutInflightType,
        info: ConnectInfoType,
        created_at: TimestampMillis,
        connected_at: TimestampMillis,
        is_present: bool,
        is_superuser: bool,
        is_connected: bool,
        disconnect: Option<DisconnectInfo>,
        _last_id: Option<Id>,
    ) -> Result<Arc<dyn SessionLike>> {
        Ok(Arc::new(DefaultSession::new(
            id,
            scx,
            listener,
            subscriptions,
            QUEUE.clone(),
            WINDOW.clone(),
            info,
            created_at,
            connected_at,
            is_present,
            is_superuser,
            is_connected,
            disconnect,
        )))
    }
}
