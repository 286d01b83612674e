//! One place in rmqtt's session table, whose changes also go to the store.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_codec::encode_options;
use rmqtt::Result;
use rmqtt::session::Session;
use rmqtt::shared::Entry;
use rmqtt::types::*;
use tracing::warn;

use super::SessionKeeper;
use crate::{Commit, SessionNo};

pub(super) struct KeptEntry {
    pub(super) inner: Box<dyn Entry>,
    pub(super) keeper: Arc<SessionKeeper>,
}

impl KeptEntry {
    fn stored(&self) -> Option<SessionNo> {
        self.keeper.stored(&self.session()?.id)
    }

    fn removed(&self, (session, _): &(Session, Tx)) {
        if self.keeper.stored(&session.id).is_some() {
            self.keeper.end(&session.id.client_id);
        }
    }

    /// After a failure the change stays in memory, and the store writes it when the disk recovers.
    async fn wait(&self, commit: Commit) {
        if let Err(reason) = commit.done().await {
            warn!(client_id = &*self.id().client_id, %reason, "session change is not on disk yet");
        }
    }
}

#[async_trait]
impl Entry for KeptEntry {
    async fn try_lock(&self) -> Result<Box<dyn Entry>> {
        Ok(Box::new(Self { inner: self.inner.try_lock().await?, keeper: self.keeper.clone() }))
    }

    async fn kick(&mut self, clean_start: bool, clear: bool, is_admin: IsAdmin) -> Result<OfflineSession> {
        let mut outcome = self.inner.kick(clean_start, clear, is_admin).await?;
        if (clean_start || is_admin) && self.keeper.end(&self.id().client_id) {
            self.wait(self.keeper.deps.store.so_far()).await;
        }
        if let (true, OfflineSession::Exist(Some(info))) = (clean_start, &mut outcome) {
            // rmqtt would give these to the new session.
            (info.offline_messages, info.inflight_messages) = Default::default();
        }
        Ok(outcome)
    }

    async fn set(&mut self, session: Session, tx: Tx) -> Result<()> {
        let has_changed = self.keeper.stored(&session.id).is_none() && self.keeper.connect(&session).await?;
        // A resumed session does not wait, because rmqtt cannot deliver to it until it is set.
        if has_changed && !session.session_present().await? {
            self.wait(self.keeper.deps.store.so_far()).await;
        }
        self.inner.set(session, tx).await
    }

    async fn remove(&mut self) -> Result<Option<(Session, Tx)>> {
        Ok(self.inner.remove().await?.inspect(|removed| self.removed(removed)))
    }

    async fn remove_with(&mut self, id: &Id) -> Result<Option<(Session, Tx)>> {
        Ok(self.inner.remove_with(id).await?.inspect(|removed| self.removed(removed)))
    }

    async fn subscribe(&self, request: &Subscribe) -> Result<SubscribeReturn> {
        let outcome = self.inner.subscribe(request).await?;
        if let Some(no) = outcome.success().and(self.stored()) {
            let options = encode_options(&request.opts)?;
            self.wait(self.keeper.deps.store.subscribe(no, &request.topic_filter, &options)).await;
        }
        Ok(outcome)
    }

    async fn unsubscribe(&self, request: &Unsubscribe) -> Result<bool> {
        if let Some(no) = self.stored() {
            self.keeper.deps.store.unsubscribe(no, &request.topic_filter).done().await?;
        }
        self.inner.unsubscribe(request).await
    }

    async fn publish(&self, from: From, mut publish: Publish) -> std::result::Result<(), (From, Publish, Reason)> {
        publish.delay_interval = None;
        self.inner.publish(from, publish).await
    }

    fn id(&self) -> Id {
        self.inner.id()
    }
    fn id_same(&self) -> Option<bool> {
        self.inner.id_same()
    }
    async fn online(&self) -> bool {
        self.inner.online().await
    }
    async fn is_connected(&self) -> bool {
        self.inner.is_connected().await
    }
    fn session(&self) -> Option<Session> {
        self.inner.session()
    }
    fn exist(&self) -> bool {
        self.inner.exist()
    }
    fn tx(&self) -> Option<Tx> {
        self.inner.tx()
    }
    async fn subscriptions(&self) -> Option<Vec<SubsSearchResult>> {
        self.inner.subscriptions().await
    }
}
