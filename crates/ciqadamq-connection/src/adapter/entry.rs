//! One session, as rmqtt's plugins address it.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use async_trait::async_trait;
use futures::StreamExt as _;
use futures::channel::mpsc::unbounded;
use rmqtt::Result;
use rmqtt::shared::Entry;
use rmqtt::types::{
    From, Id, Message as Request, OfflineSession, Publish, Reason, Rx, SessionTx, SubsSearchResult, Subscribe,
    SubscribeReturn, Tx, Unsubscribe,
};
use tracing::warn;

use super::{forward, mirror};
use crate::broker::Broker;
use crate::message::Message;
use crate::routing::Routed;
use crate::session::{Close, EngineSession, Session};
use crate::subscriptions::{self, Changes, split_route_key};
use crate::table::LOCK_WAIT;

#[derive(Clone)]
pub(super) struct SessionEntry {
    pub(super) broker: Arc<Broker>,
    /// The router passes a route key in place of the Client Identifier.
    pub(super) id: Id,
}

impl SessionEntry {
    fn find(&self) -> Option<Arc<Session>> {
        self.broker.table.get(split_route_key(&self.id.client_id).0)
    }

    /// Answers a plugin's requests until it drops the sender or the session ends.
    ///
    /// Sending a response fails only if the plugin no longer waits for it.
    async fn answer(mut self, session: Arc<Session>, mut requests: Rx) {
        while let Some(request) = requests.next().await.filter(|_| !session.with(|state| state.has_ended)) {
            match request {
                Request::Forward(from, publish) => {
                    forward(&self.broker, Routed::direct(&self.broker, Message::new(from, publish), &session)).await;
                }
                Request::Closed(reason) => session.request_close(Close::by_plugin(reason)),
                Request::Kick(done, _, clean_start, is_admin) => {
                    if self.kick(clean_start, clean_start, is_admin).await.is_ok() {
                        done.send(()).ok();
                    }
                }
                Request::Subscribe(subscription, response) => drop(response.send(self.subscribe(&subscription).await)),
                Request::Subscribes(subscriptions, response) => {
                    let mut outcomes = Vec::new();
                    for subscription in &subscriptions {
                        outcomes.push(self.subscribe(subscription).await);
                    }
                    drop(response.map(|response| response.send(outcomes)));
                }
                Request::Unsubscribe(request, response) => {
                    drop(response.send(self.unsubscribe(&request).await.map(drop)))
                }
                Request::SendRerelease(_) | Request::SessionStateTransfer(..) => {
                    warn!(client_id = &*session.client_id, "a plugin sent a request that is internal to rmqtt");
                }
            }
        }
    }
}

#[async_trait]
impl Entry for SessionEntry {
    /// Only rmqtt's own listeners call this.
    async fn try_lock(&self) -> Result<Box<dyn Entry>> {
        bail!("rmqtt's listeners cannot run beside ciqadamq-connection")
    }

    fn id(&self) -> Id {
        self.id.clone()
    }

    fn id_same(&self) -> Option<bool> {
        Some(self.find()?.engine().id == self.id)
    }

    async fn set(&mut self, session: EngineSession, task: Tx) -> Result<()> {
        self.broker.imports.lock().as_mut().context("plugins can add sessions only at start-up")?.push((session, task));
        Ok(())
    }

    async fn remove(&mut self) -> Result<Option<(EngineSession, Tx)>> {
        let removed = self.session().zip(self.tx());
        self.kick(true, true, true).await?;
        Ok(removed)
    }

    async fn remove_with(&mut self, id: &Id) -> Result<Option<(EngineSession, Tx)>> {
        if self.find().is_some_and(|session| session.engine().id == *id) { self.remove().await } else { Ok(None) }
    }

    /// Without `clean_start` only the connection ends.
    async fn kick(&mut self, clean_start: bool, _: bool, _: bool) -> Result<OfflineSession> {
        let Some(session) = self.find() else { return Ok(OfflineSession::NotExist) };
        let close = Close::by_administrator(true);
        if clean_start {
            self.broker.end(&session.client_id, close, |_| true).await.map_err(|_| anyhow!("the session is busy"))?;
        } else {
            session.request_close(close);
            ensure!(session.wait_offline(LOCK_WAIT).await, "the session is busy");
        }
        Ok(OfflineSession::Exist(None))
    }

    async fn online(&self) -> bool {
        self.is_connected().await
    }

    async fn is_connected(&self) -> bool {
        self.find().is_some_and(|session| session.is_online())
    }

    fn session(&self) -> Option<EngineSession> {
        Some(self.find()?.with(|state| {
            // Automatic subscription asks for the session at every CONNECT, and does not read the lengths.
            if state.subscribing == 0 {
                mirror::resize(&state.engine, state.queue.counts());
            }
            state.engine.clone()
        }))
    }

    fn exist(&self) -> bool {
        self.find().is_some()
    }

    /// The channel and its task exist only while a plugin holds the sender.
    fn tx(&self) -> Option<Tx> {
        let (sender, requests) = unbounded();
        tokio::spawn(self.clone().answer(self.find()?, requests));
        Some(SessionTx::new(sender))
    }

    async fn subscribe(&self, subscription: &Subscribe) -> Result<SubscribeReturn> {
        let lock = self.broker.table.lock(&self.id.client_id, LOCK_WAIT).await.context("the session is busy")?;
        let session = lock.session().context("there is no such session")?;
        let mut changes = Changes::begin(&self.broker, &session);
        let outcome = changes.subscribe(subscription.clone()).await;
        changes.commit().await?;
        Ok(outcome)
    }

    async fn unsubscribe(&self, request: &Unsubscribe) -> Result<bool> {
        let lock = self.broker.table.lock(&self.id.client_id, LOCK_WAIT).await.context("the session is busy")?;
        let session = lock.session().context("there is no such session")?;
        let mut changes = Changes::begin(&self.broker, &session);
        let existed = changes.unsubscribe(request.clone()).await?;
        changes.commit().await?;
        Ok(existed)
    }

    async fn publish(&self, from: From, publish: Publish) -> std::result::Result<(), (From, Publish, Reason)> {
        let Some(session) = self.find() else { return Err((from, publish, Reason::from_static("no such session"))) };
        forward(&self.broker, Routed::direct(&self.broker, Message::new(from, publish), &session)).await;
        Ok(())
    }

    async fn subscriptions(&self) -> Option<Vec<SubsSearchResult>> {
        let engine = self.find()?.engine();
        let describe = |Subscribe { topic_filter, opts }| SubsSearchResult {
            node_id: engine.id.node_id,
            clientid: engine.id.client_id.clone(),
            client_addr: engine.id.remote_addr,
            topic: topic_filter,
            opts,
        };
        Some(subscriptions::list(&engine).await.into_iter().map(describe).collect())
    }
}
