//! Responds to a login on another node, which waits for the events of the client's previous connection.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{InternalService, ServiceError};

use crate::base::official::SYS_TOPIC;
use crate::front::broker::Restored;
use crate::front::login::client_events::{ClientEvents, Handover};

pub(crate) struct HandoverService {
    events: Arc<ClientEvents>,
    restored: Restored,
}

impl HandoverService {
    pub(crate) fn new(events: Arc<ClientEvents>, restored: Restored) -> Self {
        Self { events, restored }
    }
}

#[async_trait]
impl InternalService for HandoverService {
    /// Returns when the events have reached the other nodes.
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let request: Handover =
            postcard::from_bytes(&body).map_err(|error| ServiceError::BadRequest(error.to_string()))?;
        let _follower = self.events.hand_over(&request).await;
        if let Ok(broker) = self.restored.get()
            && broker.scx().plugins.is_active(SYS_TOPIC)
        {
            broker.dispatcher().flush_forwarded().await;
        }
        Ok(Vec::new())
    }
}
